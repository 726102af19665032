#!/bin/bash
# Measures `cat` of a small file whose provider is known to one DHT server only, at RTT (50) ms of round trip, beside Kubo (IPFS_BIN).
#   first_byte.sh [ROUNDS]     default 3; runs in a network namespace of its own, and needs root and nft
[ -z "${IN_NAMESPACE:-}" ] && IN_NAMESPACE=1 exec unshare --net "$0" "$@"
. "$(dirname "$0")/kubo.sh"
RTT=${RTT:-50} PORT=4000
export IPFS_KIT_DISCOVERY_MDNS=false
slow_link
api() { curl -sSf -m 60 -X POST "$(http_of "$1")/api/v0/$2" "${@:3}"; }

node() { # SIDE NAME TRANSPORT: starts it, and connects it to the server. No other node can dial the reader.
  PORT=$((PORT + 1))
  local far=/ip4/10.9.0.2/${3/PORT/$PORT} LISTEN=/ip4/10.9.0.1/${3/PORT/$PORT}
  [ "$2" = reader ] && far=$LISTEN
  IPFS_KIT_SWARM_ANNOUNCE=$far KUBO_CONFIG=".Addresses.Announce = [\"$far\"] | .Routing.Type = \"dht\" | .Provide.DHT.SweepEnabled = false" start "$1" "$2"
  API_OF[$2]=$(cat "$SCRATCH/$2/api")
  if [ "$2" = server ]; then SERVER=$far/p2p/$(api server id | jq -r .ID); else api "$2" "swarm/connect?arg=$SERVER" >/dev/null || exit 1; fi
  # Its first lookups end meanwhile.
  sleep 1.5
}

echo "<!-- $(machine) -->"
echo "| ms, median (range) | ipfs-kit | Kubo | times Kubo |"
echo "|---|---|---|---|"
for transport in tcp/PORT udp/PORT/quic-v1; do
  for ((round = 0; round < ${1:-3}; round++)); do
    for side in kit $(have_kubo && echo kubo); do
      for name in server reader provider; do node "$side" $name $transport; done
      cid=$(echo "round $round" | api provider add -F file=@- | jq -r .Hash) && api provider "routing/provide?arg=$cid" >/dev/null || exit 1
      [ "$(api reader swarm/peers | jq '[.Peers[].Peer] | unique | length')" = 1 ] || { echo "the reader has met the provider"; exit 1; }
      seconds=$(api reader "cat?arg=$cid" -o "$SCRATCH/read" -w '%{time_total}') && grep -q "round $round" "$SCRATCH/read" || exit 1
      noted $transport "$side" "$seconds"
      for name in server reader provider; do stop $name; done
    done
  done
  ours=$(shown $transport/kit) theirs=$(shown $transport/kubo)
  echo "| ${transport/\/PORT/} | $ours | $theirs | $(times "$ours" "$theirs") |"
done
