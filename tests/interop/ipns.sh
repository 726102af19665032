#!/bin/bash
# Names with Kubo, where IPFS_BIN names an `ipfs` binary: each resolves the other's names, imports its keys and checks its signatures.
# shellcheck source=/dev/null disable=SC2317 # `check` calls the functions.
. "$(dirname "$0")/../rigs/lib.sh"
if [ ! -x "${IPFS_BIN:-}" ]; then
  echo "LOUD  Kubo is left out: IPFS_BIN names no ipfs binary"; exit 77
fi
cd "$SCRATCH" || exit 1
export IPFS_PATH=$SCRATCH/kubo IPFS_TELEMETRY=off
kubo() { "$IPFS_BIN" --timeout 30s "$@"; }
# Kubo's command line on our API.
remote() { IPFS_PATH=$SCRATCH/none kubo --api "${API_OF[node]}" "$@"; }
prints() { local want=$1 got; shift; got=$("$@"); echo "want '$want', got '$got'"; [ -n "$want" ] && [ "$got" = "$want" ]; }

# The profile `test` listens on loopback, and has no bootstrap peers or routers.
kubo init --profile=test --empty-repo >/dev/null || exit 1
kubo config Routing.Type dhtserver
"$IPFS_BIN" daemon >kubo.log 2>&1 </dev/null &
PIDS+=("$!")
start_daemon node || exit 1
wait_for 300 grep -qs '^Daemon is ready' kubo.log || { cat kubo.log; exit 1; }
kubo swarm connect "${SWARM_OF[node]}" >/dev/null || exit 1
in_table() { kubo stats dht lan | grep -q "${PEER_OF[node]}"; }
check "Kubo takes this node for a DHT server" wait_for 100 in_table
echo ours >ours.txt; echo theirs >theirs.txt
OURS=/ipfs/$(kit node add -q ours.txt)
THEIRS=/ipfs/$(kubo add -Q theirs.txt)

our_name() { # our_name TYPE
  local name
  name=$(kit node key gen "our-$1" --type "$1") && kit node name publish -k "our-$1" "$OURS" \
    && prints ours kubo cat "/ipns/$name" && kit node name publish -k "our-$1" "$THEIRS" \
    && prints "$THEIRS" kubo name resolve --nocache "$name"
}
their_name() { # their_name TYPE PUBLISH_OPTION
  local name
  name=$(kubo key gen "their-$1" --type "$1") && kubo name publish -k "their-$1" "$2" "$THEIRS" \
    && prints theirs kit node cat "/ipns/$name" && kubo name publish -k "their-$1" "$2" "$OURS" \
    && prints "$OURS" kit node name resolve "$name"
}
# Kubo refuses to export while its daemon runs, so keys travel through a second repo.
vault() { IPFS_PATH=$SCRATCH/vault kubo "$@"; }
vault init --profile=test --empty-repo >/dev/null || exit 1
key_travels() { # key_travels TYPE FORMAT
  local key=$1-$2 name
  name=$(vault key gen "$key" --type "$1") && vault key export "$key" -f "$2" -o "$key.theirs" \
    && prints "$name" kit node key import "$key" "$key.theirs" \
    && kit node key export "$key" -f "$2" -o "$key.ours" && cmp "$key.theirs" "$key.ours" \
    && prints "$name" kubo key import "$key" -f "$2" "$key.ours"
}
name_moves() { # Both hold the key.
  local key=ed25519-pem-pkcs8-cleartext name
  name=$(kubo name publish -Q -k "$key" --sequence 8000000000000 "$THEIRS") \
    && kit node name publish -k "$key" "$OURS" --format json | jq_true '.sequence == 8000000000001' \
    && prints "$OURS" kubo name resolve --nocache "$name"
}
signatures() {
  kubo key verify -k "${PEER_OF[node]}" -s "$(kit node key sign ours.txt)" ours.txt | jq_true .SignatureValid \
    && kubo key sign theirs.txt >signed \
    && kit node key verify -k "$(jq -r .Key.Id signed)" -s "$(jq -r .Signature signed)" theirs.txt \
    && ! kit node key verify -k "$(jq -r .Key.Id signed)" -s "$(jq -r .Signature signed)" ours.txt
}
command_line() {
  local name
  name=$(remote key gen first) && remote key rename first second && remote key ls -l | grep "$name *second" \
    && prints "Published to $name: $OURS" remote name publish -k second --ttl 1m "$OURS" \
    && prints "$OURS" remote name resolve "$name" && remote name get "$name" >record \
    && prints "$(kubo name inspect --verify "$name" record)" remote name inspect --verify "$name" record \
    && remote name put "$name" record && remote routing put --allow-offline "/ipns/$name" record \
    && remote key verify -k second -s "$(remote key sign -k second record | jq -r .Signature)" record | jq_true .SignatureValid \
    && prints second remote key rm second && remote key import third rsa-libp2p-protobuf-cleartext.theirs
}

for type in ed25519 secp256k1 rsa; do check "Kubo resolves our $type name, and its update" our_name "$type"; done
check "we resolve Kubo's ed25519 name, and its update" their_name ed25519 --v1compat=false
check "we resolve Kubo's rsa name, and its update" their_name rsa --v1compat=true
for type in ed25519 rsa; do
  for format in libp2p-protobuf-cleartext pem-pkcs8-cleartext; do
    check "$type as $format, there and back" key_travels "$type" "$format"
  done
done
check "a name continues here after Kubo's sequence number" name_moves
check "each verifies the other's signatures" signatures
check "Kubo's key and name commands work on our API" command_line
verdict "IPNS with Kubo"
