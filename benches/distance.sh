#!/bin/bash
# Measures jobs and pins of small files in a cluster whose members are all far apart: three masters, two workers and a leecher.
#   distance.sh [ROUNDS]    default 3; RTT (100) milliseconds of round trip; TIMING (lan); SYNC_MS (0) milliseconds more for each sync.
# In a network namespace of its own; needs root and nft.
[ -z "${IN_NAMESPACE:-}" ] && IN_NAMESPACE=1 exec unshare --net "$0" "$@"
. "$(dirname "$0")/kubo.sh"
RTT=${RTT:-100} FILES=300 FOLDERS=1 port=4000
ROWS=('job, inputs on the leecher' 'job, inputs on a worker' 'job --parallel 0' 'pin' 'cluster pin add --wait' 'cluster pin rm' 'cat of 200' 'dag stat of 200')
export IPFS_KIT_WORKERS=2
slow_link
if [ -n "${SYNC_MS:-}" ]; then
  cc -shared -fPIC -DDELAY_MS="$SYNC_MS" -o "$SCRATCH/slow_sync.so" "$ROOT/benches/slow_sync.c" || exit 1
  export LD_PRELOAD=$SCRATCH/slow_sync.so
fi

# member NAME [ROLE]: starts a daemon that the others reach over the slow link only.
member() {
  local join=()
  [ -n "${2:-}" ] && join=(--join "${SWARM_OF[m1]/10.9.0.1/10.9.0.2}" --token "$(kit m1 cluster token create --role "$2" --format json | jq -r .token)")
  port=$((port + 1))
  IPFS_KIT_SWARM_ANNOUNCE=/ip4/10.9.0.2/tcp/$port start_daemon "$1" --swarm "/ip4/10.9.0.1/tcp/$port" "${join[@]}" || exit 1
}
# new_files NAME: adds a folder of new files on that member. Sets FOLDER and CIDS.
new_files() {
  make_tree "$SCRATCH/tree" $((++seed))
  FOLDER=$(kit "$1" add -r --format json "$SCRATCH/tree/d0" | jq -r .cid)
  mapfile -t CIDS < <(kit "$1" ls "$FOLDER" --format json | jq -r '.entries[].cid')
  rm -r "$SCRATCH/tree"
}
row() { timed "${ROWS[$1]}" kit kit "${@:2}" || exit 1; }

member m1 && kit m1 cluster init --timing "${TIMING:-lan}" >/dev/null || exit 1
for name in m2:master m3:master w1:worker w2:worker l1:leecher; do member "${name%:*}" "${name#*:}"; done
for ((round = 0, seed = 0; round < ${1:-3}; round++)); do
  new_files l1 && row 0 l1 job run hash --over "$FOLDER" --chunk 1
  new_files w1 && row 1 l1 job run hash --over "$FOLDER" --chunk 1
  new_files m1 && row 2 w1 job run hash --over "$FOLDER" --chunk 1 --parallel 0
  new_files m1 && row 3 w1 pin "${CIDS[@]}"
  new_files m1 && row 4 w1 cluster pin add --wait "${CIDS[@]}"
  row 5 w1 cluster pin rm "${CIDS[@]}"
  new_files m1 && row 6 l1 cat "${CIDS[@]:0:200}"
  new_files m1 && row 7 l1 dag stat "${CIDS[@]:0:200}"
done

echo "<!-- $(machine); $RTT ms; syncs ${SYNC_MS:-0} ms slower -->"
printf '| %s files of 1 KiB, each a task or a pin | ms, median (range) |\n|---|---|\n' "$FILES"
for name in "${ROWS[@]}"; do echo "| $name | $(shown "$name/kit") |"; done
