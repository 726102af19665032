#!/bin/bash
# Measures memory and CPU of a daemon with many connected idle peers, beside Kubo (IPFS_BIN). Both get limits that admit them all.
#   idle.sh [PEERS [SECONDS]]     default 1000 and 30
. "$(dirname "$0")/kubo.sh"
PEERS=${1:-1000} LENGTH=${2:-30} LISTEN=/ip4/127.0.0.1/tcp/0
KUBO_CONFIG='.Swarm.ConnMgr.Type = "none" | .Routing.Type = "dht"'
export IPFS_KIT_SWARM_CONNECTIONS=$((2 * PEERS)) IPFS_KIT_SWARM_IDLE_TIMEOUT=1h
ulimit -n $((4 * PEERS))
cpu_ms() { cat /proc/"$1"/task/*/schedstat | awk '{ns += $1} END {printf "%d", ns / 1e6}'; }
mib() { awk -v key="$2:" '$1 == key {printf "%.0f", $2 / 1024}' "/proc/$1/status"; }

echo "<!-- $(machine) -->"
echo "| | peers | anonymous memory, MiB | in all | CPU in $LENGTH s, ms |"
echo "|---|---|---|---|---|"
for side in kit $(have_kubo && echo kubo); do
  start "$side" "$side"
  "$TOOLS" idle_peers "${SWARM_OF[$side]}" "$PEERS" >"$SCRATCH/$side.peers" & PIDS+=("$!")
  wait_for 1200 grep -q connected "$SCRATCH/$side.peers" || exit 1
  sleep 5
  pid=${PID_OF[$side]} before=$(cpu_ms "$pid")
  sleep "$LENGTH"
  figures="$(mib "$pid" RssAnon) | $(mib "$pid" VmRSS) | $(($(cpu_ms "$pid") - before))"
  echo "| $side | $(if [ "$side" = kit ]; then kit kit swarm peers; else kubo swarm peers; fi | grep -c 12D3) | $figures |"
  kill "${PIDS[-1]}" && stop "$side"
done
