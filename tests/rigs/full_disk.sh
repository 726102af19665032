#!/bin/bash
# Tests a full and a failing disk: acknowledged data is not lost, errors name the remedy, reading continues. Run as root (tmpfs, strace).
# Needs strace; IPFS_KIT_BIN names the binary, by default target/release/ipfs-kit.
# strace counts the calls of each thread apart, and the daemon writes from any of several: a fault `when=14+` can begin many changes later.
TRIES=1000
command -v strace >/dev/null || { echo "strace is missing: apt-get install strace"; exit 1; }
. "$(dirname "$0")/lib.sh"
DISK=$SCRATCH/disk
mkdir -p "$DISK"
undo() { KEEP=1 tidy >/dev/null; umount "$DISK" 2>/dev/null; rm -rf "$SCRATCH"; }
trap 'undo' EXIT
mount -t tmpfs -o size=96m none "$DISK" || { echo "mounting a tmpfs needs root"; exit 1; }
REAL=$BIN
# The disk is the limit here, not `storage.max`.
export IPFS_KIT_STORAGE_MAX=1TiB

# fails WORDS COMMAND…: the command must fail, with these words in its output.
fails() {
  local words=$1 text code; shift
  text=$("$@" 2>&1); code=$?
  echo "exit code $code: $text"
  [ $code != 0 ] && grep -qF -- "$words" <<<"$text"
}
# same NAME CID FILE: the daemon returns the file unchanged.
same() { kit "$1" cat "$2" --timeout 10s | cmp - "$3"; }
# start_faulty NAME INJECTION PATH[,PATH] [FLAG…]: a daemon whose system calls on these files fail as specified by strace's -e inject. The
# daemon is the child, the tracer a separate process.
start_faulty() {
  local name=$1 inject=$2 paths=$3 code; shift 3
  cat >"$SCRATCH/faulty" <<EOF
#!/bin/sh
exec strace -D -f -qq -o "$SCRATCH/strace" -P "${paths//,/\" -P \"}" -e trace=fdatasync,fsync,pwrite64,pread64 -e inject="$inject" "$REAL" "\$@"
EOF
  chmod +x "$SCRATCH/faulty"
  BIN=$SCRATCH/faulty start_daemon "$name" "$@"; code=$?
  return $code
}
add() { kit "$1" add "$2" --format json | jq -r .cid; }
# again NAME [FLAG…]: restarts a daemon on its repo, without the old log, which would look like the new one's.
again() { : >"$SCRATCH/$1.log"; start_daemon "$@"; }
killed() { kill -9 "${PID_OF[$1]}" 2>/dev/null; wait "${PID_OF[$1]}" 2>/dev/null; return 0; }
pins_of() { kit "$1" list-pins --format json | jq '.pins | length'; }

echo "== the disk fills up"
REPO_OF[one]=$DISK/repo
start_daemon one || exit 1
make_file "$SCRATCH/small" 3000 1; make_file "$SCRATCH/medium" 4000000 2; make_file "$SCRATCH/huge" 200000000 3
MEDIUM=$(add one "$SCRATCH/medium")
check "a file is added" same one "$MEDIUM" "$SCRATCH/medium"
for name in older newer; do kit one files write --create "/$name" "$SCRATCH/small" || exit 1; done
# Files added and pinned from here on; a large one before the disk is full, because later only small ones may fit.
declare -A KEPT
make_file "$SCRATCH/fill-1000000-first" 1000000 4
KEPT[$(add one "$SCRATCH/fill-1000000-first")]=$SCRATCH/fill-1000000-first
check "more than there is space for is refused" fails "error: " kit one add "$SCRATCH/huge"
check "it is not pinned" test "$(pins_of one)" = 2
# Ever smaller files until even small ones are refused.
for size in 1000000 100000 10000 1000; do
  for ((n = 0; n < 60; n++)); do
    make_file "$SCRATCH/fill-$size-$n" $size $((size + n))
    cid=$(kit one add "$SCRATCH/fill-$size-$n" --format json 2>"$SCRATCH/said" | jq -r .cid)
    [ -n "$cid" ] || break
    KEPT[$cid]=$SCRATCH/fill-$size-$n
  done
done
echo "   ${#KEPT[@]} files more were acknowledged, $(df -h --output=avail "$DISK" | tail -1) are free"
make_file "$SCRATCH/more" 500000 9
check "in the end nothing is taken, and what to do is said" fails "free some space" kit one add "$SCRATCH/more"
check "reading continues" same one "$MEDIUM" "$SCRATCH/medium"
head -c 1m /dev/zero >"$DISK/ballast"
check "so is a new folder in the files tree, once others have used some of the reserve" fails "free some space" kit one files mkdir /more
check "a removal from the files tree still finds space" kit one files rm /older
rm "$DISK/ballast"
check "unpinning still finds space" kit one unpin "$MEDIUM"
check "pinning, too" kit one pin "$MEDIUM"
stops_cleanly() { stop_daemon "$1" && wait "${PID_OF[$1]}"; }
check "stopping is clean" stops_cleanly one
check "it starts again beside the full store" again one
check "what was acknowledged is pinned" test "$(pins_of one)" = $((${#KEPT[@]} + 1))
"$REAL" --repo "$SCRATCH/other" init >/dev/null
OTHER=$("$REAL" --repo "$SCRATCH/other" add "$SCRATCH/more" --format json | jq -r .cid)
"$REAL" --repo "$SCRATCH/other" dag export "$OTHER" >"$SCRATCH/archive.car"
"$REAL" --repo "$SCRATCH/other" repo export "$SCRATCH/whole" >/dev/null
# A repo of layout 1, which its first opening migrates.
tar -xzf "$ROOT/tests/fixtures/first-repo.tar.gz" -C "$DISK"
# Another program now uses the reserved bytes too.
head -c 200m /dev/zero >"$DISK/ballast" 2>/dev/null
check "nothing is left at all" test "$(df --output=avail "$DISK" | tail -1)" -lt 64
check "a small file is refused with what to do" fails "free some space" kit one add "$SCRATCH/small"
# All other writes, none of which may leave partial data.
LISTED=$(kit one files ls / 2>&1)
check "a change of the files tree is refused with what to do" fails "free some space" kit one files write --create --parents /a/b "$SCRATCH/more"
check "a block is refused with what to do" fails "free some space" kit one block put "$SCRATCH/more"
check "an archive is refused with what to do" fails "free some space" kit one dag import "$SCRATCH/archive.car"
check "another repo is refused with what to do" fails "free some space" kit one repo import "$SCRATCH/whole"
check "so is writing this one's export there" fails "No space left" kit one repo export "$DISK/export"
check "which leaves nothing" test ! -e "$DISK/export"
check "a repo of the first layout is not opened, and why is said" fails "No space left" "$REAL" --repo "$DISK/first" list-pins
check "the files tree is what it was" test "$(kit one files ls / 2>&1)" = "$LISTED"
check "reading continues without a byte left" same one "$MEDIUM" "$SCRATCH/medium"
check "the daemon lives on" kill -0 "${PID_OF[one]}"
killed one
check "killed, it starts again without a byte left" again one
check "what was acknowledged is still pinned" test "$(pins_of one)" = $((${#KEPT[@]} + 1))
check "reading continues after that" same one "$MEDIUM" "$SCRATCH/medium"
check "a file can be saved on another disk" kit one get "$MEDIUM" -o "$SCRATCH/saved"
check "whole" cmp "$SCRATCH/saved" "$SCRATCH/medium"
check "collecting needs a little space, and says so" fails "free some space" kit one repo gc
check "what is kept is there after that" same one "$MEDIUM" "$SCRATCH/medium"
rm "$DISK/ballast"
check "with space that repo is brought to today's layout, with all its pins" test "$("$REAL" --repo "$DISK/first" list-pins | wc -l)" = 3
rm -r "$DISK/first"
# Removes most of the files; the collection reports when the disk regains the space.
for cid in "${!KEPT[@]}"; do
  case ${KEPT[$cid]} in */fill-1000000-*) kit one unpin "$cid" >/dev/null && VICTIM=$cid && unset "KEPT[$cid]" ;; esac
done
check "collecting says what a full disk needs to get its space back" fails "free that much on this disk" kit one repo gc
check "what was unpinned is gone all the same" fails "not found" kit one cat "$VICTIM" --offline
mount -o remount,size=200m "$DISK"
USED=$(df --output=used "$DISK" | tail -1)
check "with space, collecting again gives it back" kit one repo gc
check "the disk has it" test "$(df --output=used "$DISK" | tail -1)" -lt $((USED / 2))
SMALL=$(add one "$SCRATCH/small")
check "with space again adding works" same one "$SMALL" "$SCRATCH/small"
killed one
check "it starts after a kill" again one
KEPT[$MEDIUM]=$SCRATCH/medium KEPT[$SMALL]=$SCRATCH/small
all_there() { local cid; for cid in "${!KEPT[@]}"; do same one "$cid" "${KEPT[$cid]}" || return 1; done; }
check "every acknowledged file is there" all_there
check "and pinned" test "$(pins_of one)" = ${#KEPT[@]}
stop_daemon one

echo "== a read-only disk"
mount -o remount,ro "$DISK"
check "no daemon starts, and why is said" fails "Read-only file system" timeout 60 "$REAL" --repo "$DISK/repo" daemon --api 127.0.0.1:0
check "no verb runs, and why is said" fails "Read-only file system" "$REAL" --repo "$DISK/repo" list-pins
mount -o remount,rw "$DISK"
check "written to again, it starts" again one
check "and everything is there" all_there
stop_daemon one

echo "== the disk fails to sync blocks"
start_daemon two || exit 1
BEFORE=$(add two "$SCRATCH/medium")
stop_daemon two
: >"$SCRATCH/two.log"
start_faulty two fdatasync:error=EIO:when=3+ "${REPO_OF[two]}/blocks/00000001.seg" || exit 1
ACKNOWLEDGED=1
for ((n = 0; n < 5; n++)); do
  make_file "$SCRATCH/unsynced" 1000000 $((700 + n))
  kit two add "$SCRATCH/unsynced" >/dev/null 2>"$SCRATCH/said" || break
  ACKNOWLEDGED=$((ACKNOWLEDGED + 1))
done
echo "   after $((ACKNOWLEDGED - 1)) more files: $(cat "$SCRATCH/said")"
check "an add whose sync fails is not acknowledged" grep -q "Input/output error" "$SCRATCH/said"
check "some were before" test $ACKNOWLEDGED -gt 1
check "later writes are refused with what to do" fails "check the disk, then restart" kit two add "$SCRATCH/small"
check "reading continues" same two "$BEFORE" "$SCRATCH/medium"
check "what was refused is not pinned" test "$(pins_of two)" = $ACKNOWLEDGED
killed two
check "it starts again" again two
check "what was acknowledged is there" same two "$BEFORE" "$SCRATCH/medium"
check "and pinned" test "$(pins_of two)" = $ACKNOWLEDGED
AFTER=$(add two "$SCRATCH/small")
check "adding works again" same two "$AFTER" "$SCRATCH/small"
stop_daemon two

echo "== the disk fails to keep a ban"
start_daemon bans || exit 1
strace -f -o /dev/null -e trace=fsync,fdatasync,pwrite64 -e inject=fsync,fdatasync,pwrite64:error=EIO -p "${PID_OF[bans]}" 2>"$SCRATCH/attached" &
wait_for 100 grep -q attached "$SCRATCH/attached" || exit 1
check "the ban is not acknowledged" fails "only until the daemon stops" kit bans swarm ban "${PEER_OF[two]}"
killed bans

# Pins and the files tree are in repo.redb and its journal. Wherever and however their writes begin to fail, acknowledged
# changes exist after a restart, and unacknowledged ones completely or not at all.
stage=0 ran=0
for fault in fdatasync:error=EIO:when=3+ pwrite64:error=ENOSPC:when=4+ pwrite64:error=ENOSPC:when=9+ pwrite64:error=EROFS:when=14+; do
  stage=$((stage + 1))
  name=state-$stage
  echo "== pins and files cannot be kept ($fault)"
  start_daemon "$name" || exit 1
  CID=$(kit "$name" add "$SCRATCH/small" --pin=false --format json | jq -r .cid)
  stop_daemon "$name"
  : >"$SCRATCH/$name.log"
  start_faulty "$name" "$fault" "${REPO_OF[$name]}/repo.redb,${REPO_OF[$name]}/repo.journal" || { echo "it does not start at this stage"; continue; }
  ran=$((ran + 1))
  MADE=0
  for ((n = 0; n < TRIES; n++)); do kit "$name" files mkdir "/d$n" 2>"$SCRATCH/said" || break; MADE=$((MADE + 1)); done
  echo "   $MADE folders acknowledged, then: $(cat "$SCRATCH/said")"
  check "in the end none is acknowledged" test $MADE -lt $TRIES
  check "no pin is acknowledged either" fails "error: " kit "$name" pin "$CID"
  check "reading continues" same "$name" "$CID" "$SCRATCH/small"
  killed "$name"
  check "it starts again" again "$name"
  FOUND=$(kit "$name" files ls / | wc -l)
  check "folders that were acknowledged are there, and at most the one under way" test "$FOUND" -ge $MADE -a "$FOUND" -le $((MADE + 1))
  check "pinning works again" kit "$name" pin "$CID"
  stop_daemon "$name"
done
check "a daemon ran at every stage" test $ran = $stage

# A pin whose sync failed does not count as existing when the request is repeated.
echo "== a pin cannot be kept, and is asked for again"
start_daemon asked || exit 1
CID=$(kit asked add "$SCRATCH/small" --pin=false --format json | jq -r .cid)
stop_daemon asked
: >"$SCRATCH/asked.log"
start_faulty asked fdatasync:error=EIO:when=3+ "${REPO_OF[asked]}/repo.redb,${REPO_OF[asked]}/repo.journal" || exit 1
for ((n = 0; n < TRIES; n++)); do kit asked pin add "$CID" --name "name $n" >/dev/null 2>"$SCRATCH/said" || break; done
echo "   $n names acknowledged, then: $(cat "$SCRATCH/said")"
check "in the end none is acknowledged" test $n -lt $TRIES
check "nor is the same when it is asked for again" fails "error: " kit asked pin add "$CID" --name "name $n"
killed asked
check "it starts again" again asked
NAMED=$(kit asked pin ls --names --format json | jq -r '.pins[0].name // "none"')
named() { [ "$NAMED" = "name $n" ] || [ "$NAMED" = "$([ $n = 0 ] && echo none || echo "name $((n - 1))")" ]; }
check "what was acknowledged is there, or what was under way" named
stop_daemon asked

echo "== the disk cannot read some of what it holds"
REPO_OF[worn]=$SCRATCH/worn
start_daemon worn || exit 1
declare -A HELD
for ((n = 0; n < 12; n++)); do
  make_file "$SCRATCH/worn-$n" 1000000 $((900 + n))
  cid=$(add worn "$SCRATCH/worn-$n")
  if [ $((n % 3)) = 0 ]; then HELD[$cid]=$SCRATCH/worn-$n; else kit worn unpin "$cid" >/dev/null; fi
done
held() { local cid; for cid in "${!HELD[@]}"; do same worn "$cid" "${HELD[$cid]}" || return 1; done; }
killed worn
: >"$SCRATCH/worn.log"
# The first two reads are those of the newest segment's head and of the bytes that its checkpoint does not cover.
check "it starts although the end of the newest segment cannot be read" start_faulty worn pread64:error=EIO:when=1..2 "${REPO_OF[worn]}/blocks/00000001.seg"
# Most of that segment is garbage; collections retain it. A pin may need an unreadable block, which fails the collection.
kit worn repo gc --quiet >/dev/null 2>&1
killed worn
check "it starts when all can be read again" again worn
check "and all is there" held
stop_daemon worn
: >"$SCRATCH/worn.log"
start_faulty worn pread64:error=EIO:when=40+9 "${REPO_OF[worn]}/blocks/00000001.seg" || exit 1
check "garbage is collected although some cannot be read" kit worn repo gc --quiet
echo "   $(grep -c EIO "$SCRATCH/strace") reads failed"
check "some could not" grep -q EIO "$SCRATCH/strace"
killed worn
check "it starts when all can be read again" again worn
check "and all that is kept is there" held
check "collecting again gives the rest back" kit worn repo gc --quiet
check "which harms nothing" held
stop_daemon worn

echo "== no space for a master's log"
REPO_OF[cramped]=$DISK/cramped
start_daemon cramped --dht-namespace full || exit 1
head -c 300m /dev/zero >"$DISK/ballast" 2>/dev/null
check "no cluster is founded, and why is said" fails "No space left" kit cramped cluster init
rm "$DISK/ballast"
stop_daemon cramped

echo "== no space for a master's snapshots"
REPO_OF[tight]=$DISK/tight
start_daemon tight --dht-namespace full || exit 1
kit tight cluster init >/dev/null
check "a task is accepted" kit tight task submit noop --direct
stop_daemon tight
# A damaged snapshot is replaced as soon as there is space.
SNAPSHOT=$DISK/tight/raft/snapshots/current.snapshot
echo damaged >"$SNAPSHOT"
head -c $(($(df --output=avail -B1 "$DISK" | tail -1) - 4000000)) /dev/zero >"$DISK/ballast"
check "the master starts" again tight --dht-namespace full
said() { grep -q "$1" "$SCRATCH/tight.log.err"; }
check "it says that no snapshot can be written, and where" wait_for 50 said "failed to write a snapshot of the cluster's state.*$DISK/tight/raft/snapshots"
leads() { kit tight task submit noop --direct --timeout 5s; }
check "it serves on" wait_for 50 leads
check "nothing partial is left" test "$(ls "$DISK/tight/raft/snapshots")" = current.snapshot
rm "$DISK/ballast"
sound() { [ "$(head -c 7 "$SNAPSHOT")" = IPKSNAP ]; }
check "with space it makes one by itself" wait_for 700 sound
check "and continues" kit tight task submit noop --direct
stop_daemon tight

# A master whose log cannot be written must neither acknowledge nor vote.
for fault in fdatasync:error=EIO pwrite64:error=ENOSPC; do
  master=master-${fault%%:*}
  echo "== a master's log cannot be written ($fault)"
  start_daemon "$master" --dht-namespace full || exit 1
  kit "$master" cluster init >/dev/null
  FIRST=$(kit "$master" task submit noop --direct --format json | jq -r .id)
  stop_daemon "$master"
  : >"$SCRATCH/$master.log"
  start_faulty "$master" "$fault:when=12+" "${REPO_OF[$master]}/raft/cluster/0000000001.wal" --dht-namespace full || exit 1
  DONE=("$FIRST")
  for ((i = 0; i < TRIES; i++)); do
    id=$(kit "$master" task submit noop --direct --timeout 10s --format json 2>"$SCRATCH/said" | jq -r .id)
    [ -n "$id" ] || break
    DONE+=("$id")
  done
  echo "   ${#DONE[@]} tasks acknowledged, then: $(cat "$SCRATCH/said")"
  check "in the end none is acknowledged" test $i -lt $TRIES
  check "later ones are refused with what to do" fails "then restart" kit "$master" task submit noop --direct --timeout 10s
  no_leader() { [ "$(kit "$master" cluster status --format json | jq -r .leader)" = null ]; }
  check "it calls itself leader no more" no_leader
  names_cause() { kit "$master" "$@" >"$SCRATCH/said" 2>&1; grep -q "then restart" "$SCRATCH/said"; }
  check "its status names the cause" names_cause cluster status
  check "and so does the doctor" names_cause doctor
  SIZE=$(sha256sum <"${REPO_OF[$master]}/raft/cluster/0000000001.wal")
  check "the log says why, once" test "$(grep -c 'failed to write the Raft log; it accepts no more writes' "$SCRATCH/$master.log.err")" = 1
  check "reading and adding continue" kit "$master" add "$SCRATCH/small"
  check "nothing is written to the log any more" test "$SIZE" = "$(sha256sum <"${REPO_OF[$master]}/raft/cluster/0000000001.wal")"
  killed "$master"
  check "it starts again" again "$master" --dht-namespace full
  all_known() { local task; for task in "${DONE[@]}"; do kit "$master" task status "$task" || return 1; done; }
  check "every acknowledged task is there" wait_for 100 all_known
  check "and it leads again" kit "$master" task submit noop --direct
  stop_daemon "$master"
done
verdict full-disk
