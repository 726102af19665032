#!/bin/bash
# Delegated routing and HTTP retrieval with Kubo (IPFS_BIN), each as the other's router and source of blocks.
# It runs in a network namespace of its own, so that no default of either program reaches a public service.
# shellcheck disable=SC2317 # `check` calls the functions
[ -x "${IPFS_BIN:-}" ] || { echo "LOUD  Kubo is left out: IPFS_BIN names no ipfs binary"; exit 77; }
[ -z "${IN_NAMESPACE:-}" ] && IN_NAMESPACE=1 exec unshare --map-root-user --net bash "$0" "$@"
ip link set lo up || exit 1
# shellcheck source=tests/rigs/lib.sh
. "$(dirname "$0")/../rigs/lib.sh"
export TEST_DHT_STUB=1 IPFS_TELEMETRY=off IPFS_KIT_DISCOVERY_MDNS=false
cd "$SCRATCH" || exit 1
OURS=http://127.0.0.1:8081 THEIRS=http://127.0.0.1:8082

kubo() { IPFS_PATH=$SCRATCH/$1 timeout 30 "$IPFS_BIN" "${@:2}"; }
start_kubo() { # NAME JQ_FILTER
  kubo "$1" init --profile=test --empty-repo >/dev/null || return 1
  jq ".Bootstrap = [] | $2" "$1/config" >config && mv config "$1/config"
  IPFS_PATH=$SCRATCH/$1 "$IPFS_BIN" daemon >"$1.log" 2>&1 &
  PIDS+=("$!")
  wait_for 300 grep -q '^Daemon is ready' "$1.log" || { cat "$1.log"; return 1; }
}
gives() { "${@:2}" >given && cmp given "$1"; } # FILE COMMAND…
says() { [ -n "$1" ] && "${@:2}" 2>&1 | tee /dev/stderr | grep -F -- "$1" >/dev/null; } # TEXT COMMAND…
for seed in 1 2 3; do make_file "file$seed" 3000000 "$seed"; done

# Kubo as the router and the gateway. Its DHT has one other server, which holds the content.
start_kubo server '.Addresses.Gateway = "/ip4/127.0.0.1/tcp/8082" | .Gateway.ExposeRoutingAPI = true | .Routing.Type = "dhtserver"' || exit 1
start_daemon holder --gateway off || exit 1
kubo server swarm connect "${SWARM_OF[holder]}" >/dev/null
ONE=$(kit holder add -Q file1) TWO=$(kubo server add -Q file2)
wait_for 100 kit holder routing provide "$ONE"
IPFS_KIT_RETRIEVAL_ROUTERS=$THEIRS start_daemon client --gateway off --dht-namespace apart || exit 1
check "doctor: Kubo's router answers" says "ok   The router" kit client doctor
check "Kubo's router names a provider" says "${PEER_OF[holder]}" kit client routing findprovs "$ONE"
check "Kubo's router has a peer's address" says "${SWARM_OF[holder]%/p2p/*}" kit client routing findpeer "${PEER_OF[holder]}"
check "content comes from that provider" gives file1 kit client cat --timeout 30s "$ONE"
kubo server name publish --allow-offline "$TWO" >/dev/null
check "a name resolves through Kubo's router" says "$TWO" kit client name resolve "$(kubo server id -f '<id>')"
kit client name publish "$ONE" >/dev/null
check "a name is published through Kubo's router" says "$ONE" kubo server name resolve "${PEER_OF[client]}"
IPFS_KIT_RETRIEVAL_GATEWAYS=http://localhost:8082 start_daemon lone --gateway off || exit 1
check "doctor: Kubo's gateway answers" says "ok   The gateway" kit lone doctor
check "content comes from Kubo's gateway" gives file2 kit lone cat --timeout 30s "$TWO"

# Ours as the router of a Kubo without a DHT, and as its HTTP provider.
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1 \
  -keyout key.pem -out certificate.pem 2>/dev/null
start_daemon router --gateway "${OURS#*//}" --dht-namespace ours || exit 1
IPFS_KIT_GATEWAY_CERTIFICATE=$PWD/certificate.pem IPFS_KIT_GATEWAY_CERTIFICATE_KEY=$PWD/key.pem \
  IPFS_KIT_SWARM_ANNOUNCE=/ip4/127.0.0.1/tcp/8443/tls/http start_daemon web --gateway 127.0.0.1:8443 --dht-namespace ours || exit 1
kit web connect "${SWARM_OF[router]}" >/dev/null
kit router add file1 >/dev/null
THREE=$(kit web add -Q file3)
wait_for 100 kit web routing provide "$THREE"
wait_for 100 kit router routing provide "$ONE"
DELEGATED=".Routing.Type = \"delegated\" | .Provide.Enabled = false | .Routing.DelegatedRouters = [\"$OURS\"]"
start_kubo light "$DELEGATED | .Ipns.DelegatedPublishers = [\"$OURS\"]" || exit 1
check "Kubo finds a provider at our router" says "${PEER_OF[router]}" kubo light routing findprovs "$ONE"
check "Kubo finds a peer at our router" says "${SWARM_OF[web]%/p2p/*}" kubo light routing findpeer "${PEER_OF[web]}"
check "Kubo fetches from that provider" gives file1 kubo light cat "$ONE"
kit web name publish "$THREE" >/dev/null
check "Kubo resolves a name at our router" says "$THREE" kubo light name resolve "${PEER_OF[web]}"
kubo light name publish "$ONE" >/dev/null
check "Kubo publishes a name at our router" says "$ONE" kit web name resolve "$(kubo light id -f '<id>')"
# The filter rules out libp2p, and leaves HTTP.
SSL_CERT_FILE=$PWD/certificate.pem start_kubo http "$DELEGATED | .Swarm.AddrFilters = [\"/ip4/0.0.0.0/ipcidr/0\"]" || exit 1
check "Kubo fetches from our gateway as an HTTP provider" gives file3 kubo http cat "$THREE"
check "it has no peer that could have sent it" gives /dev/null kubo http swarm peers
verdict "routing"
