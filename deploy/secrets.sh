#!/usr/bin/env bash
# Writes the secrets of a new cluster, and keeps those that exist: master.secret, worker.secret and api-token.
#   deploy/secrets.sh FOLDER    IPFS_KIT_BIN names the binary, by default the installed one
set -euo pipefail
FOLDER=${1:?name a folder for the secrets}

write() { # FILE ARGUMENT…
  local file=$FOLDER/$1 secret; shift
  [ ! -s "$file" ] || return 0
  secret=$("${IPFS_KIT_BIN:-ipfs-kit}" --format text "$@")
  echo "$secret" >"$file"
  # Compose mounts a file as it is, for the container's user. The folder keeps this machine's users out.
  chmod 644 "$file"
}

[ -d "$FOLDER" ] || install -d -m 700 "$FOLDER"
[ -n "$(find -H "$FOLDER" -prune -perm 700)" ] || { echo "others can enter $FOLDER: name a new folder" >&2; exit 1; }
write master.secret cluster secret
write worker.secret cluster secret --role worker --from "$FOLDER/master.secret"
write api-token auth secret
