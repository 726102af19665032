#!/bin/bash
# Kubo (IPFS_BIN) learns from our AutoNAT servers alone whether others reach it. Run as root; wants nftables.
# The checks are called through `check`.
# shellcheck disable=SC2317
# shellcheck source=tests/rigs/internet.sh
. "$(dirname "$0")/internet.sh"
# shellcheck source=tests/interop/peers.sh
. "$ROOT/tests/interop/peers.sh"
prepare kubo
HOST=/ip4/11.18.9.1
# Kubo asks a server once in two minutes, and wants several results for each address.
SERVERS=(11 12 13 14 15 16 17 18)
for n in "${SERVERS[@]}"; do
  public "server$n" "$n" && start "server$n" kit server "/ip4/11.18.$n.1/tcp/4001" || exit 1
done
# With the role local it is not told whether it is reachable.
public kubo 9 && start kubo kubo local $HOST/tcp/4001 $HOST/udp/4001/{quic-v1,quic-v1/webtransport,webrtc-direct} || exit 1
for n in "${SERVERS[@]}"; do
  rpc kubo swarm/connect "/ip4/11.18.$n.1/tcp/4001/p2p/${ID_OF[server$n]}" >/dev/null || exit 1
done

found() { rpc kubo swarm/addrs/autonat | jq_true -c "., ($1)"; }
keeps() { found '.unreachable | length == 0' && says kubo webtransport && says kubo webrtc-direct; }
check "version 2 confirms its TCP address" within 60 found ".reachable | index(\"$HOST/tcp/4001\")"
check "version 2 confirms its QUIC address" within 30 found ".reachable | index(\"$HOST/udp/4001/quic-v1\")"
check "version 1 makes it public" within 40 found '.reachability == "Public"'
check "it keeps the addresses that our servers cannot test" keeps
verdict "AutoNAT server"
