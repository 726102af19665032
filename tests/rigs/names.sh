#!/bin/bash
# DNS names in addresses, on a simulated public network with a name server of its own. Run as root; wants nftables, dnsmasq and Python.
. "$(dirname "$0")/internet.sh"
. "$ROOT/tests/interop/peers.sh"
HOST=/ip4/11.18.1.1
public target 1 && public reader 2 && public names 3 || exit 1
echo "nameserver 11.18.3.1" >"$SCRATCH/reader/resolv.conf"
start target kit server $HOST/tcp/4001 $HOST/udp/4001/quic-v1 $HOST/tcp/4002/ws || exit 1
PEER=/p2p/${ID_OF[target]}
# As a firewall does: no answer at all.
on target nft -f - <<<'table ip closed { chain in { type filter hook input priority 0; tcp dport 9 drop; }; }' || exit 1

record() { local name=$1 address; shift; for address; do echo "txt-record=_dnsaddr.$name.example.org,dnsaddr=$address"; done; }
{
  printf '%s\n' no-resolv no-hosts local=/org/ host-record=host.example.org,11.18.1.1 pid-file=
  # Two levels, as bootstrap.libp2p.io has them.
  record all "/dnsaddr/tcp.example.org$PEER" /dnsaddr/other.example.org/p2p/QmNnooDu7bfjPFoTZYxMNLWUQJyrVwtbZg5gBMjTezGAJN
  record tcp "/dns/host.example.org/tcp/4001$PEER"
  record quic "$HOST/udp/4001/quic-v1$PEER"
  record ws "/dns4/host.example.org/tcp/4002/ws$PEER"
  record firewalled "$HOST/tcp/9$PEER" "$HOST/tcp/4001$PEER" "/dns4/host.example.org/tcp/9$PEER"
  record large "$HOST/tcp/"400{1,3,4,5,6,7}"$PEER"
  record loop "/dnsaddr/loop.example.org$PEER"
} >"$SCRATCH/names/config"
spawn names "dnsmasq --no-daemon --conf-file=config" && within 10 grep started "$LOG" || exit 1

restart() { start reader kit public /ip4/11.18.2.1/tcp/4001; }
connected() { rpc reader swarm/peers | grep "${ID_OF[target]}"; }
reaches() { restart && rpc reader swarm/connect "$1$PEER" && connected; }
fails() { ! rpc reader swarm/connect "$1$PEER" >"$SCRATCH/said" && cat "$SCRATCH/said" && grep "$2" "$SCRATCH/said"; } # ADDRESS WORDS
unreachable() { restart && fails "$@"; }
filtered() { restart && rpc reader swarm/filters/add $HOST/ipcidr/32 && fails "$1" 'address filter'; }
# As DHCP does after the daemon's start, or in another network.
learns_name_server() { # FORMER CONTENT
  echo "$1" >"$SCRATCH/reader/resolv.conf" && restart && echo "nameserver 11.18.3.1" >"$SCRATCH/reader/resolv.conf" &&
    rpc reader swarm/connect "/dns4/host.example.org/tcp/4001$PEER" && connected
}
misplaced_answer() {
  public odd 4 && spawn odd "python3 $ROOT/tests/rigs/odd_name_server.py" && within 10 grep started "$LOG" &&
    echo "nameserver 11.18.4.1" >"$SCRATCH/reader/resolv.conf" && unreachable /dns4/host.example.org/tcp/4001 'name server'
}
large_answer() {
  on names nft -f - <<<'table ip closed { chain in { type filter hook input priority 0; tcp dport 53 drop; }; }' &&
    reaches /dnsaddr/large.example.org
}
bootstraps() { BOOTSTRAP=$1$PEER restart && within 30 connected; }
check "dns over TCP" reaches /dns/host.example.org/tcp/4001
check "dns4 over QUIC" reaches /dns4/host.example.org/udp/4001/quic-v1
check "dns4 over WebSocket" reaches /dns4/host.example.org/tcp/4002/ws
check "a bootstrap peer by dnsaddr" bootstraps /dnsaddr/all.example.org
check "dnsaddr over QUIC" reaches /dnsaddr/quic.example.org
check "dnsaddr over WebSocket" reaches /dnsaddr/ws.example.org
check "dnsaddr with addresses that never answer" reaches /dnsaddr/firewalled.example.org
check "dnsaddr with over 512 bytes, while DNS by TCP is silent" large_answer
check "an unknown name is named in the error" unreachable /dnsaddr/none.example.org _dnsaddr.none.example.org
check "a dnsaddr that leads to itself is an error" unreachable /dnsaddr/loop.example.org 'no address'
check "address filters hold behind a dnsaddr" filtered /dnsaddr/all.example.org
check "a name server that is configured after the start" learns_name_server ""
check "a name server that replaces another" learns_name_server "nameserver 11.18.1.1"
check "an address outside the answer section ends the dial" misplaced_answer
verdict "DNS names"
