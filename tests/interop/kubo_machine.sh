# Kubo on a machine of tests/rigs/machines.sh or nat.sh. Sourced, not run.

kubo() { # MACHINE ARGUMENT…
  local name=$1; shift
  IPFS_PATH=$SCRATCH/$name/kubo ip netns exec "$NET-$name" "$IPFS_BIN" --timeout 60s "$@"
}

# start_kubo MACHINE FILTER: a daemon on a fresh repo that knows no outside host; the jq filter changes its configuration.
start_kubo() {
  local -x IPFS_PATH=$SCRATCH/$1/kubo IPFS_TELEMETRY=off
  rm -rf "$IPFS_PATH" "$SCRATCH/$1.log"
  kubo "$1" init --profile=test --empty-repo >/dev/null &&
    jq ".Routing.Type = \"dht\" | .Routing.LoopbackAddressesOnLanDHT = false | $2" "$IPFS_PATH/config" >"$SCRATCH/config" &&
    mv "$SCRATCH/config" "$IPFS_PATH/config" || return 1
  ip netns exec "$NET-$1" "$IPFS_BIN" daemon >"$SCRATCH/$1.log" 2>&1 </dev/null &
  DAEMON[$1]=$!
  PIDS+=("$!")
  wait_for 300 grep -qs '^Daemon is ready' "$SCRATCH/$1.log" || { tail -n 15 "$SCRATCH/$1.log"; return 1; }
}
