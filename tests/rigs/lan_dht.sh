#!/bin/bash
# A public node shares its LAN DHT with its neighbours, but not with a peer in the internet that speaks the same protocol.
# Run as root; wants nftables.
. "$(dirname "$0")/internet.sh"
. "$ROOT/tests/interop/peers.sh"
ANY=/ip4/0.0.0.0/tcp/4001
public remote 2 && home node 1 port && ip -n "$NET-remote" addr add 10.9.0.1/24 dev public || exit 1
# The neighbour runs on the router.
on nat-node "nft add rule ip home own iif lo accept" || exit 1
start node kit public $ANY && start nat-node kit local /ip4/10.1.0.1/tcp/4001 && start remote kit local $ANY || exit 1
rpc node swarm/connect "/ip4/10.1.0.1/tcp/4001/p2p/${ID_OF[nat-node]}" >/dev/null &&
  rpc node swarm/connect "/ip4/11.18.2.1/tcp/4001/p2p/${ID_OF[remote]}" >/dev/null || exit 1

finds_publicly() { local found; found=$(finds "$@") && ! grep -E '/ip4/(10|127)\.' <<<"$found"; } # READER PROVIDER
neighbour_finds() { add node 1000 && within 30 provides node nat-node && finds nat-node node | grep /ip4/10.1.0.2/; }
remote_finds() { within 30 provides node remote && finds_publicly remote node; }
# The remote peer announces to the node, whose own search then starts with the records that it keeps.
node_finds() { add remote 1000 && within 30 provides remote node && finds_publicly node remote; }
has_joined() { rpc node swarm/peers | grep "${ID_OF[server]}"; }
bootstraps_late() {
  local n address=/ip4/11.18.3.1/tcp/4001
  public server 3 && start server kit server $address && stop server &&
    BOOTSTRAP=$address/p2p/${ID_OF[server]} start node kit public $ANY || return 1
  for n in 4 5 6 7; do
    machine "near$n" && ip -n "$NET-node" link add "near$n" type veth peer name lan netns "$NET-near$n" &&
      on node "ip addr add 10.$n.0.1/24 dev near$n && ip link set near$n up" &&
      on "near$n" "ip addr add 10.$n.0.2/24 dev lan && ip link set lan up" && start "near$n" kit local $ANY &&
      rpc node swarm/connect "/ip4/10.$n.0.2/tcp/4001/p2p/${ID_OF[near$n]}" || return 1
  done
  run_daemon server "ipfs-kit --repo repo daemon --profile server --swarm $address" && within 70 has_joined &&
    grep 'no bootstrap peer was reached' "$SCRATCH"/node-daemon-*.log
}

check "a neighbour finds the node's content, and its private address" neighbour_finds
check "a peer in the internet finds it without that address" remote_finds
check "the node keeps no private address of that peer" node_finds
check "four neighbours do not end its tries to bootstrap" bootstraps_late
verdict "LAN DHT"
