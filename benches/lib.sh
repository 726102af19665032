# Shared by the scripts in this folder: the daemons of tests/rigs/lib.sh, and medians. Sourced, not run.

# The default storage limit must not affect the measurements.
export IPFS_KIT_STORAGE_MAX=1TiB
. "$(dirname "${BASH_SOURCE[0]}")/../tests/rigs/lib.sh"
TOOLS=$(dirname "$BIN")/examples/tools

# stats NUMBER…: median and maximum.
stats() { printf '%s\n' "$@" | sort -n | awk '{v[NR]=$1} END {m=(NR%2)?v[(NR+1)/2]:(v[NR/2]+v[NR/2+1])/2; printf "%s %s", m, v[NR]}'; }
median() { stats "$@" | cut -d' ' -f1; }

# now_ns: nanoseconds, for differences.
now_ns() { date +%s%N; }

# machine: describes this machine in one line.
machine() { printf '%s cores, %s, Linux %s, %s\n' "$(nproc)" "$(sed -n 's/^model name[^:]*: //p' /proc/cpuinfo | head -1)" "$(uname -r | cut -d. -f1,2)" "$(date -u +%Y-%m-%d)"; }

# start_cluster: three masters that vote (m1 to m3), a worker (w1) and a leecher (l1) as processes on this machine.
start_cluster() {
  local name
  start_daemon m1 --dht-namespace bench-$$ || exit 1
  kit m1 cluster init >/dev/null || exit 1
  token() { kit m1 cluster token create --role "$1" --format json | jq -r .token; }
  for name in m2:master m3:master w1:worker l1:leecher; do
    start_daemon "${name%:*}" --dht-namespace bench-$$ --join "${SWARM_OF[m1]}" --token "$(token "${name#*:}")" --role "${name#*:}" || exit 1
  done
  three_voters() { [ "$(kit m1 cluster status --format json | jq '[.members[] | select(.voter)] | length')" = 3 ]; }
  wait_for 300 three_voters || { echo "three voters never came to be"; kit m1 cluster status; exit 1; }
}

# rate_row CLIENTS SIDE…: a row with our median rate and p99, and each side's with the ratio. The files kit.CLIENTS and
# SIDE.CLIENTS have both figures in a line for each round.
rate_row() {
  local clients=$1 side rate ours; shift
  printf '| %s ' "$clients"
  for side in kit "$@"; do
    rate=$(median $(cut -d' ' -f1 "$SCRATCH/$side.$clients"))
    printf '| %s (%s) ' "$rate" "$(median $(cut -d' ' -f2 "$SCRATCH/$side.$clients"))"
    if [ "$side" = kit ]; then ours=$rate; else awk -v a="$ours" -v b="$rate" 'BEGIN {printf "| %.2f ", a / b}'; fi
  done
  echo '|'
}
