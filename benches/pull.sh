#!/bin/bash
# Measures a first pull beside rsync from its daemon on loopback, and a read through a mount beside `ipfs-kit cat`.
#   pull.sh     ROUNDS (5), BYTES (1 GiB), FOLDERS (30), FILES (1000 in each); needs rsync, /dev/fuse and 3 × BYTES of disk
# shellcheck source=benches/kubo.sh
. "$(dirname "$0")/kubo.sh"
ROUNDS=${ROUNDS:-5}
BYTES=${BYTES:-1073741824}
FOLDERS=${FOLDERS:-30}
FILES=${FILES:-1000}
export XDG_CACHE_HOME=$SCRATCH/cache
SOURCE=$SCRATCH/source

start_rsync() {
  local port
  port=$(python3 -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])')
  RSYNC=rsync://127.0.0.1:$port/source

  # The daemon of root reads as nobody.
  chmod -R a+rX "$SCRATCH"
  printf 'use chroot = no\nreverse lookup = no\n[source]\npath = %s\n' "$SOURCE" >"$SCRATCH/rsyncd.conf"
  rsync --daemon --no-detach --address 127.0.0.1 --port "$port" --config "$SCRATCH/rsyncd.conf" </dev/null &
  PIDS+=("$!")
  wait_for 100 rsync "$RSYNC"
}

# pull NAME SIDE ROUND
pull() {
  local out=$SCRATCH/$1-$2-$3
  case $2 in
  kit) timed "pull $1" kit kit node dataset pull "$1" -o "$out" ;;
  peer) timed "pull $1" peer rsync -a "$RSYNC/$1/" "$out" ;;
  esac || exit 1

  [ "$3" != 1 ] || diff -r "$SOURCE/$1" "$out" || exit 1
  # Removing many files would slow down the next round.
  [ "$1" = small ] || rm -r "$out"
}

# Each round has a new mount, of which the kernel has cached nothing.
read_mounted() {
  "$BIN" --repo "${REPO_OF[node]}" --quiet mount dataset:large "$SCRATCH/mount" &
  PIDS+=("$!")
  wait_for 300 test -f "$SCRATCH/mount/file" || exit 1

  OUT=/dev/null timed "mount" kit dd if="$SCRATCH/mount/file" bs=128K || exit 1
  [ "$1" != 1 ] || cmp "$SOURCE/large/file" "$SCRATCH/mount/file" || exit 1
  kill "${PIDS[-1]}" && wait "${PIDS[-1]}"
  unset 'PIDS[-1]'
}

mkdir -p "$SOURCE/large"
make_file "$SOURCE/large/file" "$BYTES" 1
make_tree "$SOURCE/small" 1
start_rsync && start_daemon node && kit node dataset push small "$SOURCE/small" >/dev/null || exit 1
CID=$(kit node dataset push large "$SOURCE/large" --format json | jq -r .cid)

SIDES=(kit peer)
for ((round = 1; round <= ROUNDS; round++)); do
  for name in large small; do
    for side in "${SIDES[@]}"; do pull "$name" "$side" "$round"; done
  done
  SIDES=("${SIDES[1]}" "${SIDES[0]}")

  read_mounted "$round"
  OUT=/dev/null timed "mount" peer kit node cat "$CID/file" || exit 1
done

printf '| ms, median (range) | ipfs-kit | rsync, or cat | ratio |\n|---|---|---|---|\n'
for row in "pull large" "pull small" mount; do
  ours=$(shown "$row/kit")
  theirs=$(shown "$row/peer")
  echo "| $row | $ours | $theirs | $(times "$ours" "$theirs") |"
done
