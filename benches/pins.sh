#!/bin/bash
# Measures pins accepted a second, one in a request, beside IPFS Cluster in Raft mode: three peers with a Kubo each, against three
# masters and three workers. Clients call the leader, and both sides search for the content, which does not exist; so only one side
# runs at a time, on fresh repos. IPFS_CLUSTER_BIN names ipfs-cluster-service and IPFS_BIN Kubo. Needs root for a network namespace,
# which keeps IPFS Cluster's port mapping from the router.
#   pins.sh [SECONDS [ROUNDS]]     default 4 and 3
[ -z "${IN_NAMESPACE:-}" ] && IN_NAMESPACE=1 exec unshare --net "$0" "$@"
ip link set lo up
. "$(dirname "$0")/kubo.sh"
LENGTH=${1:-4} ROUNDS=${2:-3} CLIENTS=(1 64) LISTEN=/ip4/127.0.0.1/tcp/0
have_kubo && [ -x "${IPFS_CLUSTER_BIN:-}" ] || { echo "set IPFS_BIN and IPFS_CLUSTER_BIN"; exit 1; }
export CLUSTER_SECRET=$(od -vN32 -An -tx1 /dev/urandom | tr -d ' \n')

# start_peer N [ARGUMENT…]: a peer of IPFS Cluster with its Kubo; its REST API is at port 910N.
start_peer() {
  local n=$1 dir=$SCRATCH/peer$1; shift
  start kubo "kubo$n"
  "$IPFS_CLUSTER_BIN" -c "$dir" init --consensus raft 2>/dev/null || exit 1
  jq --arg n "$n" --arg kubo "$(cat "$IPFS_PATH/api")" '"/ip4/127.0.0.1/tcp/" as $at
    | .cluster += {listen_multiaddress: ($at + "900" + $n), mdns_interval: "0s"}
    | .api = {restapi: (.api.restapi + {http_listen_multiaddress: ($at + "910" + $n)})}
    | .ipfs_connector.ipfshttp.node_multiaddress = $kubo' "$dir/service.json" >"$dir/new" && mv "$dir/new" "$dir/service.json"
  "$IPFS_CLUSTER_BIN" -c "$dir" -l error daemon "$@" >"$dir.log" 2>&1 & PIDS+=("$!")
  PID_OF[peer$n]=$!
  has_joined() { [ "$(curl -s "127.0.0.1:910$n/id" | jq '.cluster_peers | length')" = "$n" ]; }
  wait_for 600 has_joined || { tail "$dir.log"; exit 1; }
}

# measure SIDE URL WORK: then stops all daemons.
measure() {
  for clients in "${CLIENTS[@]}"; do "$TOOLS" load "$2" "$3" "$clients" "$LENGTH" >>"$SCRATCH/$1.$clients" || exit 1; done
  for name in "${!PID_OF[@]}"; do
    { kill -9 "${PID_OF[$name]}"; wait "${PID_OF[$name]}"; } 2>/dev/null
    rm -rf "${SCRATCH:?}/$name"
  done
  PID_OF=()
}

for ((round = 0; round < ROUNDS; round++)); do
  start_cluster
  for name in w2 w3; do start_daemon $name --dht-namespace bench-$$ --join "${SWARM_OF[m1]}" --token "$(token worker)" || exit 1; done
  measure kit "$(http_of m1)" pins
  start_peer 1
  for n in 2 3; do start_peer $n --bootstrap "/ip4/127.0.0.1/tcp/9001/p2p/$(jq -r .id "$SCRATCH/peer1/identity.json")"; done
  measure other http://127.0.0.1:9101 ipfs-cluster
done

echo "<!-- $(machine); $("$IPFS_CLUSTER_BIN" --version) -->"
echo "| clients | ipfs-kit, a second (p99, ms) | IPFS Cluster | times IPFS Cluster |"
echo "|---|---|---|---|"
for clients in "${CLIENTS[@]}"; do rate_row "$clients" other; done
