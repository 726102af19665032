#!/bin/bash
# The public profile on a simulated public network whose DHT servers are Kubo (IPFS_BIN), the Go peer and Helia. Our daemons have a
# public address, or a router that opens ports by UPnP, by PCP, or not at all. Run as root; wants nftables and miniupnpd.
. "$(dirname "$0")/internet.sh"
. "$ROOT/tests/interop/peers.sh"
prepare kubo go helia
TRANSPORTS=(tcp/4001 udp/4001/quic-v1)
LISTEN=("${TRANSPORTS[@]/#//ip4/0.0.0.0/}")
KAD='"/ipfs/kad/1.0.0"'

server() { # KIND NUMBER
  local address=/ip4/11.18.$2.1/tcp/4001
  public "$1" "$2" && ANNOUNCE=$address start "$1" "$1" server "$address" || return 1
  if [ "$1" = kubo ]; then BOOTSTRAP=$address/p2p/${ID_OF[kubo]}; else rpc "$1" swarm/connect "$BOOTSTRAP"; fi
}
check "Kubo starts" server kubo 1
check "the Go peer joins" server go 2
check "Helia joins" server helia 3
[ "$FAILED" = 0 ] || verdict "public network"

protocols() { rpc kubo id "${ID_OF[$1]}" | jq_true -c '.Protocols | select(length > 0)'; } # as Kubo knows them
serves() { protocols "$1" | grep "$KAD"; }
autonat() { rpc "$1" swarm/addrs/autonat | jq_true ".reachability == \"$2\""; }
public visitor 8
reachable() { # MACHINE NUMBER: also for a peer that it has never dialled
  local transport
  within 60 autonat "$1" Public && within 30 says "$1" "$KAD" && within 30 serves "$1" || return 1
  for transport in "${TRANSPORTS[@]}"; do
    start visitor go local /ip4/11.18.8.1/tcp/0 && within 30 rpc visitor swarm/connect "/ip4/11.18.$2.1/$transport/p2p/${ID_OF[$1]}" || return 1
  done
}
unconfirmed() {
  public open 4 && BOOTSTRAP='' start open kit public "${LISTEN[@]}" && autonat open Unknown && ! says open "$KAD" &&
    rpc open swarm/connect "$BOOTSTRAP"
}
# gateway MACHINE NUMBER UPNP PCP: a daemon behind a router that runs miniupnpd; yes or no.
gateway() {
  home "$1" "$2" port && on "nat-$1" nft -f - <<'RULES' || return 1
table inet filter {
  chain miniupnpd {}
  chain prerouting_miniupnpd { type nat hook prerouting priority -101; }
  chain postrouting_miniupnpd {}
}
RULES
  printf '%s\n' ext_ifname=public listening_ip=home "enable_upnp=$3" "enable_natpmp=$4" >"$SCRATCH/nat-$1/config"
  spawn "nat-$1" "miniupnpd -d -f config -P pid" && within 30 grep -i 'listening' "$LOG" &&
    start "$1" kit public "${LISTEN[@]}"
}
single() { # in a network of two, where its address is tested once
  public lone 10 && BOOTSTRAP='' start lone kit server /ip4/11.18.10.1/tcp/4001 && public single 9 &&
    BOOTSTRAP=/ip4/11.18.10.1/tcp/4001/p2p/${ID_OF[lone]} start single kit public /ip4/0.0.0.0/tcp/4001 && within 30 says single "$KAD"
}
closed() { home closed 7 port && start closed kit public "${LISTEN[@]}"; }
stays_client() { within 60 autonat closed Private && within 60 says closed p2p-circuit && within 30 protocols closed && ! serves closed; }
discreet() { # Kubo would drop them itself.
  rpc closed swarm/connect "/ip4/11.18.4.1/tcp/4001/p2p/${ID_OF[open]}" &&
    rpc open id "${ID_OF[closed]}" | jq_true '.Addresses | any(test("p2p-circuit")) and all(test("^/ip4/11[.]"))'
}
small() {
  public small 11 && start small kit lowpower "${LISTEN[@]}" && within 60 autonat small Public && within 30 protocols small &&
    ! says small "$KAD\|relay/0.2.0/hop\|autonat/2/dial-request"
}
# refusing MACHINE NUMBER: behind a router that refuses connections, so that tests of its address fail and do not time out.
refusing() { home "$1" "$2" port && on "nat-$1" "nft add rule ip home own tcp dport 4001 reject with tcp reset"; }
late() { refusing late 12 && start late kit public "${LISTEN[0]}"; }
has_failed() { rpc "$1" swarm/addrs/autonat | jq_true ".unreachable | index(\"$2\")"; }
forward() { within 60 has_failed late /ip4/11.18.12.1/tcp/4001 && on nat-late "nft add rule ip home in iifname public dnat to 10.12.0.2"; }
# The machine leaves its public address for a home network, as a laptop does.
move() {
  refusing moved 13 && ip -n "$NET-small" link del public &&
    ip -n "$NET-moved" link set home netns "$NET-small" && ip -n "$NET-small" addr add 10.13.0.2/24 dev home &&
    ip -n "$NET-small" link set home up && ip -n "$NET-small" route add default via 10.13.0.1
}
moved() { rpc small swarm/connect "$BOOTSTRAP" && says small p2p-circuit && ! says small '/11[.]18[.]11[.]1/'; }
crowded() { # in a network of its own, where its relay has the oldest connection
  local n
  public relay 14 && BOOTSTRAP='' start relay kit server "${LISTEN[0]}" &&
    home crowded 15 port && on crowded "ipfs-kit --repo repo init --quiet" &&
    echo "/ip4/11.18.14.1/tcp/4001/p2p/${ID_OF[relay]}" >"$SCRATCH/crowded/repo/bootstrap" &&
    run_daemon crowded "env IPFS_KIT_SWARM_CONNECTIONS=4 ipfs-kit --repo repo daemon --profile public --swarm ${LISTEN[0]}" &&
    within 30 says crowded p2p-circuit || return 1
  for n in 16 17 18 19; do
    public "peer$n" $n && BOOTSTRAP='' start "peer$n" kit lowpower "${LISTEN[0]}" &&
      rpc crowded swarm/connect "/ip4/11.18.$n.1/tcp/4001/p2p/${ID_OF[peer$n]}" || return 1
  done
  says crowded p2p-circuit
}
check "a daemon with an untested public address is a DHT client" unconfirmed
check "a daemon starts behind a router with UPnP" gateway upnp 5 yes no
check "a daemon starts behind a router with PCP" gateway pcp 6 no yes
check "a daemon starts behind a router without either" closed
check "another one starts behind such a router" late
check "AutoNAT makes the first a DHT server" reachable open 4
check "UPnP opens the ports of the second: a DHT server" reachable upnp 5
check "PCP opens the ports of the third: a DHT server" reachable pcp 6
check "the fourth stays a DHT client, and uses a relay" stays_client
check "the ports of the fifth are forwarded after its address has failed a test" forward
check "a public peer is told no private address of it" discreet
check "one confirmed address is enough for a DHT server" single
check "the profile lowpower serves no DHT, relay or AutoNAT at a public address" small
check "it moves behind a router" move
check "a daemon at its limit of connections keeps its relay" crowded

shares() { add "$1" 1000000 && within 60 provides "$1" "$2" && fetches "$2"; } # PROVIDER READER
for peer in kubo go helia; do
  check "$peer finds and fetches what the DHT client provides" shares closed $peer
  check "the DHT client finds and fetches what $peer provides" shares $peer closed
done
check "the address of the fifth is tested again" within 150 autonat late Public
check "the one that has moved gives up its address, and uses a relay" within 240 moved
verdict "public network"
