#!/bin/bash
# Users' pubsub topics: kubo-rpc-client between two daemons and, where IPFS_BIN names an `ipfs` binary, both ways with Kubo.
# shellcheck source=tests/rigs/lib.sh disable=SC2317
. "$(dirname "$0")/../rigs/lib.sh"
HERE=$ROOT/tests/interop/rpc-client
[ -d "$HERE/node_modules" ] || npm ci --silent --prefix "$HERE" || exit 1
start_daemon node && start_daemon other && kit node connect "${SWARM_OF[other]}" >/dev/null || exit 1

rpc_client() { node --test-reporter=spec "$HERE/pubsub.mjs" "$(http_of node)" "$(http_of "$1")"; }
check "kubo-rpc-client, between two daemons" rpc_client other
if [ ! -x "${IPFS_BIN:-}" ]; then
  echo "LOUD  Kubo is left out: IPFS_BIN names no ipfs binary"
  verdict "pubsub topics"
fi

export IPFS_PATH=$SCRATCH/kubo IPFS_TELEMETRY=off
"$IPFS_BIN" init --profile=test --empty-repo >/dev/null && "$IPFS_BIN" config --json Pubsub.Enabled true || exit 1
"$IPFS_BIN" daemon --routing=none >"$SCRATCH/kubo.log" 2>&1 &
PIDS+=("$!")
wait_for 600 grep -q '^Daemon is ready' "$SCRATCH/kubo.log" || { cat "$SCRATCH/kubo.log"; exit 1; }
API_OF["kubo"]=$(cat "$IPFS_PATH/api")
"$IPFS_BIN" swarm connect "${SWARM_OF[node]}" >/dev/null || exit 1
make_file "$SCRATCH/message" 5000 1
make_file "$SCRATCH/oversized" 500000 2

has_peer() { "$@" | grep -q .; }
# passes TOPIC PROGRAM NODE PROGRAM NODE [FILE]: the first program publishes on its node, after FILE if there is one, and the
# second receives the message on its node.
passes() {
  local topic=$1 from=("$2" "$(api_flag "$2")" "${API_OF[$3]}" pubsub) to=("$4" "$(api_flag "$4")" "${API_OF[$5]}" pubsub) file
  "${to[@]}" sub "$topic" >"$SCRATCH/$topic.received" &
  PIDS+=("$!")
  wait_for 100 has_peer "${from[@]}" peers "$topic" && "${to[@]}" ls | grep -x "$topic" || return 1
  for file in "${@:6}" "$SCRATCH/message"; do "${from[@]}" pub "$topic" "$file" || return 1; done
  wait_for 100 cmp "$SCRATCH/message" "$SCRATCH/$topic.received"
}
api_flag() { if [ "$1" = "$BIN" ]; then echo --api-url; else echo --api; fi; }

check "kubo-rpc-client, between a daemon and Kubo" rpc_client kubo
check "our command publishes to Kubo" passes out "$BIN" node "$IPFS_BIN" kubo
check "our command receives from Kubo" passes in "$IPFS_BIN" kubo "$BIN" node
check "Kubo's command line publishes and receives on our API" passes api "$IPFS_BIN" node "$IPFS_BIN" other
check "a message of Kubo arrives after an oversized one" passes large "$IPFS_BIN" kubo "$BIN" node "$SCRATCH/oversized"
verdict "pubsub topics"
