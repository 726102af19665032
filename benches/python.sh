#!/bin/bash
# The Python package:  python.sh parquet|loader|memory|failover [SIZE]
# SIZE is in MB (500), samples (50000) or MiB (5120). parquet needs Kubo's binary in IPFS_BIN.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
TARGET=${CARGO_TARGET_DIR:-$ROOT/target}
VENV=$TARGET/ci-tools/python-bench
"$ROOT/tests/interop/venv.sh" ../../benches/python "$VENV" >&2
IPFS_KIT_BIN=${IPFS_KIT_BIN:-$TARGET/release/ipfs-kit} PYTHONPATH=$ROOT/sdk/python/src:$ROOT/tests/rigs exec "$VENV/bin/python" -B "$ROOT/benches/python/targets.py" "$@"
