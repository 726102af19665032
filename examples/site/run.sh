#!/usr/bin/env bash
# Renders a site of 1,000 pages by job.yaml: its first stage finds titles, topics and links, the second makes HTML with all of them.
# It runs on a cluster of one node with a temporary repo, and writes the site into the folder that is its argument.
# Needs ipfs-kit (or IPFS_KIT_BIN) and python3.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
site=${1:?name a new folder for the site}
scratch=$(mktemp -d)
export IPFS_KIT_PATH=$scratch/repo
unset IPFS_KIT_API_URL
ipfs-kit() { command "${IPFS_KIT_BIN:-ipfs-kit}" "$@"; }

# What a worker's operator has in the settings file. The sandbox shows only the system's Python.
export IPFS_KIT_TASKS_HANDLERS="site-index=/usr/bin/python3 $here/index.py,site-render=/usr/bin/python3 $here/render.py"
command "${IPFS_KIT_BIN:-ipfs-kit}" daemon --api 127.0.0.1:0 --swarm /ip4/127.0.0.1/tcp/0 >"$scratch/daemon" 2>"$scratch/log" &
daemon=$!
trap 'kill $daemon; wait $daemon || true; rm -rf "$scratch"' EXIT
until grep -q 'Daemon is ready' "$scratch/daemon"; do kill -0 $daemon || { cat "$scratch/log"; exit 1; }; sleep 0.1; done
ipfs-kit cluster init >/dev/null

mkdir "$scratch/pages"
python3 "$here/make.py" "$scratch/pages" 1000
ipfs-kit job run --file "$here/job.yaml" --over "$scratch/pages" -o "$site"
