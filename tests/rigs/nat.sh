#!/bin/bash
# A provider and a reader behind routers, and one public server, in network namespaces: they find each other in the public DHT, meet
# through the server's relay, and connect directly by hole punching. Run as root. JOBS tries (4) run at a time.
#   nat.sh                      a selection of routers
#   nat.sh all [ROUNDS]         every pair of them, over both transports; 49 of 50 tries must be direct where a direct way exists
#   nat.sh kubo|go|helia        that implementation as the provider, the reader and the server; IPFS_BIN names Kubo
#   nat.sh TYPE TYPE [tcp|quic [PROVIDER READER SERVER]]      one try; prints `direct` or `relayed`
# internet.sh describes the types of NAT: cone, address, port and symmetric.
. "$(dirname "$0")/internet.sh"
. "$ROOT/tests/interop/peers.sh"

# join MACHINE NUMBER KIND: starts a daemon behind its router and connects it to the server.
join() {
  BOOTSTRAP=$SERVER ANNOUNCE=/ip4/11.18.$2.1/$TRANSPORT start "$1" "$3" public "/ip4/0.0.0.0/$TRANSPORT" || return 1
  [ "$3" = kit ] || within 30 rpc "$1" swarm/connect "$SERVER" || return 1
  # Kubo may dial its relay before it listens. Then only a second peer reveals its public address.
  if [ "$3" = kubo ]; then
    public "observer-$1" "1$2" && start "observer-$1" kit lowpower "/ip4/0.0.0.0/$TRANSPORT" &&
      rpc "$1" swarm/connect "/ip4/11.18.1$2.1/$TRANSPORT/p2p/${ID_OF[observer-$1]}" || return 1
  fi
  # go-libp2p offers hole punching once it knows that address.
  case $3 in kubo | go) within 30 says "$1" /libp2p/dcutr ;; esac
}
found() { provides a b | grep /ip4/11.18.; }
addresses() { # of the connections between A and B, as ours lists them
  local here=b there=a
  [ "$READER" = kit ] || here=a there=b
  rpc $here swarm/peers | jq -r --arg id "${ID_OF[$there]}" '.Peers[] | select(.Peer == $id).Addr'
}
direct() { addresses | grep -v p2p-circuit; }

try() { # TYPE TYPE TRANSPORT PROVIDER READER SERVER
  local TRANSPORT=tcp/4001 READER=${5:-kit} SERVER
  [ "${3:-tcp}" = tcp ] || TRANSPORT=udp/4001/quic-v1
  SERVER=/ip4/11.18.0.1/$TRANSPORT
  public server 0 && home a 1 "$1" && home b 2 "$2" && ANNOUNCE=$SERVER start server "${6:-kit}" server "$SERVER" || return 1
  SERVER+=/p2p/${ID_OF[server]}
  RELAY=$SERVER join a 1 "${4:-kit}" && join b 2 "$READER" || return 1
  # Kubo's Bitswap repeats a search only after a minute, so the provider record comes first.
  within 40 says a p2p-circuit && add a 1000 && within 40 found && fetches b || return 1
  if within "${PUNCH_SECONDS:-15}" direct; then echo direct; else addresses | grep p2p-circuit && echo relayed; fi
}
if [ $# -ge 2 ] && [ "$1" != all ]; then
  # RIG is set for the tries of a selection, which has prepared the peers.
  [ -n "${RIG:-}" ] || prepare "${@:4}"
  try "$@"; exit
fi

# Each line is a try: its expected result and its arguments.
tries() {
  local round first second transport wanted
  case ${1:-} in
  '') printf '%s\n' "relayed symmetric "{symmetric,port}" tcp" "direct port port "{tcp,quic} "direct cone symmetric tcp" "direct address symmetric quic" ;;
  all)
    for ((round = 0; round < ${2:-1}; round++)); do
      for first in cone address port symmetric; do
        for second in cone address port symmetric; do
          case $first-$second in port-symmetric | symmetric-port | symmetric-symmetric) wanted=relayed ;; *) wanted=direct ;; esac
          printf '%s\n' "$wanted $first $second "{tcp,quic}
        done
      done
    done ;;
  # js-libp2p has no QUIC and dials TCP from another port than it listens on: two port-restricted routers are too many.
  helia) printf '%s\n' "direct address port tcp "{"kit helia kit","helia kit kit"} "direct port port tcp kit kit helia" ;;
  *) printf '%s\n' "relayed symmetric symmetric tcp kit kit $1" "direct port port "{tcp,quic}" "{"$1 kit kit","kit $1 kit","kit kit $1"} ;;
  esac
}
case ${1:-all} in all) ;; *) prepare "$1" ;; esac
tries "$@" >"$SCRATCH/tries"
run() { # NUMBER WANTED ARGUMENT…
  local log=$SCRATCH/$1.log wanted=$2 began=$SECONDS result=failed; shift 2
  # One pair waits, to show that a relayed connection outlasts failed hole punches and tests of AutoNAT.
  [ "$wanted" = direct ] || [ "$*" = "symmetric port tcp" ] || export PUNCH_SECONDS=0
  "$RIG" "$@" >"$log" 2>&1 && result=$(tail -n 1 "$log")
  echo "$wanted $result" >>"$SCRATCH/results"
  if [ "$result" = "$wanted" ]; then printf 'ok    %-62s %6d s\n' "$*: $result" $((SECONDS - began))
  else printf 'FAIL  %s\n%s\n' "$*: $result, not $wanted" "$(tail -n 15 "$log" | sed 's/^/      /')"; fi
}
export -f run
nl -w 1 -s ' ' "$SCRATCH/tries" | RIG=$0 SCRATCH=$SCRATCH xargs -r -L 1 -P "${JOBS:-4}" bash -c 'run "$@"' -

count() { grep -cx "$1" "$SCRATCH/results"; }
DIRECT=$(count 'direct direct') MISSED=$(count 'direct relayed') RELAYED=$(count 'relayed relayed')
FAILED=$(($(wc -l <"$SCRATCH/tries") - DIRECT - MISSED - RELAYED))
echo "nat: $DIRECT of $((DIRECT + MISSED)) direct where a direct way exists, $RELAYED relayed where not, $FAILED failed"
[ "$FAILED" = 0 ] && [ "$DIRECT" -gt 0 ] && [ $((DIRECT * 50)) -ge $(((DIRECT + MISSED) * 49)) ]
