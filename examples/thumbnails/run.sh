#!/usr/bin/env bash
# Makes thumbnails of 60 pictures by one job. It runs on a cluster of one node with a temporary repo, and writes the thumbnails
# into the folder that is its argument. Needs ipfs-kit (or IPFS_KIT_BIN), python3 and jq.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
thumbnails=${1:?name a new folder for the thumbnails}
scratch=$(mktemp -d)
export IPFS_KIT_PATH=$scratch/repo
unset IPFS_KIT_API_URL
ipfs-kit() { command "${IPFS_KIT_BIN:-ipfs-kit}" "$@"; }

# What a worker's operator has in the settings file. The sandbox shows only the system's Python.
export IPFS_KIT_TASKS_HANDLERS="thumbnail=/usr/bin/python3 $here/thumbnail.py"
command "${IPFS_KIT_BIN:-ipfs-kit}" daemon --api 127.0.0.1:0 --swarm /ip4/127.0.0.1/tcp/0 >"$scratch/daemon" 2>"$scratch/log" &
daemon=$!
trap 'kill $daemon; wait $daemon || true; rm -rf "$scratch"' EXIT
until grep -q 'Daemon is ready' "$scratch/daemon"; do kill -0 $daemon || { cat "$scratch/log"; exit 1; }; sleep 0.1; done
ipfs-kit cluster init >/dev/null

mkdir "$scratch/pictures"
python3 "$here/make.py" "$scratch/pictures" 60
pictures=$(ipfs-kit add -r --quieter "$scratch/pictures")
result=$(ipfs-kit job run thumbnail --over "$pictures" --chunk 6 --param size=80 --format json | jq -r .cid)
ipfs-kit get "$result" -o "$thumbnails"
