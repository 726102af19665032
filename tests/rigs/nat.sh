#!/bin/bash
# Two peers behind routers and one public server, in network namespaces: they find each other in the public DHT, meet through the
# server's relay, and connect directly by hole punching. Run as root.
#   tests/rigs/nat.sh                                a selection of routers
#   tests/rigs/nat.sh TYPE TYPE [tcp|quic]           two routers: cone, address, port or symmetric
#   tests/rigs/nat.sh all [ROUNDS]                   every pair of them, over both transports; five seconds each
#   tests/rigs/nat.sh kubo                           Kubo (IPFS_BIN) in the place of the provider, the reader and the server
# cone: lets everybody in at a mapped port. address: those whom the peer has sent something. port: those at the same port.
# symmetric: as port, with another mapped port for each destination, so that two of them cannot be traversed.
. "$(dirname "$0")/lib.sh"
. "$ROOT/tests/interop/kubo_machine.sh"
# The machine that runs Kubo: a, b or server.
KUBO=${KUBO:-}
NET=ipfskit$$
MACHINES="core server router-a router-b a b"
undo() { tidy; for name in $MACHINES; do ip netns del "$NET-$name" 2>/dev/null; done; }
trap 'undo' EXIT
for name in $MACHINES; do ip netns add "$NET-$name" || { echo "network namespaces need root"; exit 1; }; ip -n "$NET-$name" link set lo up; done

# The public network is a bridge; it has no link to the outside. Kubo takes no range that is reserved for tests as public.
ip -n "$NET-core" link add bridge type bridge && ip -n "$NET-core" link set bridge up
public() { # MACHINE ADDRESS
  ip -n "$NET-core" link add "to-$1" type veth peer name public netns "$NET-$1"
  ip -n "$NET-core" link set "to-$1" master bridge up
  ip -n "$NET-$1" addr add "$2/15" dev public
  ip -n "$NET-$1" link set public up
}
home() { # PEER NUMBER
  public "router-$1" "11.18.$2.1"
  ip -n "$NET-router-$1" link add home type veth peer name home netns "$NET-$1"
  ip -n "$NET-router-$1" addr add "10.$2.0.1/24" dev home
  ip -n "$NET-$1" addr add "10.$2.0.2/24" dev home
  ip -n "$NET-router-$1" link set home up
  ip -n "$NET-$1" link set home up
  ip -n "$NET-$1" route add default via "10.$2.0.1"
  ip netns exec "$NET-router-$1" sysctl -qw net.ipv4.ip_forward=1
}
public server 11.18.0.1
home a 1
home b 2

nat() { # PEER NUMBER TYPE
  local in="" out="masquerade"
  case $3 in
  cone) in="iifname public dnat to 10.$2.0.2" ;;
  address) in="iifname public ip saddr @contacted dnat to 10.$2.0.2" ;;
  port) ;;
  symmetric) out="masquerade fully-random" ;;
  *) echo "no such type: $3"; return 1 ;;
  esac
  ip netns exec "$NET-router-$1" nft -f - <<RULES
flush ruleset
table ip home {
  set contacted { type ipv4_addr; flags dynamic; timeout 2m; }
  chain in { type nat hook prerouting priority -100; $in; }
  chain out { type nat hook postrouting priority 100; oifname public $out; }
  chain seen { type filter hook forward priority -10; oifname public update @contacted { ip daddr }; }
  chain pass { type filter hook forward priority 0; policy drop; iifname home accept; ct state established,related accept; ct status dnat accept; }
  chain own { type filter hook input priority 0; policy drop; iifname home accept; ct state established accept; }
}
RULES
}

on() { # MACHINE COMMAND
  local name=$1; shift
  ip netns exec "$NET-$name" env -i HOME="$SCRATCH/$name" PATH="$SCRATCH/bin:/usr/bin:/bin" RUST_LOG="${RUST_LOG:-}" bash -c "cd \"\$HOME\" && $*"
}
mkdir -p "$SCRATCH/bin" && ln -sf "$BIN" "$SCRATCH/bin/ipfs-kit"

punches() { kubo "$1" id | grep /libp2p/dcutr; }
declare -A DAEMON
start() { # MACHINE PROFILE SWARM…
  local name=$1 profile=$2; shift 2
  if [ "$name" = "$KUBO" ]; then
    # Its own verdict on its reachability would take minutes.
    local role='.Internal.Libp2pForceReachability = "public"'
    [ "$name" = server ] || role=".Internal.Libp2pForceReachability = \"private\" | .Bootstrap = [\"$BOOTSTRAP\"] | .Swarm.RelayClient.StaticRelays = .Bootstrap"
    # Kubo may dial before it listens; then it does not learn its public address, and refuses hole punching.
    for _ in 1 2 3 4 5 6; do
      start_kubo "$name" ".Addresses.Swarm = (\"$*\" | split(\" \")) | .Provide.DHT.SweepEnabled = false | $role" || return 1
      wait_for 20 punches "$name" && return 0
      stop "$name"
    done
    echo "Kubo does not offer hole punching"; return 1
  fi
  # The log of an earlier start already has the ready line.
  rm -f "$SCRATCH/$name.log"
  ip netns exec "$NET-$name" env -i HOME="$SCRATCH/$name" PATH="/usr/bin:/bin" RUST_LOG="${RUST_LOG:-}" \
    bash -c "cd \"\$HOME\" && exec $BIN daemon --profile $profile ${*/#/--swarm }" >"$SCRATCH/$name.log" 2>&1 </dev/null &
  DAEMON[$name]=$!
  PIDS+=("$!")
  wait_for 300 grep -q '^Daemon is ready' "$SCRATCH/$name.log" || { tail -n 15 "$SCRATCH/$name.log"; return 1; }
}
stop() {
  [ -n "${DAEMON[$1]:-}" ] || return 0
  kill "${DAEMON[$1]}" && wait_gone "${DAEMON[$1]}" 80 && unset "DAEMON[$1]"
}
fresh() { rm -rf "${SCRATCH:?}/$1"; mkdir -p "$SCRATCH/$1"; on "$1" "ipfs-kit init --quiet" >/dev/null; }

identity() { # MACHINE
  if [ "$1" = "$KUBO" ]; then kubo "$1" id | jq '{id: .ID, addresses: .Addresses}'; else on "$1" "ipfs-kit id --format json"; fi
}
peer_id() { identity "$1" | jq -r .id; }
# Whether the connection of A and B is direct; notes its address.
direct() {
  local here=b there=a
  [ "$KUBO" = b ] && here=a there=b
  on $here "ipfs-kit peers --format json" | jq -re --arg id "$(peer_id $there)" '[.peers[] | select(.id == $id) | .address] | last' >"$SCRATCH/route"
  [ -s "$SCRATCH/route" ] && ! grep -q p2p-circuit "$SCRATCH/route"
}

PORT=4001
try() { # TYPE TYPE TRANSPORT WANTED: one fetch; wanted is direct or relayed
  local listen server=tcp/4001 cid name right
  # Another port each time: the routers remember flows of the last try.
  PORT=$((PORT + 1))
  listen=/ip4/0.0.0.0/tcp/$PORT
  [ "$3" = quic ] && listen=/ip4/0.0.0.0/udp/$PORT/quic-v1 server=udp/4001/quic-v1
  # A relay limits the reservations of an IP address: it starts anew for each try.
  stop a; stop b; stop server; serve || return 1
  nat a 1 "$1" && nat b 2 "$2" || return 1
  BOOTSTRAP=/ip4/11.18.0.1/$server/p2p/$(peer_id server)
  for name in a b; do
    fresh "$name"
    echo "$BOOTSTRAP" >"$SCRATCH/$name/.ipfs_kit/bootstrap"
    start "$name" public "$listen" || return 1
  done
  echo "from behind a router $RANDOM" >"$SCRATCH/a/file"
  if [ "$KUBO" = a ]; then cid=$(kubo a add -Q "$SCRATCH/a/file"); else cid=$(on a "ipfs-kit add --quiet file"); fi || return 1
  # The reservation, or AutoNAT's verdict, takes some seconds.
  wait_for 400 reachable a || { echo "A is not reachable: $(identity a)"; return 1; }
  [ "$KUBO" != a ] || wait_for 100 kubo a routing provide "$cid" || return 1
  # Kubo's Bitswap repeats a search only after a minute.
  [ "$KUBO" != b ] || wait_for 200 kubo_finds "$cid" || { echo "Kubo finds no provider with a relay's address"; return 1; }
  if [ "$KUBO" = b ]; then kubo b cat "$cid" >"$SCRATCH/b/file"; else on b "ipfs-kit get $cid -o file --timeout 40s"; fi || return 1
  cmp "$SCRATCH/a/file" "$SCRATCH/b/file" || return 1
  if [ "$4" = direct ]; then direct; else ! direct && grep -q p2p-circuit "$SCRATCH/route"; fi
  right=$?
  echo "$1 and $2 over $3: $(cat "$SCRATCH/route")"
  [ -s "$SCRATCH/route" ] || tail -n 10 "$SCRATCH/b.log"
  stop a && stop b && return $right
}
kubo_finds() { kubo b routing findprovs -n 1 -v "$1" | grep p2p-circuit; }
reachable() { identity "$1" | jq -e '[.addresses[] | select(test("11.18."))] | length > 0' >/dev/null; }

fresh server
serve() { start server server /ip4/0.0.0.0/tcp/4001 /ip4/0.0.0.0/udp/4001/quic-v1; }
check "the public server starts" serve
if [ "${1:-}" = all ]; then
  for ((round = 0; round < ${2:-1}; round++)); do
    for first in cone address port symmetric; do
      for second in cone address port symmetric; do
        case $first-$second in port-symmetric | symmetric-port | symmetric-symmetric) wanted=relayed ;; *) wanted=direct ;; esac
        for transport in tcp quic; do
          check "$first and $second over $transport: $wanted" try "$first" "$second" "$transport" "$wanted"
        done
      done
    done
  done
elif [ "${1:-}" = kubo ]; then
  for KUBO in a b server; do
    for transport in tcp quic; do check "Kubo as $KUBO, two port-restricted routers over $transport" try port port $transport direct; done
  done
  check "two symmetric routers go through Kubo's relay" try symmetric symmetric tcp relayed
elif [ $# -ge 2 ]; then
  check "$1 and $2 over ${3:-tcp}" try "$1" "$2" "${3:-tcp}" "${4:-direct}"
else
  check "two port-restricted routers over TCP" try port port tcp direct
  check "two port-restricted routers over QUIC" try port port quic direct
  check "a cone and a symmetric router over TCP" try cone symmetric tcp direct
  check "two symmetric routers go through the relay" try symmetric symmetric tcp relayed
fi
verdict "nat"
