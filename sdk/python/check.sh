#!/bin/bash
# Lints and type-checks the Python SDK, builds its wheel, and tests that against daemons:  check.sh [--full] [PYTEST ARGUMENT…]
# --full adds the glob patterns of fsspec's suite, and PyTorch, TensorFlow and a model of Hugging Face, which take 7 GiB of disk.
set -euo pipefail
HERE=$(cd "$(dirname "$0")" && pwd)
TARGET=$(realpath -m "${CARGO_TARGET_DIR:-$HERE/../../target}")
IPFS_KIT_BIN=$(realpath -e "${IPFS_KIT_BIN:-$TARGET/debug/ipfs-kit}")
VENV=$TARGET/ci-tools/python-sdk
FRAMEWORKS=$TARGET/ci-tools/python-ml
SCRATCH=$(mktemp -d)
verdict=FAILED
trap 'rm -rf "$SCRATCH"; echo "python sdk: $verdict"' EXIT
export IPFS_KIT_BIN PIP_DISABLE_PIP_VERSION_CHECK=1
unset PYTHONPATH PYTHONDONTWRITEBYTECODE
cd "$HERE"
full=
if [ "${1:-}" = --full ]; then full=1; shift; else set -- -k "not glob_edge_cases" "$@"; fi

if ! cmp -s requirements.txt "$VENV/requirements.txt"; then
    python3 -m venv --clear "$VENV"
    "$VENV/bin/pip" install --quiet --no-compile --no-deps -r requirements.txt
    cp requirements.txt "$VENV/"
fi
"$VENV/bin/ruff" check --no-cache
"$VENV/bin/ruff" format --no-cache --check
MYPYPATH=../../tests/rigs "$VENV/bin/mypy" --cache-dir "$VENV/mypy-cache" src ../../examples/{plugins,training} ../../benches/python
"$VENV/bin/python" -m flit_core.wheel --outdir "$SCRATCH"
"$VENV/bin/pip" install --quiet --no-index --no-deps --force-reinstall "$SCRATCH"/*.whl
timeout 600 "$VENV/bin/pytest" -q --tb=short -p no:cacheprovider --basetemp "$SCRATCH/t" --ignore tests/frameworks "$@"

if [ -n "$full" ]; then
    export HF_HOME=$FRAMEWORKS/huggingface HF_HUB_DISABLE_TELEMETRY=1
    if ! cmp -s requirements-frameworks.txt "$FRAMEWORKS/requirements-frameworks.txt"; then
        python3 -m venv --clear "$FRAMEWORKS"
        "$FRAMEWORKS/bin/pip" install --quiet --no-compile -r requirements-frameworks.txt
        cp requirements-frameworks.txt "$FRAMEWORKS/"
    fi
    "$FRAMEWORKS/bin/pip" install --quiet --no-index --no-deps --force-reinstall "$SCRATCH"/*.whl
    # A process each: PyTorch forks its workers, which TensorFlow's threads do not survive.
    for file in tests/frameworks/test_*.py; do
        timeout 600 "$FRAMEWORKS/bin/pytest" -q --tb=short -p no:cacheprovider --basetemp "$SCRATCH/t" "$file"
    done
fi
verdict=passed
