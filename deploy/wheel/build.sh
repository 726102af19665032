#!/usr/bin/env bash
# Compiles the binary for glibc 2.28, whichever this machine has, and packs it as a wheel.
#   deploy/wheel/build.sh FOLDER    PROFILE names cargo's profile (dist)
# Needs Rust, and Python with venv; installs maturin and Zig below the target folder.
set -euo pipefail
HERE=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
OUT=$(realpath -m "${1:?name a folder}")
TARGET=$(realpath -m "${CARGO_TARGET_DIR:-$HERE/../../target}")
TOOLS=$TARGET/wheel-tools

[ -x "$TOOLS/bin/pip" ] || python3 -m venv "$TOOLS"
"$TOOLS/bin/pip" install -q --disable-pip-version-check -r "$HERE/requirements.txt"

# Zig links to the symbols of the older glibc, and maturin refuses a binary that needs newer ones.
cd "$HERE"
PATH=$TOOLS/bin:$PATH maturin build --locked --zig --compatibility manylinux_2_28 --auditwheel check \
  --profile "${PROFILE:-dist}" --target "$(uname -m)-unknown-linux-gnu" --target-dir "$TARGET" --out "$OUT"
