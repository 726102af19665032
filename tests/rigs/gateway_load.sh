#!/bin/bash
# Slow readers, half-open requests and requests for missing content leave the gateway's memory bounded and others served.
# shellcheck source=tests/rigs/lib.sh
. "$(dirname "$0")/lib.sh"
ulimit -Sn 4096 || exit 1
mkdir "$SCRATCH/files"
make_file "$SCRATCH/files/large" $((32 << 20)) 1
make_file "$SCRATCH/files/small" 10240 2
REPO_OF[node]=$SCRATCH/node
kit node init >/dev/null && CID=$(kit node add -rQ "$SCRATCH/files") || exit 1
IPFS_KIT_GATEWAY_TIMEOUT=5m start_daemon node --gateway 127.0.0.1:0 || exit 1
URL=$(cat "$SCRATCH/node/gateway")
API=$(http_of node)
timeout 200 python3 "$ROOT/tests/rigs/gateway_load.py" "${URL##*:}" "${API##*:}" "${PID_OF[node]}" "$CID" "$SCRATCH/files"
