# Machines in network namespaces, without a link to the outside, and their daemons. Sourced, not run. Needs root.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
NET=ipfskit$$
MACHINES=()
undo() { tidy; for name in "${MACHINES[@]}"; do ip netns del "$NET-$name"; done; }
trap 'undo' EXIT

machine() { # NAME
  ip netns add "$NET-$1" || { echo "network namespaces need root"; exit 1; }
  MACHINES+=("$1")
  ip -n "$NET-$1" link set lo up
  mkdir -p "$SCRATCH/$1"
  ln -s "$BIN" "$SCRATCH/$1/ipfs-kit"
}

# enter MACHINE COMMAND…: replaces this shell by the command, in the machine's namespace, home and folder. A resolv.conf
# there replaces the system's for this command alone.
enter() {
  local name=$1; shift
  exec ip netns exec "$NET-$name" env -i HOME="$SCRATCH/$name" PATH="$SCRATCH/$name:/usr/bin:/bin:/usr/sbin" RUST_LOG="${RUST_LOG:-}" \
    IPFS_KIT_RETRIEVAL_ROUTERS=none bash -c "cd \"\$HOME\" && { [ ! -e resolv.conf ] || mount --bind resolv.conf /etc/resolv.conf; } && $*"
}
on() { (enter "$@"); }

declare -A DAEMON
STEP=0
spawn() { # MACHINE COMMAND: replaces the machine's daemon; sets LOG
  stop "$1" || return 1
  LOG=$SCRATCH/$1-daemon-$STEP.log
  # The log of an earlier start already has the ready line.
  rm -f "$LOG"
  enter "$1" "exec $2" >"$LOG" 2>&1 </dev/null &
  DAEMON[$1]=$!
  PIDS+=("$!")
}
run_daemon() { spawn "$@" && wait_for 600 grep -q '^Daemon is ready' "$LOG" || { tail -n 15 "$LOG"; return 1; }; }
stop() { # MACHINE [TENTHS]
  [ -n "${DAEMON[$1]:-}" ] || return 0
  kill "${DAEMON[$1]}"
  wait_gone "${DAEMON[$1]}" "${2:-50}" || { echo "the daemon on $1 did not stop in time"; return 1; }
  unset "DAEMON[$1]"
}

# within SECONDS COMMAND…: repeats the command until it succeeds, and shows its last output if it never does.
within() {
  local end=$((SECONDS + $1)) said; shift
  until said=$("$@" 2>&1); do
    [ "$SECONDS" -lt "$end" ] || { printf '%s\nnever succeeded: %s\n' "$said" "$*"; return 1; }
    sleep 0.2
  done
}
