# Shared by the scripts in this folder that compare with Kubo: its daemons, times by row and side. Sourced, not run.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
# Milliseconds by ROW/SIDE.
declare -A TIMES

# timed ROW SIDE COMMAND…: runs the command on an idle disk and records its milliseconds. Its output goes to OUT, by default
# timed.out.
timed() {
  local key="$1/$2" begin end; shift 2
  sync
  begin=$(now_ns)
  "$@" >"${OUT:-$SCRATCH/timed.out}" 2>"$SCRATCH/timed.err" </dev/null || { echo "$key failed: $*" >&2; tail -n 5 "$SCRATCH/timed.err" >&2; exit 1; }
  end=$(now_ns)
  TIMES[$key]+=" $(((end - begin) / 1000000))"
}
# noted ROW SIDE SECONDS: records a time measured elsewhere.
noted() { [ -n "$3" ] || { echo "$1/$2 failed" >&2; exit 1; }; TIMES[$1/$2]+=" $(awk -v s="$3" 'BEGIN {printf "%d", s * 1000}')"; }

# kubo_start NAME [sync]: a Kubo daemon on a fresh repo, which listens on LISTEN if that is set; the jq filter KUBO_CONFIG changes its
# configuration. Sets KUBO_PID and KUBO_API (HOST:PORT).
kubo_start() {
  export IPFS_PATH=$SCRATCH/$1 IPFS_TELEMETRY=off
  "$IPFS_BIN" init --profile=test --empty-repo >/dev/null || return 1
  "$IPFS_BIN" config --json Bootstrap '[]' >/dev/null
  [ -n "${LISTEN:-}" ] && "$IPFS_BIN" config --json Addresses.Swarm "[\"$LISTEN\"]"
  if [ "${2:-}" = sync ]; then
    jq '(.Datastore.Spec | .. | objects | select(.type == "flatfs") | .sync) = true' "$IPFS_PATH/config" >"$SCRATCH/config"
    grep -q '"sync": true' "$SCRATCH/config" || { echo "this Kubo has no flatfs datastore to sync" >&2; return 1; }
    cp "$SCRATCH/config" "$IPFS_PATH/config"
  fi
  jq "${KUBO_CONFIG:-.}" "$IPFS_PATH/config" >"$SCRATCH/config" && cp "$SCRATCH/config" "$IPFS_PATH/config"
  rm -f "$SCRATCH/$1.log"
  "$IPFS_BIN" daemon >"$SCRATCH/$1.log" 2>&1 </dev/null &
  KUBO_PID=$!; PIDS+=("$KUBO_PID")
  wait_for 300 grep -q '^Daemon is ready' "$SCRATCH/$1.log" || { tail "$SCRATCH/$1.log"; return 1; }
  KUBO_API=$(sed -E 's#/ip4/([^/]+)/tcp/([0-9]+).*#\1:\2#' "$IPFS_PATH/api")
}
kubo_stop() { kill "$KUBO_PID" && wait_gone "$KUBO_PID" 300; }
kubo() { "$IPFS_BIN" "$@"; }
have_kubo() {
  [ ! -x "${IPFS_BIN:-}" ] || return 0
  # The folder keeps later calls quiet, also in subshells.
  mkdir "$SCRATCH/no-kubo" 2>/dev/null && echo "LOUD  Kubo was not measured: IPFS_BIN names no ipfs binary" >&2
  return 1
}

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

# slow_link: 10.9.0.2 leads to the ports of 10.9.0.1, with RTT milliseconds of round trip, and loses LOSS (0) of 1,000 packets
# at random. For a network namespace of its own.
slow_link() {
  cc -O2 -o "$SCRATCH/reflector" "$ROOT/benches/reflector.c" && ip link set lo up && ip tuntap add far mode tun &&
    ip addr add 10.9.0.1/30 dev far && ip link set far txqueuelen 30000 up || exit 1
  # Peers learn the address without the delay from each other.
  nft 'add table t; add chain t c { type filter hook input priority 0; }; add rule t c iif lo ip daddr 10.9.0.1 meta l4proto { tcp, udp } reject' || exit 1
  [ -z "${LOSS:-}" ] || nft "add rule t c iif far numgen random mod 1000 < $LOSS drop" || exit 1
  "$SCRATCH/reflector" far $((RTT * 500)) & PIDS+=("$!")
}

# start SIDE NAME: a daemon of `kit` or `kubo` on a fresh repo. Sets PID_OF[NAME] and SWARM_OF[NAME].
start() {
  if [ "$1" = kit ]; then start_daemon "$2" --swarm "$LISTEN" || exit 1; return; fi
  kubo_start "$2" || exit 1
  PID_OF[$2]=$KUBO_PID
  SWARM_OF[$2]=$(kubo id -f '<addrs>' | head -n 1)
}
stop() { kill "${PID_OF[$1]}" && wait_gone "${PID_OF[$1]}" 300; rm -rf "${SCRATCH:?}/$1"; }

# on SIDE NAME ACTION CID-OR-ADDRESS: the same action in the words of either program.
on() {
  local -x IPFS_PATH=$SCRATCH/$2
  case $1/$3 in
    kit/connect) kit "$2" connect "$4" ;;
    kit/get) kit "$2" get "$4" -o "$SCRATCH/fetched" --timeout 600 ;;
    kit/pin) kit "$2" pin "$4" --timeout 600 ;;
    kubo/connect) kubo swarm connect "$4" ;;
    kubo/get) kubo get --progress=false -o "$SCRATCH/fetched" "$4" ;;
    kubo/pin) kubo pin add --progress=false "$4" ;;
  esac
}
