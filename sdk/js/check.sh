#!/bin/bash
# Compares the JavaScript SDK's types with the API of IPFS_KIT_BIN, lints it, packs it, and tests the package against daemons.
set -euo pipefail
HERE=$(cd "$(dirname "$0")" && pwd)
IPFS_KIT_BIN=$(realpath -e "${IPFS_KIT_BIN:-${CARGO_TARGET_DIR:-$HERE/../../target}/debug/ipfs-kit}")
SCRATCH=$(mktemp -d)
verdict=FAILED
trap 'rm -rf "$SCRATCH"; echo "javascript sdk: $verdict"' EXIT
export IPFS_KIT_BIN npm_config_audit=false npm_config_fund=false npm_config_loglevel=error
cd "$HERE"

[ node_modules/.package-lock.json -nt package-lock.json ] || npm ci
npm run generate -- --check
npm run lint
npm pack --pack-destination "$SCRATCH"
cp -r scripts tests "$SCRATCH"
cd "$SCRATCH"
echo '{}' >package.json
npm install --offline ./*.tgz
"$HERE/node_modules/.bin/tsc" --noEmit --strict --skipDefaultLibCheck --module nodenext tests/types.mts
timeout 600 node --test-reporter spec tests/client.test.mjs
verdict=passed
