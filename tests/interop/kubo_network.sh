#!/bin/bash
# A daemon and Kubo (IPFS_BIN) on two machines of one network: every transport, dialled by either side; mDNS; the DHT. Run as root.
. "$(dirname "$0")/../rigs/machines.sh"
. "$(dirname "$0")/kubo_machine.sh"
ours() { on first "ipfs-kit $*"; }
theirs() { kubo second "$@"; }
stop() { [ -z "${DAEMON[$1]:-}" ] || { kill "${DAEMON[$1]}" && wait_gone "${DAEMON[$1]}" 300 && unset "DAEMON[$1]"; }; }

start() { # TRANSPORT FILTER: both anew
  stop first && stop second || return 1
  STEP=$((STEP + 1))
  rm -rf "$SCRATCH/first/.ipfs_kit"
  run_daemon first "ipfs-kit daemon --swarm /ip4/192.168.1.10/$1" && start_kubo second ".Addresses.Swarm = [\"/ip4/192.168.1.11/$1\"] | $2" &&
    OURS=$(ours id --format json | jq -r .id) && THEIRS=$(theirs id -f '<id>')
}

identified() { theirs id "$OURS" -f '<aver>' | grep ^ipfs-kit/ && ours peers --format json | grep kubo/; }
exchange() { # TRANSPORT FILTER DIALLER
  local one=$SCRATCH/first/file other=$SCRATCH/second/file
  start "$1" "$2" || return 1
  if [ "$3" = Kubo ]; then theirs swarm connect "/ip4/192.168.1.10/$1/p2p/$OURS"; else ours connect "/ip4/192.168.1.11/$1/p2p/$THEIRS"; fi || return 1
  make_file "$one" 2000000 1 && make_file "$other" 2000000 2 && wait_for 100 identified &&
    ours ping -n 1 "$THEIRS" && theirs ping -n 1 "$OURS" | grep Pong &&
    theirs cat "$(ours add --quiet file)" | cmp - "$one" && ours cat "$(theirs add -Q "$other")" | cmp - "$other"
}
for dialler in Kubo ipfs-kit; do
  check "$dialler dials TCP with Noise: identify, ping, Bitswap" exchange tcp/4001 '.Swarm.Transports.Security.TLS = false' $dialler
  check "$dialler dials TCP with TLS" exchange tcp/4001 '.Swarm.Transports.Security.Noise = false' $dialler
  check "$dialler dials QUIC" exchange udp/4001/quic-v1 . $dialler
  check "$dialler dials WebSocket" exchange tcp/4001/ws . $dialler
done

meet() { start tcp/4001 '.Discovery.MDNS.Enabled = true | .Provide.DHT.SweepEnabled = false' && wait_for 100 identified; }
finds() { "$1" routing findprovs "$2" | grep "$3"; }
we_provide() { OUR_CID=$(ours add --quiet notes/1.txt) && wait_for 100 ours routing provide "$OUR_CID" && finds theirs "$OUR_CID" "$OURS"; }
they_provide() { THEIR_CID=$(theirs add -Q "$SCRATCH/second/notes/2.txt") && wait_for 100 theirs routing provide "$THEIR_CID" && finds ours "$THEIR_CID" "$THEIRS"; }
# The second Kubo can have both from the daemon only.
records_outlive_kubo() {
  theirs name publish "$THEIR_CID" && stop second && ours routing get "/ipns/$THEIRS" | grep -aq "$THEIR_CID" &&
    start_kubo second ".Bootstrap = [\"/ip4/192.168.1.10/tcp/4001/p2p/$OURS\"]" &&
    wait_for 100 finds theirs "$THEIR_CID" "$THEIRS" && theirs name resolve "$THEIRS" | grep "$THEIR_CID"
}
check "they meet by mDNS" meet
check "Kubo finds what the daemon provides" we_provide
check "the daemon finds what Kubo provides" they_provide
check "Kubo's IPNS and provider records reach another Kubo" records_outlive_kubo
verdict "Kubo's network"
