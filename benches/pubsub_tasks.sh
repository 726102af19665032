#!/bin/bash
# Measures no-op tasks a second over pubsub, from a leecher's submission to the verified outcome, while workers join. Beside
# it NATS JetStream (three copies, synced) with as many workers.
#   pubsub_tasks.sh [SECONDS [MEMBERS…]]     default 5, and 5 12 24; needs Go
# shellcheck source=benches/lib.sh
. "$(dirname "$0")/lib.sh"
# shellcheck source=benches/nats.sh
. "$ROOT/benches/nats.sh"
LENGTH=${1:-5} SIZES=("${@:2}") CLIENTS=128
[ $# -gt 1 ] || SIZES=(5 12 24)
start_nats
start_cluster

echo "<!-- $(machine) -->"
echo "| members | ipfs-kit, a second (p99, ms) | NATS | times NATS |"
echo "|---|---|---|---|"
members=5
for size in "${SIZES[@]}"; do
  for (( ; members < size; members++)); do
    start_daemon "w$members" --dht-namespace bench-$$ --join "${SWARM_OF[m1]}" --token "$(token worker)" || exit 1
  done
  nats_workers $((size - 4))
  "$TOOLS" load "$(http_of l1)" pubsub $CLIENTS "$LENGTH" >"$SCRATCH/kit.$size" || exit 1
  nats_load $CLIENTS "$LENGTH" >"$SCRATCH/nats.$size" || exit 1
  rate_row "$size" nats
done
