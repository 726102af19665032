#!/usr/bin/env bash
# Measures the job of examples/embeddings beside a process pool and Ray Data:  embeddings.sh [TEXTS [ROUNDS]]
# By default 600 texts and 3 rounds. Needs `unshare -rn`, iproute2, PyPI and Hugging Face. IPFS_KIT_BIN names the binary.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
TARGET=${CARGO_TARGET_DIR:-$ROOT/target}
VENV=$TARGET/ci-tools/embeddings-bench
"$ROOT/tests/interop/venv.sh" ../../benches/embeddings "$VENV" >&2
export IPFS_KIT_BIN=${IPFS_KIT_BIN:-$TARGET/release/ipfs-kit} UV=$VENV/bin/uv PYTHONPATH=$ROOT/benches:$ROOT/tests/rigs:$ROOT/examples/embeddings
exec "$VENV/bin/python" "$ROOT/benches/embeddings/compare.py" "${1:-600}" "${2:-3}"
