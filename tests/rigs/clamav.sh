#!/bin/bash
# Checks uploads with ClamAV, as docs/guides/remote-api.md does. Needs clamscan, clamd and clamdscan on the PATH.
# The only signature is the rig's own, for a harmless text.
# shellcheck source=tests/rigs/lib.sh disable=SC2317 # `check` calls the functions.
. "$(dirname "$0")/lib.sh"
MARKER='a harmless marker of the ipfs-kit rig'
cd "$SCRATCH" || exit 1

mkdir signatures empty
echo "IpfsKit.Marker:0:*:$(printf %s "$MARKER" | od -An -v -tx1 | tr -d ' \n')" >signatures/rig.ndb
make_folder notes 3
make_folder mixed 3
echo "$MARKER" >marked.txt
{ seq 200000; cat marked.txt; } >mixed/late.txt
{ seq 600000; cat marked.txt; } >large.txt
tar -czf marked.tar.gz marked.txt
{ head -c 1000000 /dev/zero | tr '\0' '\n'; cat marked.txt; } | gzip >inflating.gz
make_file noise.bin 1000 1

cat >clamd.conf <<END
Foreground yes
DatabaseDirectory $SCRATCH/signatures
LocalSocket $SCRATCH/clamd.sock
TemporaryDirectory $SCRATCH
StreamMaxLength 3500K
MaxFileSize 3M
AlertExceedsMax yes
END

# serve NAME SCANNER: starts a daemon that the functions below use.
serve() {
  NODE=$1
  IPFS_KIT_API_SCANNER=$2 IPFS_KIT_API_ALLOWED_TYPES=text/plain,application/gzip start_daemon "$NODE" &&
    TOKEN=$(kit "$NODE" auth create user --scope read,write)
}
user() { IPFS_KIT_API_TOKEN=$TOKEN XDG_CACHE_HOME=$SCRATCH/cache "$BIN" --api-url "${API_OF[$NODE]}" "$@"; }

is_stored() { kit "$NODE" --offline block stat "$1"; }
# refused TEXT FILE COMMAND…: the command fails and says TEXT, and the node does not have the file.
refused() {
  local said cid
  ! said=$(user "${@:3}" 2>&1) && echo "$said" && grep -q "$1" <<<"$said" &&
    cid=$(kit "$NODE" add -qn "$2") && ! is_stored "$cid"
}
push_notes() {
  user dataset push notes notes && is_stored "$(kit "$NODE" add -qn notes/file-0002.txt)" &&
    user cat dataset:notes/file-0002.txt | cmp - notes/file-0002.txt
}
# start_clamd [KIB]: with a limit on the size of its files, its writes fail as on a full disk.
start_clamd() {
  (trap '' XFSZ && ulimit -f "${1:-unlimited}" && exec clamd --config-file clamd.conf >clamd.log 2>&1) &
  CLAMD=$!
  PIDS+=("$CLAMD")
  wait_for 300 clamdscan --config-file clamd.conf --ping 1
}
stop_clamd() { kill "$CLAMD" && wait "$CLAMD"; }

check_scanner() {
  check "  a clean dataset is pushed and read back" push_notes
  check "  the marker is refused" refused 'marked.txt.*IpfsKit.Marker.*FOUND' marked.txt add marked.txt
  check "  also at the end of a file in a dataset" refused 'late.txt.*FOUND' mixed/late.txt dataset push mixed mixed
  check "  and in an archive" refused FOUND marked.tar.gz add marked.tar.gz
  check "  a file over the scanner's limit is refused" refused 'large.txt.*the scanner' large.txt add large.txt
  check "  a type that is not listed is refused" refused application/octet-stream noise.bin add noise.bin
}

check "a node runs clamscan" serve scan "clamscan --database $SCRATCH/signatures --max-filesize=3M --alert-exceeds-max=yes -"
check_scanner

check "clamd starts" start_clamd
check "a node runs clamdscan" serve client "clamdscan --config-file $SCRATCH/clamd.conf -"
check_scanner
check "clamd stops" stop_clamd
check "  then a clean file is refused" refused 'the scanner' clamd.conf add clamd.conf
check "clamd starts without room to unpack an archive" start_clamd 256
check "  the archive is refused" refused 'the scanner.*ERROR' inflating.gz add inflating.gz

check "a node runs clamscan without signatures" serve unarmed "clamscan --database $SCRATCH/empty -"
check "  it refuses a clean file" refused 'the scanner' clamd.conf add clamd.conf
check "a node runs clamscan without the dash" serve dashless "clamscan --database $SCRATCH/signatures"
check "  it refuses the marker" refused 'has not read all' marked.txt add marked.txt
verdict ClamAV
