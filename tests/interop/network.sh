#!/bin/bash
# A daemon and another implementation on two machines of one network: every transport that both have, dialled by either side;
# mDNS; the DHT. Run as root.
#   network.sh kubo|go|helia
. "$(dirname "$0")/../rigs/machines.sh"
. "$(dirname "$0")/peers.sh"
PEER=${1:?kubo, go or helia}
prepare "$PEER"
declare -A IP=([first]=/ip4/192.168.1.10 [second]=/ip4/192.168.1.11) KIND=([first]=kit [second]=$PEER)
RECORD=$SCRATCH/record TRANSPORT=tcp/4001

restart() { local name; for name; do start "$name" "${KIND[$name]}" local "${IP[$name]}/$TRANSPORT" || return 1; done; }
dial() { rpc "$1" swarm/connect "${IP[$2]}/$TRANSPORT/p2p/${ID_OF[$2]}"; }
identifies() { rpc "$1" id "${ID_OF[$2]}" | jq -r .AgentVersion | grep "${KIND[$2]}"; }
uses() { # MACHINE OTHER: identify, ping and Bitswap
  within 30 identifies "$1" "$2" && rpc "$1" ping "${ID_OF[$2]}&count=1" | jq -se 'any(.Success and .Time > 0)' &&
    add "$2" 2000000 && fetches "$1"
}
exchange() { # TRANSPORT SECURITY DIALLER LISTENER
  local TRANSPORT=$1 SECURITY=$2
  restart first second && dial "$3" "$4" && uses first second && uses second first
}
private() { # DIALLER LISTENER
  local SWARM_KEY=$SCRATCH/swarm.key
  printf '/key/swarm/psk/1.0.0/\n/base16/\n%s\n' "$(openssl rand -hex 32)" >"$SWARM_KEY"
  exchange tcp/4001 '' "$1" "$2" && grep 'limited to private network' "$LOG"
}
for pair in "first second" "second first"; do
  dialler=${KIND[${pair% *}]}
  check "$dialler dials TCP with Noise: identify, ping, Bitswap" exchange tcp/4001 noise $pair
  check "$dialler dials TCP with TLS" exchange tcp/4001 tls $pair
  check "$dialler dials WebSocket" exchange tcp/4001/ws '' $pair
  [ "$PEER" = helia ] || check "$dialler dials QUIC" exchange udp/4001/quic-v1 '' $pair
  [ "$PEER" != kubo ] || check "$dialler dials TCP with a swarm.key" private $pair
done

# Only one side finds the other: go-libp2p ignores responses without A records, and js-libp2p has its addresses among the answers,
# whereas libp2p-mdns reads the additional records as specified.
ip -n "$NET-second" route add 224.0.0.0/4 dev kit-second
connected() { rpc first swarm/peers | grep "${ID_OF[second]}"; }
meet() { MDNS=true restart "$@" && within 30 connected; }
check "they meet by mDNS" meet first second
check "also if $PEER starts later" meet second
check "also if ours starts later" meet first

# Both are DHT servers. The writer of a record stops before it is read, so that the reader has it from the other's store.
announce() { add "$1" 100 && within 30 provides "$1" "$2"; } # PROVIDER READER
they_put() {
  if [ "$PEER" = helia ]; then # IPNS is no part of Helia's DHT.
    KEY=/pk/${ID_OF[second]}
    rpc second id | jq -r .PublicKey | base64 -d >"$RECORD" && rpc second routing/put "$KEY" "$RECORD"
  else
    KEY=/ipns/${ID_OF[second]}
    rpc second name/publish "/ipfs/$CID" && value second "$KEY" >"$RECORD"
  fi && [ -s "$RECORD" ] && stop second 300 && has_value first "$KEY" "$RECORD"
}
they_get() {
  ID_OF[stopped]=${ID_OF[second]}
  restart second && dial second first && within 30 finds second stopped && has_value second "$KEY" "$RECORD"
}
we_put() {
  restart first second && dial first second && announce first second &&
    rpc first routing/put "$KEY" "$RECORD" && stop first && within 30 has_value second "$KEY" "$RECORD"
}
check "$PEER finds what kit provides" announce first second
check "kit finds what $PEER provides" announce second first
check "kit gets the value that $PEER has put" they_put
check "another $PEER gets that value and that provider from kit" they_get
check "$PEER gets a value that kit has put" we_put
verdict "network with $PEER"
