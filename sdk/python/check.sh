#!/bin/bash
# Lints and type-checks the Python SDK, builds its wheel, and tests that against daemons:  check.sh [--full] [PYTEST ARGUMENT…]
# --full adds the glob patterns of fsspec's suite, which take three times as long as all else.
set -euo pipefail
HERE=$(cd "$(dirname "$0")" && pwd)
TARGET=$(realpath -m "${CARGO_TARGET_DIR:-$HERE/../../target}")
IPFS_KIT_BIN=$(realpath -e "${IPFS_KIT_BIN:-$TARGET/debug/ipfs-kit}")
VENV=$TARGET/ci-tools/python-sdk
SCRATCH=$(mktemp -d)
verdict=FAILED
trap 'rm -rf "$SCRATCH"; echo "python sdk: $verdict"' EXIT
export IPFS_KIT_BIN PIP_DISABLE_PIP_VERSION_CHECK=1
unset PYTHONPATH PYTHONDONTWRITEBYTECODE
cd "$HERE"
if [ "${1:-}" = --full ]; then shift; else set -- -k "not glob_edge_cases" "$@"; fi

if ! cmp -s requirements.txt "$VENV/requirements.txt"; then
    python3 -m venv --clear "$VENV"
    "$VENV/bin/pip" install --quiet --no-compile --no-deps -r requirements.txt
    cp requirements.txt "$VENV/"
fi
"$VENV/bin/ruff" check --no-cache
"$VENV/bin/ruff" format --no-cache --check
"$VENV/bin/mypy" --cache-dir "$VENV/mypy-cache" src
"$VENV/bin/python" -m flit_core.wheel --outdir "$SCRATCH"
"$VENV/bin/pip" install --quiet --no-index --no-deps --force-reinstall "$SCRATCH"/*.whl
timeout 600 "$VENV/bin/pytest" -q --tb=short -p no:cacheprovider --basetemp "$SCRATCH/t" "$@"
verdict=passed
