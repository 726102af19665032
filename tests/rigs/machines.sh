# Two machines, first (192.168.1.10) and second (192.168.1.11): network namespaces joined by a veth pair. Sourced, not run. Needs root.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
NET=ipfskit$$
ip netns add "$NET-first" && ip netns add "$NET-second" || { echo "network namespaces need root"; exit 1; }
undo() { tidy; ip netns del "$NET-first" 2>/dev/null; ip netns del "$NET-second" 2>/dev/null; }
trap 'undo' EXIT
ip link add kit-first netns "$NET-first" type veth peer name kit-second netns "$NET-second"
for side in first:10 second:11; do
  name=${side%:*}
  ip -n "$NET-$name" addr add "192.168.1.${side#*:}/24" dev "kit-$name"
  ip -n "$NET-$name" link set "kit-$name" up
  ip -n "$NET-$name" link set lo up
  mkdir -p "$SCRATCH/$name"
  ln -s "$BIN" "$SCRATCH/$name/ipfs-kit"
  cp -r "$ROOT/docs" "$SCRATCH/$name/docs"
  mkdir -p "$SCRATCH/$name/notes"
  for ((i = 0; i < 20; i++)); do printf 'note %d\nof the second machine\n' "$i" >"$SCRATCH/$name/notes/$i.txt"; done
done

# on MACHINE COMMAND…: runs the command in the machine's namespace, home and folder.
on() {
  local name=$1; shift
  ip netns exec "$NET-$name" env -i HOME="$SCRATCH/$name" PATH="$SCRATCH/$name:/usr/bin:/bin" RUST_LOG="${RUST_LOG:-}" \
    bash -c "cd \"\$HOME\" && $*"
}

declare -A DAEMON
STEP=0
run_daemon() { # MACHINE COMMAND
  local name=$1 log
  if [ -n "${DAEMON[$name]:-}" ]; then
    kill "${DAEMON[$name]}"; wait_gone "${DAEMON[$name]}" 50 || { echo "the daemon did not stop within five seconds"; return 1; }
  fi
  log=$SCRATCH/$name-daemon-$STEP.log
  rm -f "$log"
  ip netns exec "$NET-$name" env -i HOME="$SCRATCH/$name" PATH="$SCRATCH/$name:/usr/bin:/bin" RUST_LOG="${RUST_LOG:-}" \
    bash -c "cd \"\$HOME\" && exec $2" >"$log" 2>&1 </dev/null &
  DAEMON[$name]=$!
  PIDS+=("$!")
  wait_for 300 grep -q '^Daemon is ready' "$log" || { tail -n 15 "$log"; return 1; }
}
