#!/bin/bash
# Measures memory and CPU of a daemon with many connected idle peers, beside Kubo (IPFS_BIN). Both get limits that admit them all.
#   idle.sh [PEERS [SECONDS]]     default 1000 and 30; TRANSPORTS may name some of "noise tls quic"
# PROFILE (local) is our network profile. It runs in a network namespace of its own, where a public node finds no other peer.
[ -z "${IN_NAMESPACE:-}" ] && IN_NAMESPACE=1 exec unshare --map-root-user --net "$0" "$@"
ip link set lo up || exit 1
. "$(dirname "$0")/kubo.sh"
PEERS=${1:-1000} LENGTH=${2:-30}
KUBO_CONFIG='.Swarm.ConnMgr.Type = "none" | .Routing.Type = "dht"'
export IPFS_KIT_SWARM_CONNECTIONS=$((2 * PEERS)) IPFS_KIT_SWARM_IDLE_TIMEOUT=1h IPFS_KIT_NETWORK_PROFILE=${PROFILE:-local}
ulimit -n $((4 * PEERS))
cpu_ms() { cat /proc/"$1"/task/*/schedstat | awk '{ns += $1} END {printf "%d", ns / 1e6}'; }
mib() { awk -v key="$2:" '$1 == key {printf "%.0f", $2 / 1024}' "/proc/$1/status"; }

echo "<!-- $(machine); profile $IPFS_KIT_NETWORK_PROFILE -->"
echo "| | peers | anonymous memory, MiB | in all | CPU in $LENGTH s, ms |"
echo "|---|---|---|---|---|"
for transport in ${TRANSPORTS:-noise tls quic}; do
  if [ "$transport" = quic ]; then LISTEN=/ip4/127.0.0.1/udp/0/quic-v1; else LISTEN=/ip4/127.0.0.1/tcp/0; fi
  for side in kit $(have_kubo && echo kubo); do
    start "$side" "$side"
    "$TOOLS" idle_peers "${SWARM_OF[$side]}" "$PEERS" "$transport" >"$SCRATCH/$side.$transport" & PIDS+=("$!")
    wait_for 1200 grep -qs connected "$SCRATCH/$side.$transport" || exit 1
    sleep 5
    pid=${PID_OF[$side]} before=$(cpu_ms "$pid")
    sleep "$LENGTH"
    figures="$(mib "$pid" RssAnon) | $(mib "$pid" VmRSS) | $(($(cpu_ms "$pid") - before))"
    echo "| $side, $transport | $(if [ "$side" = kit ]; then kit kit swarm peers; else kubo swarm peers; fi | grep -c 12D3) | $figures |"
    kill "${PIDS[-1]}" && stop "$side"
  done
done
