#!/bin/bash
# Measures a synced add of 1 MiB: on an idle node, during the collection of a million garbage blocks, and with 10,000 and
# 10,000,000 blocks of 1 KiB stored. Without Kubo.
#   gc_latency.sh [PART…]     collecting stored; default both. DEAD (1000000), ROUNDS (5) of collecting them, STORED (10000000),
#                             ADDS (400) on an idle node
# `stored` needs 2 KiB of disk space for each block while it fills the store, `collecting` the same for each garbage block. It measures with an empty page
# cache, which needs root, and again with the cache left by filling the store: a write then waits for the kernel to free memory.
. "$(dirname "$0")/lib.sh"
DEAD=${DEAD:-1000000}
ROUNDS=${ROUNDS:-5}
STORED=${STORED:-10000000}
ADDS=${ADDS:-400}
PARTS=("$@")
[ ${#PARTS[@]} = 0 ] && PARTS=(collecting stored)
MEMORY=$(mktemp -d /dev/shm/ipfs-kit-bench.XXXXXX)
trap 'rm -rf "$MEMORY"; tidy' EXIT

# fill NAME BLOCKS SEED: adds that many different blocks of 1 KiB from standard input, without a pin.
fill() { make_noise $(($2 * 1024)) "$3" | kit "$1" add -Q --pin=false --raw-leaves=true --chunker size-1024 - >/dev/null; }
make_noise() { openssl enc -aes-128-ctr -K "$(printf '%032x' "$2")" -iv 0 < <(head -c "$1" /dev/zero) 2>/dev/null; }
latency() { "$TOOLS" add_latency "$(http_of "$1")" "$MEMORY/file" "${2:-$ADDS}"; }
# at PERCENT TIMES: a percentile of the times. row NAME TIMES AGAINST: a line of the table.
at() { sort -n "$2" | awk -v share="$1" '{v[NR] = $1} END {print v[int((NR - 1) * share / 100) + 1]}'; }
row() { echo "| $1 | $(at 50 "$2") | $(at 99 "$2") | $(at 100 "$2") | $(wc -l <"$2") | $3 |"; }
# ratio PERCENT TIMES TIMES: the ratio of the second percentile to the first.
ratio() { awk -v a="$(at "$1" "$2")" -v b="$(at "$1" "$3")" 'BEGIN {printf "%.2f", b / a}'; }

# emptied: writes dirty pages to the disk and empties the page cache.
emptied() { sync; echo 1 >/proc/sys/vm/drop_caches || { echo "only root can empty the page cache"; exit 1; }; }

echo "<!-- $(machine) -->"
echo "| add of 1 MiB, synced, ms | p50 | p99 | max | adds | against |"
echo "|---|---|---|---|---|---|"
for part in "${PARTS[@]}"; do
  case $part in
    collecting)
      idle=$SCRATCH/idle during=$SCRATCH/during
      start_daemon gc || exit 1
      for ((i = 1; i <= ROUNDS; i++)); do
        fill gc "$DEAD" "$i" || exit 1
        latency gc 50 >/dev/null || exit 1
        latency gc $((ADDS / ROUNDS)) >>"$idle" || exit 1
        mkfifo "$SCRATCH/end$i"
        latency gc 0 <"$SCRATCH/end$i" >>"$during" & adding=$!; PIDS+=("$adding")
        exec 9>"$SCRATCH/end$i"
        kit gc repo gc --quiet >/dev/null || { echo "collecting failed"; exit 1; }
        exec 9>&-
        wait "$adding" || exit 1
      done
      stop_daemon gc
      row "idle, $DEAD garbage blocks stored" "$idle" ''
      row "while they are collected, $ROUNDS times" "$during" "p99: $(ratio 99 "$idle" "$during") times idle" ;;
    stored)
      start_daemon stored || exit 1
      fill stored 10000 2 || exit 1
      few=$SCRATCH/few many=$SCRATCH/many full=$SCRATCH/full
      emptied
      latency stored 50 >/dev/null || exit 1
      latency stored >"$few" || exit 1
      row '10000 blocks stored' "$few" ''
      fill stored "$STORED" 3 || exit 1
      latency stored >"$full" || exit 1
      emptied
      latency stored 50 >/dev/null || exit 1
      latency stored >"$many" || exit 1
      row "$STORED blocks stored" "$many" "p50: $(ratio 50 "$few" "$many") times 10000"
      row "the same, the page cache full of them" "$full" "p50: $(ratio 50 "$few" "$full") times 10000"
      stop_daemon stored ;;
    *) echo "no part is called $part"; exit 1 ;;
  esac
done
