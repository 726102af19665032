#!/bin/bash
# Measures fetches from peer to peer over loopback: between two of this program, two of Kubo, and one of each in both directions.
#   peers.sh [ROUNDS]    default 3; BYTES (1 GiB), FOLDERS (10), FILES (1000 in each, of 1 KiB); TRANSPORT (tcp) or quic
# IPFS_BIN names the Kubo binary; without it only the first pair is measured. Every fetch has a fresh receiver and connects before the clock starts.
# RTT=50 puts that many milliseconds of round trip between the peers, in a network namespace of its own; needs root and nft.
# With it, LOSS=5 drops that many of 1,000 packets.
[ -n "${RTT:-}" ] && [ -z "${IN_NAMESPACE:-}" ] && IN_NAMESPACE=1 exec unshare --net "$0" "$@"
. "$(dirname "$0")/kubo.sh"
if [ "${TRANSPORT:-tcp}" = quic ]; then PORT=udp/0/quic-v1; else PORT=tcp/0; fi
LISTEN=/ip4/127.0.0.1/$PORT
ROWS=('get 1 file' 'pin 1 file' 'get many files')
if [ -n "${RTT:-}" ]; then
  LISTEN=/ip4/10.9.0.1/$PORT BYTES=${BYTES:-104857600} ROWS=('pin 1 file' 'pin many files' 'get 1 file' 'get many files')
  slow_link
fi
ROUNDS=${1:-3}
BYTES=${BYTES:-1073741824}
FOLDERS=${FOLDERS:-10}
FILES=${FILES:-1000}
PAIRS=("kit kit")
have_kubo && PAIRS+=("kubo kubo" "kubo kit" "kit kubo")

# fetch ROW ACTION CID SOURCE: by each pair; what was written is compared with the source.
fetch() {
  local pair source taker
  for pair in "${PAIRS[@]}"; do
    read -r source taker <<<"$pair"
    # Over a slow link our `get` is compared with Kubo's `pin add`, which is faster than its `get`.
    [ -n "${RTT:-}" ] && [ "$2 $taker" = "get kubo" ] && TIMES[$1/$source-kubo]=${TIMES[${1/get/pin}/$source-kubo]} && continue
    start "$taker" taker
    on "$taker" taker connect "${SWARM_OF[$source]/10.9.0.1/10.9.0.2}" >/dev/null || exit 1
    timed "$1" "$source-$taker" on "$taker" taker "$2" "$3" || exit 1
    [ "$2" = pin ] || diff -rq "$SCRATCH/fetched" "$4" || exit 1
    stop taker
    rm -rf "$SCRATCH/fetched"
  done
}

for ((round = 1; round <= ROUNDS; round++)); do
  make_file "$SCRATCH/big" "$BYTES" "$round"
  make_tree "$SCRATCH/tree" "$round"
  start kit kit
  big=$(kit kit add --format json "$SCRATCH/big" | jq -r .cid)
  tree=$(kit kit add -r --format json "$SCRATCH/tree" | jq -r .cid)
  if have_kubo; then
    start kubo kubo
    [ "$(kubo add -Q --progress=false "$SCRATCH/big") $(kubo add -r -Q --progress=false "$SCRATCH/tree")" = "$big $tree" ] || { echo "the CIDs differ"; exit 1; }
  fi
  for row in "${ROWS[@]}"; do
    if [[ $row == *many* ]]; then fetch "$row" "${row%% *}" "$tree" "$SCRATCH/tree"; else fetch "$row" "${row%% *}" "$big" "$SCRATCH/big"; fi
  done
  stop kit
  have_kubo && stop kubo
  rm -rf "$SCRATCH/big" "$SCRATCH/tree"
done

echo "<!-- $(machine); $(have_kubo && "$IPFS_BIN" version); $ROUNDS rounds; ${TRANSPORT:-tcp} -->"
echo "| ms, median (range) of $ROUNDS | ipfs-kit to ipfs-kit | Kubo to Kubo | Kubo to ipfs-kit | ipfs-kit to Kubo | times Kubo: ipfs-kit to ipfs-kit | Kubo to ipfs-kit | ipfs-kit to Kubo |"
echo "|---|---|---|---|---|---|---|---|"
for row in "${ROWS[@]}"; do
  kubo=$(shown "$row/kubo-kubo")
  printf '| %s ' "$row" "$(shown "$row/kit-kit")" "$kubo" "$(shown "$row/kubo-kit")" "$(shown "$row/kit-kubo")"
  for pair in kit-kit kubo-kit kit-kubo; do printf '| %s ' "$(times "$(shown "$row/$pair")" "$kubo")"; done
  echo '|'
done
echo
echo "One file: $((BYTES / 1048576)) MiB. Many files: $((FOLDERS * FILES)) of 1 KiB in $FOLDERS folders."
