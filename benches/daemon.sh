#!/bin/bash
# Measures a single daemon: time until it is ready, time of one command with and without it, memory while idle.
#   daemon.sh [ROUNDS]    default 5
# If IPFS_BIN names a Kubo binary, the two alternate. Every round has a fresh repo.
. "$(dirname "$0")/lib.sh"
ROUNDS=${1:-5}
COMMANDS=20
SIDES=(kit)
[ -x "${IPFS_BIN:-}" ] && SIDES+=(kubo) || echo "LOUD  Kubo was not measured: IPFS_BIN names no ipfs binary" >&2
export IPFS_TELEMETRY=off

# commands PROGRAM: the median time of `id`, in ms.
commands() {
  local i begin times=()
  for ((i = 0; i < COMMANDS; i++)); do
    begin=$(now_ns); "$1" id >/dev/null || exit 1; times+=($((($(now_ns) - begin) / 10000)))
  done
  awk -v t="$(median "${times[@]}")" 'BEGIN {printf "%.2f", t / 100}'
}

declare -A FOUND
for ((round = 0; round < ROUNDS; round++)); do
  for side in "${SIDES[@]}"; do
    repo=$SCRATCH/$side-$round
    export IPFS_KIT_PATH=$repo IPFS_PATH=$repo
    if [ "$side" = kit ]; then
      program=$BIN flags=(--api 127.0.0.1:0 --swarm /ip4/127.0.0.1/tcp/0 --swarm /ip4/127.0.0.1/udp/0/quic-v1)
      "$program" init >/dev/null || exit 1
    else
      program=$IPFS_BIN flags=()
      "$program" init --profile=test --empty-repo >/dev/null && "$program" config --json Bootstrap '[]' >/dev/null || exit 1
    fi
    mkfifo "$repo.out"
    begin=$(now_ns)
    "$program" daemon "${flags[@]}" >"$repo.out" 2>/dev/null </dev/null &
    pid=$!; PIDS+=("$pid")
    grep -m 1 -q '^Daemon is ready' "$repo.out" || { echo "the daemon of $side did not start"; exit 1; }
    FOUND[ready/$side]+=" $(awk -v t=$(($(now_ns) - begin)) 'BEGIN {printf "%.1f", t / 1e6}')"
    cat "$repo.out" >/dev/null 2>&1 &
    FOUND[command/$side]+=" $(commands "$program")" || exit 1
    sleep 10
    FOUND[anonymous/$side]+=" $(awk '/^RssAnon/ {printf "%.1f", $2 / 1024}' "/proc/$pid/status")"
    FOUND[resident/$side]+=" $(awk '/^VmRSS/ {printf "%.1f", $2 / 1024}' "/proc/$pid/status")"
    kill "$pid"; wait_gone "$pid" 100 || { echo "the daemon of $side did not stop"; exit 1; }
    FOUND[alone/$side]+=" $(commands "$program")" || exit 1
  done
done

# shown KEY: median and range.
shown() { printf '%s\n' ${FOUND[$1]:-} | sort -n | awk '{v[NR] = $1} END {if (NR) {m = (NR % 2) ? v[(NR + 1) / 2] : (v[NR / 2] + v[NR / 2 + 1]) / 2; printf "%.1f (%.1f-%.1f)", m, v[1], v[NR]} else printf "-"}'; }
# row KEY WHAT: a line of the table.
row() {
  local ours theirs share
  ours=$(shown "$1/kit") theirs=$(shown "$1/kubo")
  share=$(awk -v a="${ours%% *}" -v b="${theirs%% *}" 'BEGIN {
    if (b + 0 == 0) {printf "-"; exit}
    printf "%.2f", a / b}')
  echo "| $2 | $ours | $theirs | $share |"
}
echo "<!-- $(machine); $([ ${#SIDES[@]} = 2 ] && "$IPFS_BIN" version), flatfs + leveldb; $ROUNDS rounds -->"
echo "| a daemon alone, median (range) of $ROUNDS rounds | ipfs-kit | Kubo | share |"
echo "|---|---|---|---|"
row ready 'start to `Daemon is ready`, ms'
row command 'one command (`id`) against it, ms'
row alone 'the same without a daemon, ms'
row anonymous 'idle for 10 s: anonymous memory, MiB'
row resident 'idle for 10 s: resident in all, MiB'
