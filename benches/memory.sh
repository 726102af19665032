#!/bin/bash
# Measures the peak memory of daemon and command during an add, compared with 100 MiB: 10 GiB in one file,
# 1,000,000 files in 1,000 folders, and the same files in one folder. Without Kubo: the script fails if the
# daemon's memory grows with the input.
#   memory.sh [PART…]     file folders folder; default all. GIB (10), FOLDERS (1000), FILES (1000 in each)
# Needs disk space for GIB and for the files.
. "$(dirname "$0")/lib.sh"
GIB=${GIB:-10}
FOLDERS=${FOLDERS:-1000}
FILES=${FILES:-1000}
PARTS=("$@")
[ ${#PARTS[@]} = 0 ] && PARTS=(file folders folder)
# peak PID: the peak memory of the process, in MiB; nothing once it has exited.
peak() { awk '/^VmHWM/ {printf "%.1f", $2 / 1024}' "/proc/$1/status" 2>/dev/null; }
noise() { openssl enc -aes-128-ctr -K "$(printf '%032x' "$2")" -iv 0 < <(head -c "$1" /dev/zero) 2>/dev/null; }

base=''
# measured NAME COMMAND…: measures the peak memory and the time of one command on a fresh daemon.
measured() {
  local name=$1 begin; shift
  start_daemon "$name" || exit 1
  begin=$(now_ns)
  "$@" "$name" >/dev/null || { echo "$name failed"; exit 1; }
  PEAK=$(peak "${PID_OF[$name]}") OWN=$(cat "$SCRATCH/own") SECONDS_TAKEN=$((($(now_ns) - begin) / 1000000000))
  [ -n "$PEAK" ] || { echo "failed to read the peak memory of $name"; exit 1; }
  stop_daemon "$name"
  rm -rf "${REPO_OF[$name]}"
}
# watched COMMAND…: runs it, and writes its peak to $SCRATCH/own.
watched() {
  local pid now
  "$@" <&0 &
  pid=$!
  while kill -0 $pid 2>/dev/null; do
    now=$(peak $pid)
    [ -z "$now" ] || echo "$now" >"$SCRATCH/own"
    sleep 0.02
  done
  wait $pid
}
stream() { noise "$1" "$2" | IPFS_KIT_PATH=${REPO_OF[$3]} watched "$BIN" add -Q -; }
tree() { IPFS_KIT_PATH=${REPO_OF[$2]} watched "$BIN" add -r -Q "$1"; }
# files PATH FOLDERS FILES: that many small files, all different.
files() {
  local i
  for ((i = 0; i < $2; i++)); do
    mkdir -p "$1/d$i"
    (cd "$1/d$i" && noise $(($3 * 64)) $((i + 7)) | split -b 64 -a 7 -d - "f$i-")
  done
}

echo "<!-- $(machine) -->"
echo "| adding, peak memory in MiB | daemon | beyond 100 MiB's | command | seconds |"
echo "|---|---|---|---|---|"
measured base stream $((100 << 20)) 1; base=$PEAK
echo "| 100 MiB in one file | $base | | $OWN | $SECONDS_TAKEN |"
# row WHAT BOUND: a line of the table; growth beyond BOUND MiB fails the script.
FAILED=0
row() {
  local beyond; beyond=$(awk -v a="$PEAK" -v b="$base" 'BEGIN {printf "%+.1f", a - b}')
  echo "| $1 | $PEAK | $beyond | $OWN | $SECONDS_TAKEN |"
  awk -v a="$beyond" -v b="$2" 'BEGIN {exit !(a + 0 > b + 0)}' && { echo "FAIL  memory grew by more than ${2#+} MiB"; FAILED=1; }
}
for part in "${PARTS[@]}"; do
  case $part in
    file) measured file stream $((GIB << 30)) 2; row "$GIB GiB in one file" '+32' ;;
    folders)
      files "$SCRATCH/tree" "$FOLDERS" "$FILES"
      measured folders tree "$SCRATCH/tree"; row "$((FOLDERS * FILES)) files in $FOLDERS folders" '+32'
      rm -rf "$SCRATCH/tree" ;;
    folder)
      mkdir "$SCRATCH/tree"
      noise $((FOLDERS * FILES * 64)) 3 | (cd "$SCRATCH/tree" && split -b 64 -a 7 -d - f)
      measured folder tree "$SCRATCH/tree"; row "$((FOLDERS * FILES)) files in one folder" '+128'
      rm -rf "$SCRATCH/tree" ;;
    *) echo "no part is called $part"; exit 1 ;;
  esac
done
exit "$FAILED"
