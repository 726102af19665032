#!/bin/bash
# Runs no-op tasks without a pause through a leecher, and shows for each minute what that costs the first master. Then NATS
# JetStream (three copies, synced) runs for as long, with as many workers. Fails when a task is refused or fails.
#   sustained.sh [MINUTES [CLIENTS [WORK]]]     default 15, 128 and pubsub; benches/tools/load.rs has the kinds of work
# MEMBERS (12) counts three masters and the leecher. NATS_MINUTES=0 leaves NATS out, which needs Go.
# shellcheck source=benches/lib.sh
. "$(dirname "$0")/lib.sh"
MINUTES=${1:-15} CLIENTS=${2:-128} WORK=${3:-pubsub} MEMBERS=${MEMBERS:-12}
NATS_MINUTES=${NATS_MINUTES:-$MINUTES}

# mean FILE: the mean of the rates in a file, which has a line for each minute.
mean() { awk '{sum += $1} END {printf "%.0f", sum / NR}' "$1"; }

start_cluster
for ((member = 5; member < MEMBERS; member++)); do
  start_daemon "w$member" --dht-namespace bench-$$ --join "${SWARM_OF[m1]}" --token "$(token worker)" || exit 1
done

echo "<!-- $(machine) -->"
echo "| minute | tasks a second | p99, ms | a master's anonymous memory, MiB | its repo, MiB | Raft's term |"
echo "|---|---|---|---|---|---|"
for ((minute = 1; minute <= MINUTES; minute++)); do
  figures=$("$TOOLS" load "$(http_of l1)" "$WORK" "$CLIENTS" 60) || exit 1
  memory=$(awk '/^RssAnon/ {print int($2 / 1024)}' "/proc/${PID_OF[m1]}/status")
  repo=$(du -sm "${REPO_OF[m1]}" 2>/dev/null | cut -f1)
  term=$(kit m1 cluster status --format json | jq .term)
  echo "| $minute | ${figures/ / | } | $memory | $repo | $term |"
  echo "$figures" >>"$SCRATCH/kit.rates"
done
echo "| mean | $(mean "$SCRATCH/kit.rates") | | | | |"

[ "$NATS_MINUTES" -gt 0 ] || exit 0
kill "${PID_OF[@]}"
# shellcheck source=benches/nats.sh
. "$ROOT/benches/nats.sh"
start_nats
nats_workers $((MEMBERS - 4))

for ((minute = 1; minute <= NATS_MINUTES; minute++)); do
  figures=$(nats_load "$CLIENTS" 30) || exit 1
  echo "| NATS, $minute | ${figures/ / | } | | | |"
  echo "$figures" >>"$SCRATCH/nats.rates"
done
echo "| NATS, mean | $(mean "$SCRATCH/nats.rates") | | | | |"
