#!/bin/bash
# Runs no-op tasks without a pause, through a leecher with three masters and two workers, and shows for each minute what that
# costs the first master. Fails when a task does.
#   sustained.sh [MINUTES [CLIENTS]]     default 15 and 128
. "$(dirname "$0")/lib.sh"
MINUTES=${1:-15} CLIENTS=${2:-128}
start_cluster
start_daemon w2 --dht-namespace bench-$$ --join "${SWARM_OF[m1]}" --token "$(token worker)" || exit 1
written() { awk '/^write_bytes/ {print $2}' "/proc/${PID_OF[m1]}/io"; }

echo "<!-- $(machine) -->"
echo "| minute | tasks a second | p99, ms | a master's anonymous memory, MiB | its repo, MiB | written, MiB | Raft's term |"
echo "|---|---|---|---|---|---|---|"
for ((minute = 1; minute <= MINUTES; minute++)); do
  before=$(written)
  figures=$("$TOOLS" load "$(http_of l1)" tasks "$CLIENTS" 60) || exit 1
  memory=$(awk '/^RssAnon/ {print int($2 / 1024)}' "/proc/${PID_OF[m1]}/status")
  repo=$(du -sm "${REPO_OF[m1]}" 2>/dev/null | cut -f1)
  term=$(kit m1 cluster status --format json | jq .term)
  echo "| $minute | ${figures/ / | } | $memory | $repo | $((($(written) - before) >> 20)) | $term |"
done
