#!/usr/bin/env bash
# Embeds a few hundred texts on two workers that have neither the model nor its libraries, and pushes the vectors as a dataset.
# The cluster has temporary repos. Needs ipfs-kit (or IPFS_KIT_BIN), uv (or UV), jq, and Python 3.11 or later in /usr/bin.
# It downloads from PyPI and Hugging Face; prepare.py credits the texts and the model.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
scratch=$(mktemp -d)
daemons=()
trap 'kill "${daemons[@]}" 2>/dev/null || true; wait; rm -rf "$scratch"' EXIT
export IPFS_KIT_PATH=$scratch/master IPFS_KIT_DISCOVERY_MDNS=false
unset IPFS_KIT_API_URL
ipfs-kit() { command "${IPFS_KIT_BIN:-ipfs-kit}" "$@"; }
with_libraries() { "${UV:-uv}" run --quiet --no-project --with-requirements "$here/embed.py" --with huggingface-hub python -B "$@"; }

# start NAME [OPTION…]
start() {
  local repo=$scratch/$1
  env IPFS_KIT_NODE_NAME="$1" "${IPFS_KIT_BIN:-ipfs-kit}" --repo "$repo" daemon \
    --gateway off --api 127.0.0.1:0 --swarm /ip4/127.0.0.1/tcp/0 "${@:2}" >"$repo.log" 2>&1 &
  daemons+=($!)
  until is_ready "$repo"; do kill -0 $! || { cat "$repo.log"; exit 1; }; sleep 0.1; done
}
is_ready() { grep -qs 'Daemon is ready' "$1.log" && ipfs-kit --repo "$1" status --ready >/dev/null 2>&1; }

with_libraries "$here/prepare.py" "$scratch"

start master
ipfs-kit cluster init >/dev/null
master=$(ipfs-kit id --format json | jq -r .id)
address=$(sed -n 's/^Swarm listening on //p' "$scratch/master.log")
for name in worker1 worker2; do
  token=$(ipfs-kit cluster token create --role worker --format json | jq -r .token)
  # Each runs the master's programs, one task at a time.
  IPFS_KIT_TASKS_PROGRAM_AUTHORS=$master IPFS_KIT_WORKERS=1 start $name --join "$address" --token "$token"
done

ipfs-kit dataset push texts "$scratch/texts"
ipfs-kit model push minilm "$scratch/model"
ipfs-kit model tag minilm@1 production

# Each task loads the model, so it gets many texts.
ipfs-kit job run --program "$here/embed.py" --chunk 100 \
  --over dataset:texts --with model=model:minilm@production --push dataset:vectors

ipfs-kit dataset log vectors
ipfs-kit dataset pull vectors -o "$scratch/vectors"
with_libraries "$here/check.py" "$scratch"/{model,texts,vectors}
