#!/usr/bin/env bash
# Builds the packages, installs the .deb into an overlay of this machine and uses it there, and builds and runs the image.
# Needs root, and Debian's dpkg-dev, systemd, man-db, buildah and iproute2.
# shellcheck source=tools.sh disable=SC2317
. "$(dirname "${BASH_SOURCE[0]}")/tools.sh"
export SCRATCH ROOT CHECK_LINES=100

# The binary under test may lack the feature; wheel.sh checks the one that users get.
builds_and_tells_of_parquet() {
  local expected=0
  "$ROOT/deploy/package.sh" "$SCRATCH/out" 2>"$SCRATCH/notes" || { cat "$SCRATCH/notes"; return 1; }
  "$BIN" --repo "$SCRATCH/no-repo" meta export --parquet >/dev/null || expected=1
  [ "$(grep -c 'cannot export Parquet' "$SCRATCH/notes")" = "$expected" ]
}

tarball_runs() {
  mkdir "$SCRATCH/local" && tar -C "$SCRATCH/local" --strip-components 1 -xf "$SCRATCH"/out/*.tar.gz &&
    "$SCRATCH/local/bin/ipfs-kit" --version && man -M "$SCRATCH/local/share/man" ipfs-kit-auth-create | grep '^ *ipfs-kit auth create ci'
}

deb_names_its_glibc() {
  local floor
  floor=$(objdump -T "$BIN" | grep -oP 'GLIBC_\K[0-9.]+' | sort -V | tail -n 1)
  dpkg-deb --field "$SCRATCH"/out/*.deb Depends | grep -F "libc6 (>= $floor)"
}

deb_works() {
  set -exo pipefail
  local layers=$SCRATCH/layers unit=/usr/lib/systemd/system/ipfs-kit.service folder words
  mkdir "$layers"
  mount -t tmpfs none "$layers"
  for folder in usr etc var; do
    mkdir -p "$layers/$folder"/{upper,work}
    mount -t overlay -o "lowerdir=/$folder,upperdir=$layers/$folder/upper,workdir=$layers/$folder/work" none "/$folder"
  done
  # This hides the machine's own systemd, and the checkout.
  cd /
  mount -t tmpfs none /run
  mount -t tmpfs none "$ROOT"
  dpkg --no-triggers --path-include '*' -i "$SCRATCH"/out/*.deb
  bash -c '. /usr/share/bash-completion/completions/ipfs-kit && complete -p ipfs-kit'
  systemd-analyze verify --recursive-errors=no "$unit"
  systemd-analyze security --offline=true --threshold=20 "$unit" | tail -n 1

  # The unit's user, environment and command, without systemd.
  install -d -o ipfs-kit -m 700 /var/lib/ipfs-kit
  as_user() { setpriv --reuid "$(sed -n 's/^User=//p' "$unit")" --regid ipfs-kit --clear-groups --no-new-privs --reset-env "$@"; }
  read -ra words <<<"$(sed -n 's/^Environment=//p' "$unit" | xargs) $(sed -n 's/^ExecStart=//p' "$unit")"
  as_user env "${words[@]}" &
  until as_user ipfs-kit status --ready; do kill -0 $!; sleep 0.2; done
  as_user ipfs-kit shutdown
  wait $!

  as_user ipfs-kit demo --exit
  dpkg --no-triggers --purge ipfs-kit
  [ ! -e /usr/bin/ipfs-kit ] && [ ! -e /etc/ipfs_kit/daemon.yaml ] && [ -d /var/lib/ipfs-kit/.ipfs_kit ]
}

image_runs() {
  set -exo pipefail
  export BUILDAH_ISOLATION=chroot
  own() { buildah --root "$SCRATCH/images" --runroot "$SCRATCH/run" --storage-driver vfs "$@"; }
  own build -q --format docker --pull-never -t ipfs-kit "$SCRATCH/out/image"
  own from --pull-never --name node ipfs-kit
  own run node -- ipfs-kit init
  [ "$(find "$SCRATCH/images" -type d -name repo -printf %U)" = 65532 ]
}
export -f deb_works image_runs

check "one command builds the packages, and warns if they lack Parquet" builds_and_tells_of_parquet
check "the tarball has the binary and its manual" tarball_runs
check "the .deb asks for the glibc of its binary" deb_names_its_glibc
check "the .deb installs, runs its service's command and the demo" isolated deb_works
check "the image builds, and runs without root" isolated image_runs
verdict packages
