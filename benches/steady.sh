#!/bin/bash
# Counts elections while clients keep three masters busy with new pins; there should be none. A cluster has room for ten
# million pins, so each client removes its pins again.
#   steady.sh [MINUTES [CLIENTS]]     default 60 and 64
. "$(dirname "$0")/lib.sh"
start_cluster
# The pins name content that does not exist, which the worker would search for.
kill "${PID_OF[w1]}" "${PID_OF[l1]}"
term() { kit m1 cluster status --format json | jq_true .term; }
first=$(term) || exit 1
echo "<!-- $(machine) -->"
echo "| minute | commands a second | p99, ms | elections so far |"
echo "|---|---|---|---|"
for ((minute = 1; minute <= ${1:-60}; minute++)); do
  figures=$("$TOOLS" load "$(http_of m1)" churn "${2:-64}" 60) || exit 1
  echo "| $minute | ${figures/ / | } | $(($(term) - first)) |"
done
[ "$(term)" = "$first" ]
