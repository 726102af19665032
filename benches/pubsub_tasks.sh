#!/bin/bash
# Measures no-op tasks a second over pubsub, from a leecher's submission to the verified outcome, while workers join. Beside
# it NATS JetStream (three copies, synced) with as many workers.
#   pubsub_tasks.sh [SECONDS [MEMBERS…]]     default 5, and 5 12 24; needs Go
# shellcheck source=benches/lib.sh
. "$(dirname "$0")/lib.sh"
LENGTH=${1:-5} SIZES=("${@:2}") CLIENTS=128 PORT=$((20000 + $$ % 9000))
[ $# -gt 1 ] || SIZES=(5 12 24)
(cd "$ROOT/benches/nats" && go build -o "$SCRATCH/nats" .) || exit 1
nats() { "$SCRATCH/nats" "$@" >>"$SCRATCH/nats.log" 2>&1 & PIDS+=("$!"); }
for n in 0 1 2; do nats server $n $PORT "$SCRATCH/nats-$n"; done
nats prefetching "nats://127.0.0.1:$PORT"
start_cluster

echo "<!-- $(machine) -->"
echo "| members | ipfs-kit, a second (p99, ms) | NATS | times NATS |"
echo "|---|---|---|---|"
members=5
for size in "${SIZES[@]}"; do
  for (( ; members < size; members++)); do
    nats prefetching "nats://127.0.0.1:$((PORT + members % 3))"
    start_daemon "w$members" --dht-namespace bench-$$ --join "${SWARM_OF[m1]}" --token "$(token worker)" || exit 1
  done
  "$TOOLS" load "$(http_of l1)" pubsub $CLIENTS "$LENGTH" >"$SCRATCH/kit.$size" || exit 1
  "$SCRATCH/nats" load "nats://127.0.0.1:$((PORT + 2))" $CLIENTS "$LENGTH" >"$SCRATCH/nats.$size" || exit 1
  rate_row "$size" nats

  "$TOOLS" load "$(http_of l1)" pubsub-batches $CLIENTS "$LENGTH" >"$SCRATCH/kit.$size-batched" || exit 1
  cp "$SCRATCH/nats.$size" "$SCRATCH/nats.$size-batched"
  rate_row "$size-batched" nats
done
