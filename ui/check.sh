#!/bin/bash
# Checks the dashboard:  check.sh [source] [peer] [previews] [jobs] [registry] [private] [cluster] [demo]     all by default
# `source` lints it and compares the embedded files with it; the others drive Chromium against daemons of IPFS_KIT_BIN.
# `previews` and `registry` first make the Python environment WRITERS: pyarrow, Polars, DuckDB and the Python client.
set -euo pipefail
HERE=$(cd "$(dirname "$0")" && pwd)
IPFS_KIT_BIN=$(realpath -m "${IPFS_KIT_BIN:-${CARGO_TARGET_DIR:-$HERE/../target}/debug/ipfs-kit}")
WRITERS=$(realpath -m "${WRITERS:-${CARGO_TARGET_DIR:-$HERE/../target}/ci-tools/writers}")
export IPFS_KIT_BIN WRITERS
verdict=FAILED
trap 'echo "dashboard: $verdict"' EXIT
# Syncs on a busy disk can stall a leader for seconds.
if [ "$(df --output=avail /dev/shm | tail -n 1)" -gt 2000000 ]; then export TMPDIR=/dev/shm; fi
cd "$HERE"
[ $# -gt 0 ] || set -- source peer previews jobs registry private cluster demo

[ node_modules/.package-lock.json -nt package-lock.json ] || npm ci --no-audit --no-fund --loglevel=error
for part in "$@"; do
    if [ "$part" = source ]; then
        npm run build -- --check
        npm run lint
    else
        if [ "$part" = previews ] || [ "$part" = registry ]; then
            ../tests/interop/venv.sh ../../ui/tests/writers "$WRITERS"
            realpath ../sdk/python/src >"$("$WRITERS/bin/python" -c 'import site; print(site.getsitepackages()[0])')/sdk.pth"
        fi
        timeout 900 node --test-reporter spec "tests/$part.test.mjs"
    fi
done
verdict=passed
