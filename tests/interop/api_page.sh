#!/bin/bash
# Chromium uses /docs of a daemon that requires tokens, and calls it from a listed and an unlisted origin.
# Run as root: both get a network namespace with loopback only.
# shellcheck source=tests/rigs/namespaces.sh
. "$(dirname "$0")/../rigs/namespaces.sh"
# The gateway's environment has Playwright.
VENV=${CARGO_TARGET_DIR:-$ROOT/target}/ci-tools/gateway
bash "$ROOT/tests/interop/venv.sh" gateway "$VENV" || exit 1
machine node
run_daemon node "env IPFS_KIT_API_AUTH=required IPFS_KIT_API_CORS_ORIGINS=http://localhost:3000 ipfs-kit daemon" || exit 1
READ=$(on node "ipfs-kit auth create reader --scope read")
ADMIN=$(on node "ipfs-kit auth create admin --scope admin")
check "the page sends requests, and only a listed origin does too" \
  on node "timeout 200 $VENV/bin/python $ROOT/tests/interop/openapi/page.py $READ $ADMIN"
verdict "API page"
