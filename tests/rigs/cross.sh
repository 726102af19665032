#!/usr/bin/env bash
# Compiles for another platform, below target/cross.
#   tests/rigs/cross.sh macos      only checks: linking needs Apple's SDK. Installs Zig for the C code of dependencies
#   tests/rigs/cross.sh aarch64    a development build. Needs Debian's gcc-aarch64-linux-gnu and libc6-dev-arm64-cross
# rustup adds the target's standard library if it is missing.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
TARGET=$(realpath -m "${CARGO_TARGET_DIR:-target}")
TOOLS=$TARGET/ci-tools

# compile TRIPLE COMMAND…
compile() {
  local triple=$1
  shift
  [ -d "$(rustc --print target-libdir --target "$triple")" ] || rustup target add "$triple"
  "$@" --locked --target "$triple" --target-dir "$TARGET/cross"
}

case ${1:-} in
macos)
  [ -x "$TOOLS/zig/bin/pip" ] || python3 -m venv "$TOOLS/zig"
  "$TOOLS/zig/bin/pip" install -q --disable-pip-version-check -c deploy/wheel/requirements.txt ziglang cargo-zigbuild==0.25.1
  PATH=$TOOLS/zig/bin:$PATH compile aarch64-apple-darwin cargo-zigbuild check
  ;;
aarch64)
  CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc compile aarch64-unknown-linux-gnu cargo build
  ;;
*)
  echo "name macos or aarch64" >&2
  exit 2
  ;;
esac
