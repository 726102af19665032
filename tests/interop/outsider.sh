#!/bin/bash
# What a peer that is no member learns from a cluster; outsider/check.mjs has the checks.
#   outsider.sh [open] [topics] [private]     all by default; IPFS_KIT_BIN names the binary (target/debug/ipfs-kit)
set -eu
HERE=$(dirname "$0")
[ "$HERE/outsider/node_modules/.package-lock.json" -nt "$HERE/outsider/package-lock.json" ] || npm ci --silent --prefix "$HERE/outsider"
exec node "$HERE/outsider/check.mjs" "$@"
