#!/bin/bash
# Measures content commands through the daemon, alternating with Kubo: the same data, fresh repos every round, removed only at the end.
#   content.sh [PART…]     big small pins; default all. ROUNDS (5), BYTES (1 GiB), FOLDERS (100), FILES (1000 in each),
#   PINS (10000, timed one by one), LISTED (100000, files in one folder, all pinned in the end)
# IPFS_BIN names the Kubo binary; without it only our column is measured. Needs disk space: 4 × BYTES a round for `big`.
. "$(dirname "$0")/kubo.sh"
ROUNDS=${ROUNDS:-5}
BYTES=${BYTES:-1073741824}
FOLDERS=${FOLDERS:-100}
FILES=${FILES:-1000}
PINS=${PINS:-10000}
LISTED=${LISTED:-100000}
PARTS=("$@")
[ ${#PARTS[@]} = 0 ] && PARTS=(big small pins)
MEMORY=$(mktemp -d /dev/shm/ipfs-kit-bench.XXXXXX)
trap 'rm -rf "$MEMORY"; tidy' EXIT
COUNT=$((FOLDERS * FILES))
[ -x "$TOOLS" ] || { echo "no tools at $TOOLS: build them with cargo build --release --example tools"; exit 1; }

host_of() { sed 's#^http://##' <<<"$(http_of "$1")"; }

big() {
  make_file "$SCRATCH/big-$1" "$BYTES" "$1"
  local cid
  mkdir -p "$SCRATCH/limit-$1"
  noted 'add 1 file' limit "$("$TOOLS" limit import "$SCRATCH/big-$1" "$SCRATCH/limit-$1")"
  start_daemon "big$1" || exit 1
  timed 'add 1 file' kit kit "big$1" add --format json "$SCRATCH/big-$1"; cid=$(jq -r .cid "$SCRATCH/timed.out")
  OUT=/dev/null timed 'cat 1 file' kit kit "big$1" cat "$cid"
  stop_daemon "big$1"
  if have_kubo; then
    for way in sync default; do
      kubo_start "kubo-big-$way-$1" $way || exit 1
      timed 'add 1 file' "kubo-$way" kubo add -Q --progress=false "$SCRATCH/big-$1"
      [ "$(cat "$SCRATCH/timed.out")" = "$cid" ] || { echo "the CIDs differ: $cid and $(cat "$SCRATCH/timed.out")" >&2; exit 1; }
      [ $way = default ] && OUT=/dev/null timed 'cat 1 file' kubo-default kubo cat --progress=false "$cid"
      kubo_stop
    done
  fi
}

small() {
  local tree=$SCRATCH/tree-$1 cid n=$1
  make_tree "$tree" "$n"
  mkdir "$SCRATCH/loop-$n" "$MEMORY/loop-$n"
  noted 'get onto the disk' limit "$("$TOOLS" limit files "$SCRATCH/loop-$n" "$FOLDERS" "$FILES" 1024)"
  noted 'get into tmpfs' limit "$("$TOOLS" limit files "$MEMORY/loop-$n" "$FOLDERS" "$FILES" 1024)"
  rm -rf "${MEMORY:?}/loop-$n"
  start_daemon "small$n" || exit 1
  timed 'add many files' kit kit "small$n" add -r --format json "$tree"; cid=$(jq -r .cid "$SCRATCH/timed.out")
  timed 'get into tmpfs' kit kit "small$n" get "$cid" -o "$MEMORY/kit"; rm -rf "$MEMORY/kit"
  timed 'get onto the disk' kit kit "small$n" get "$cid" -o "$SCRATCH/kit-out-$n"
  timed 'dag export' kit kit "small$n" dag export "$cid"; cp "$SCRATCH/timed.out" "$SCRATCH/car-$n"
  timed 'repo verify' kit kit "small$n" repo verify
  kit "small$n" unpin "$cid" >/dev/null || exit 1
  timed 'repo gc' kit kit "small$n" repo gc --quiet
  stop_daemon "small$n"
  start_daemon "import$n" || exit 1
  timed 'dag import' kit kit "import$n" dag import "$SCRATCH/car-$n"
  stop_daemon "import$n"
  if have_kubo; then
    kubo_start "kubo-small-$n" || exit 1
    timed 'add many files' kubo-default kubo add -r -Q --progress=false "$tree"
    timed 'get into tmpfs' kubo-default kubo get --progress=false -o "$MEMORY/kubo" "$cid"; rm -rf "$MEMORY/kubo"
    timed 'get onto the disk' kubo-default kubo get --progress=false -o "$SCRATCH/kubo-out-$n" "$cid"
    timed 'dag export' kubo-default kubo dag export --progress=false "$cid"
    cmp -s "$SCRATCH/timed.out" "$SCRATCH/car-$n" || echo "LOUD  the two CARs of round $n differ" >&2
    timed 'repo verify' kubo-default kubo repo verify
    kubo pin rm "$cid" >/dev/null || exit 1
    timed 'repo gc' kubo-default kubo repo gc --quiet
    kubo_stop
    kubo_start "kubo-import-$n" || exit 1
    timed 'dag import' kubo-default kubo dag import "$SCRATCH/car-$n"
    kubo_stop
  fi
}

# ls_cids HOST:PORT CID: the CIDs in a folder, by the RPC API of either program.
ls_cids() { curl -sf -X POST "http://$1/api/v0/ls?arg=$2&resolve-type=false&size=false" | jq -r '.Objects[0].Links[].Hash'; }

pins() {
  local tree=$SCRATCH/pins-$1 cid folder n=$1 FOLDERS=1 FILES=$LISTED
  make_tree "$tree" $((n + 50))
  start_daemon "pins$n" || exit 1
  cid=$(kit "pins$n" add -r --pin=false --format json "$tree" | jq -r .cid)
  folder=$cid/d0
  ls_cids "$(host_of "pins$n")" "$folder" >"$SCRATCH/cids"
  noted 'pin one after another' kit "$("$TOOLS" pin_many "$(host_of "pins$n")" < <(head -n "$PINS" "$SCRATCH/cids"))"
  "$TOOLS" pin_many "$(host_of "pins$n")" < <(tail -n "+$((PINS + 1))" "$SCRATCH/cids") >/dev/null || exit 1
  timed 'pin ls' kit kit "pins$n" pin ls --type recursive
  timed 'ls of one folder' kit kit "pins$n" ls "$folder"
  stop_daemon "pins$n"
  if have_kubo; then
    kubo_start "kubo-pins-$n" || exit 1
    cid=$(kubo add -r -Q --progress=false --pin=false "$tree")
    ls_cids "$KUBO_API" "$cid/d0" >"$SCRATCH/cids-kubo"
    noted 'pin one after another' kubo-default "$("$TOOLS" pin_many "$KUBO_API" < <(head -n "$PINS" "$SCRATCH/cids-kubo"))"
    "$TOOLS" pin_many "$KUBO_API" < <(tail -n "+$((PINS + 1))" "$SCRATCH/cids-kubo") >/dev/null || exit 1
    timed 'pin ls' kubo-default kubo pin ls --type recursive
    timed 'ls of one folder' kubo-default kubo ls "$cid/d0"
    kubo_stop
  fi
}

for ((round = 1; round <= ROUNDS; round++)); do
  for part in "${PARTS[@]}"; do $part $round; done
done

echo "<!-- $(machine); $(have_kubo && "$IPFS_BIN" version; have_kubo && echo flatfs + leveldb); $ROUNDS rounds -->"
echo "| ms, median (range) of $ROUNDS | ipfs-kit, synced | Kubo, default | Kubo, sync: true | the bare limit | times Kubo's default | times Kubo's sync | of the limit |"
echo "|---|---|---|---|---|---|---|---|"
for row in 'add 1 file' 'cat 1 file' 'add many files' 'get into tmpfs' 'get onto the disk' 'dag export' 'dag import' 'repo verify' 'repo gc' 'pin one after another' 'pin ls' 'ls of one folder'; do
  [ -n "${TIMES[$row/kit]:-}" ] || continue
  ours=$(shown "$row/kit") default=$(shown "$row/kubo-default") synced=$(shown "$row/kubo-sync") limit=$(shown "$row/limit")
  echo "| $row | $ours | $default | $synced | $limit | $(times "$ours" "$default") | $(times "$ours" "$synced") | $(times "$ours" "$limit") |"
done
echo
echo "One file: $((BYTES / 1048576)) MiB. Many files: $COUNT of 1 KiB in $FOLDERS folders. Pins timed: $PINS; listed: $LISTED."
