# Daemons of four kinds on the machines of tests/rigs/namespaces.sh: kit (ours), kubo (IPFS_BIN), go and helia. All of them are driven
# through Kubo's RPC API, of which the last two serve the few routes that are used here. Sourced, not run.
GOPEER=${CARGO_TARGET_DIR:-$ROOT/target}/gopeer

prepare() { # KIND…
  local kind
  for kind; do
    case $kind in
    kit) ;;
    kubo) [ -x "${IPFS_BIN:-}" ] || { echo "IPFS_BIN names no ipfs binary"; exit 1; } ;;
    go) go build -C "$ROOT/tests/interop/gopeer" -buildvcs=false -o "$GOPEER" . || { echo "the Go peer does not build"; exit 1; } ;;
    helia) [ -d "$ROOT/tests/interop/helia/node_modules" ] || { echo "run npm ci in tests/interop/helia first"; exit 1; } ;;
    *) echo "unknown peer $kind: say kubo, go or helia"; exit 1 ;;
    esac
  done
}

# start MACHINE KIND ROLE LISTEN…: a daemon with a new identity that knows no other host. Sets ID_OF[MACHINE].
# ROLE is local (a server of the LAN DHT), server (of the public DHT, and a relay) or public (a client of the public DHT).
# Ours finds out whether it is reachable; the others take that from the role. These variables are read if they are set:
#   BOOTSTRAP  ours: the address of its bootstrap peer
#   SWARM_KEY  ours and Kubo: the file with the key of a private network
#   SECURITY   the others: noise or tls, to offer that one only
#   MDNS       the others: true, to use it
#   RELAY      the others: the address of a relay at which to make a reservation
#   ANNOUNCE   Helia: its public address, which only AutoNAT v1 would confirm
declare -A ID_OF
start() {
  local name=$1 kind=$2 role=$3 repo=$SCRATCH/$1/repo; shift 3
  local settings="ROLE=$role SECURITY=${SECURITY:-} MDNS=${MDNS:-} RELAY=${RELAY:-} ANNOUNCE=${ANNOUNCE:-}"
  stop "$name" 300 && rm -rf "$repo" || return 1
  case $kind in
  kit) on "$name" "ipfs-kit --repo repo init --quiet" >/dev/null && echo "${BOOTSTRAP:-}" >"$repo/bootstrap" ;;
  kubo) init_kubo "$name" "$role" "$@" ;;
  esac || return 1
  [ -z "${SWARM_KEY:-}" ] || cp "$SWARM_KEY" "$repo/swarm.key"
  case $kind in
  kit) run_daemon "$name" "ipfs-kit --repo repo daemon --profile $role ${*/#/--swarm }" ;;
  kubo) run_daemon "$name" "env IPFS_PATH=repo IPFS_TELEMETRY=off $IPFS_BIN daemon" ;;
  go) run_daemon "$name" "env $settings $GOPEER daemon $*" ;;
  # The machines have a PATH of their own, which may lack Node.
  helia) run_daemon "$name" "env $settings $(node -p process.execPath) $ROOT/tests/interop/helia/daemon.mjs $*" ;;
  esac && ID_OF[$name]=$(rpc "$name" id | jq_true -r .ID)
}

init_kubo() { # MACHINE ROLE LISTEN…
  local config=$SCRATCH/$1/repo/config
  on "$1" "IPFS_PATH=repo $IPFS_BIN init --profile=test --empty-repo" >/dev/null &&
    jq --arg role "$2" --arg listen "${*:3}" --arg security "${SECURITY:-}" --arg mdns "${MDNS:-}" --arg relay "${RELAY:-}" '
      .Addresses.API = "/ip4/127.0.0.1/tcp/5001" | .Addresses.Swarm = ($listen | split(" ")) | .Discovery.MDNS.Enabled = ($mdns == "true")
      | .Routing.Type = "dht" | .Routing.LoopbackAddressesOnLanDHT = false | .Provide.DHT.SweepEnabled = false
      | .Swarm.Transports.Security = ({noise: {TLS: false}, tls: {Noise: false}}[$security] // {})
      | .Swarm.RelayClient.StaticRelays = ($relay | split(" "))
      | .Internal.Libp2pForceReachability = {server: "public", public: "private"}[$role]' "$config" >"$config.new" &&
    mv "$config.new" "$config"
}

rpc() { # MACHINE ROUTE [ARGUMENT [FILE]]
  ip netns exec "$NET-$1" curl -sS --fail-with-body --noproxy '*' --max-time 60 -X POST ${4:+-F "file=@$4"} \
    "http://127.0.0.1:5001/api/v0/$2${3:+?arg=$3}"
}
says() { rpc "$1" id | grep "$2"; } # MACHINE PATTERN: of its addresses or protocols
# add MACHINE BYTES: a new file, which the next three functions are about. Sets CID.
add() { head -c "$2" /dev/urandom >"$SCRATCH/file" && CID=$(rpc "$1" add '' "$SCRATCH/file" | jq_true -r .Hash); }
fetches() { rpc "$1" cat "$CID" | cmp - "$SCRATCH/file"; } # READER
finds() { rpc "$1" routing/findprovs "$CID" | jq -c 'select(.Type == 4).Responses[]' | grep "${ID_OF[$2]}"; } # READER PROVIDER
provides() { rpc "$1" routing/provide "$CID"; finds "$2" "$1"; } # PROVIDER READER
value() { rpc "$1" routing/get "$2" | jq -r 'select(.Type == 5).Extra' | base64 -d; } # MACHINE KEY
has_value() { value "$1" "$2" | cmp - "$3"; } # MACHINE KEY FILE
