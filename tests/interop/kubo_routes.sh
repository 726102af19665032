#!/bin/bash
# Kubo's command line (IPFS_BIN) on our API: settings, statistics, multibase and dag-jose; and an answer for each of its routes.
# shellcheck source=/dev/null disable=SC2317 # `check` calls the functions.
. "$(dirname "$0")/../rigs/lib.sh"
if [ ! -x "${IPFS_BIN:-}" ]; then
  echo "LOUD  Kubo is left out: IPFS_BIN names no ipfs binary"; exit 77
fi
cd "$SCRATCH" || exit 1
touch settings.yaml
export IPFS_TELEMETRY=off IPFS_KIT_CONFIG=$SCRATCH/settings.yaml
kubo() { IPFS_PATH=$SCRATCH/kubo "$IPFS_BIN" "$@"; }
remote() { IPFS_PATH=$SCRATCH/none "$IPFS_BIN" --api "${API_OF[node]}" "$@"; }
same() { remote "$@" >ours && kubo "$@" >theirs && diff ours theirs; }
# Kubo's command line runs some commands itself, whatever --api says.
route() { curl -sS --max-time 30 -X POST "$(http_of node)/api/v0/$1" "${@:2}"; }
kubo init --profile=test --empty-repo >/dev/null || exit 1
start_daemon node && start_daemon other && kit node connect "${SWARM_OF[other]}" >/dev/null || exit 1

every_route() {
  local path unserved
  route commands | jq -r 'def below: .Subcommands[] | .Name + ("", "/" + below); below' >served && grep -x pin/add served || return 1
  unserved=$(kubo commands | sed -n 's/^ipfs //p' | tr ' ' / | grep -vxFf served) || return 1
  for path in $unserved; do
    route "$path" | jq_true '.Message | contains("; ") and (contains("lists the routes") | not)' >/dev/null || { echo "$path"; return 1; }
  done
}
settings() {
  same config Addresses.API /ip4/127.0.0.1/tcp/5002 && same config Addresses.API \
    && same config --json Swarm.ConnMgr.HighWater 400 && same config Swarm.ConnMgr.HighWater \
    && same config --json Datastore.StorageMax '"50GB"' && same config Datastore.StorageMax \
    && remote config show | jq_true '.Swarm.ConnMgr.HighWater == 400' && [ "$(kit node config get storage.max)" = 50GB ]
}
in_table() { remote stats dht | grep "${PEER_OF[other]}"; }
statistics() { wait_for 50 in_table && remote stats bw | grep 'TotalIn: [1-9]' && remote stats bitswap && remote stats provide; }
multibase() {
  local base bases
  make_file data 100 1
  bases=$(route multibase/list | jq -r '.[].Name') && grep -x base32 <<<"$bases" || return 1
  for base in $bases; do
    kubo multibase encode -b "$base" data >text && route "multibase/encode?b=$base" -F file=@data | cmp - text \
      && route multibase/decode -F file=@text | cmp - data || return 1
  done
}
jose() { # jose JSON
  local cid
  echo "$1" >value && same dag put --store-codec dag-jose value && cid=$(cat ours) \
    && same dag get "$cid" && same dag get --output-codec dag-cbor "$cid"
}

check "every route of Kubo is served, or names its replacement" every_route
check "config and config show" settings
check "stats" statistics
check "every multibase" multibase
check "a JWS" jose '{"payload":"AVUAAA","signatures":[{"header":{"kid":"a"},"protected":"e30","signature":"AQI"}]}'
check "a flattened JWS" jose '{"payload":"AVUAAA","protected":"e30","signature":"AQI"}'
check "a JWE" jose '{"ciphertext":"AQI","iv":"AwQ","protected":"e30","tag":"BQY","recipients":[{"encrypted_key":"Bwg"}]}'
verdict "Kubo's other routes"
