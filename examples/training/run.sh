#!/usr/bin/env bash
# Runs train.py on a cluster of one node with a temporary repo, and shows the model's log.
# Needs ipfs-kit (or IPFS_KIT_BIN), and python3 with the package of sdk/python.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
scratch=$(mktemp -d)
export IPFS_KIT_PATH=$scratch/repo
unset IPFS_KIT_API_URL
ipfs-kit() { command "${IPFS_KIT_BIN:-ipfs-kit}" "$@"; }

# What a worker's operator has in the settings file. The sandbox shows only the system's Python.
export IPFS_KIT_TASKS_HANDLERS="fit=/usr/bin/python3 $here/fit.py,average=/usr/bin/python3 $here/average.py"
command "${IPFS_KIT_BIN:-ipfs-kit}" daemon --gateway off --api 127.0.0.1:0 --swarm /ip4/127.0.0.1/tcp/0 >"$scratch/daemon" 2>"$scratch/log" &
daemon=$!
trap 'kill $daemon; wait $daemon || true; rm -rf "$scratch"' EXIT
until grep -q 'Daemon is ready' "$scratch/daemon"; do kill -0 $daemon || { cat "$scratch/log"; exit 1; }; sleep 0.1; done
ipfs-kit cluster init >/dev/null

python3 "$here/train.py"
ipfs-kit model log plane
