# Shared by the scripts in this folder that compare with Kubo: its daemons, times by row and side, goals. Sourced, not run.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
# Milliseconds by ROW/SIDE. Goals by ROW/AGAINST, as the ratio to reach.
declare -A TIMES GOAL

# timed ROW SIDE COMMAND…: runs the command on an idle disk and records its milliseconds. Its output goes to OUT, by default
# timed.out.
timed() {
  local key="$1/$2" begin end; shift 2
  sync
  begin=$(now_ns)
  "$@" >"${OUT:-$SCRATCH/timed.out}" 2>"$SCRATCH/timed.err" </dev/null || { echo "$key failed: $*" >&2; tail -n 5 "$SCRATCH/timed.err" >&2; TIMES[$key]+=" nan"; return 1; }
  end=$(now_ns)
  TIMES[$key]+=" $(((end - begin) / 1000000))"
}
# noted ROW SIDE SECONDS: records a time measured elsewhere.
noted() { TIMES[$1/$2]+=" $(awk -v s="$3" 'BEGIN {printf "%d", s * 1000}')"; }

# kubo_start NAME [sync]: a Kubo daemon on a fresh repo, which listens on LISTEN if that is set. Sets KUBO_PID and KUBO_API (HOST:PORT).
kubo_start() {
  export IPFS_PATH=$SCRATCH/$1 IPFS_TELEMETRY=off
  "$IPFS_BIN" init --profile=test --empty-repo >/dev/null || return 1
  "$IPFS_BIN" config --json Bootstrap '[]' >/dev/null
  [ -n "${LISTEN:-}" ] && "$IPFS_BIN" config --json Addresses.Swarm "[\"$LISTEN\"]"
  [ "${2:-}" = sync ] && { jq '(.Datastore.Spec.mounts[] | select(.child.type == "flatfs") | .child.sync) = true' "$IPFS_PATH/config" >"$SCRATCH/config" && cp "$SCRATCH/config" "$IPFS_PATH/config"; }
  rm -f "$SCRATCH/$1.log"
  "$IPFS_BIN" daemon >"$SCRATCH/$1.log" 2>&1 </dev/null &
  KUBO_PID=$!; PIDS+=("$KUBO_PID")
  wait_for 300 grep -q '^Daemon is ready' "$SCRATCH/$1.log" || { tail "$SCRATCH/$1.log"; return 1; }
  KUBO_API=$(sed -E 's#/ip4/([^/]+)/tcp/([0-9]+).*#\1:\2#' "$IPFS_PATH/api")
}
kubo_stop() { kill "$KUBO_PID" && wait_gone "$KUBO_PID" 300; }
kubo() { "$IPFS_BIN" "$@"; }
have_kubo() { [ -x "${IPFS_BIN:-}" ]; }

# make_tree PATH SEED: FOLDERS folders with FILES files of 1 KiB each, all different.
make_tree() {
  local i
  for ((i = 0; i < FOLDERS; i++)); do
    mkdir -p "$1/d$i"
    make_file "$SCRATCH/noise" $((FILES * 1024)) $(($2 * 100000 + i))
    (cd "$1/d$i" && split -b 1024 -a 6 -d --additional-suffix=.bin "$SCRATCH/noise" f)
  done
  rm "$SCRATCH/noise"
}

# shown KEY: median and range in ms; times A B: the ratio of the second to the first.
shown() { printf '%s\n' ${TIMES[$1]:-} | grep '[0-9]' | sort -n | awk '{v[NR]=$1} END {if (NR) {m=(NR%2)?v[(NR+1)/2]:(v[NR/2]+v[NR/2+1])/2; printf "%d (%d-%d)", m, v[1], v[NR]} else printf "-"}'; }
times() { awk -v a="${1%% *}" -v b="${2%% *}" 'BEGIN {if (a > 0 && b > 0) printf "%.2f", b / a; else printf "-"}'; }
# reached ROW AGAINST RATIO: the ratio, the goal, and whether it was missed.
reached() {
  local goal=${GOAL[$1/$2]:-}
  [ -z "$goal" ] && { echo "$3"; return; }
  awk -v r="$3" -v g="$goal" 'BEGIN {printf "%s (goal %s%s)", r, g, (r == "-" || r + 0 >= g + 0) ? "" : ", missed"}'
}
