#!/usr/bin/env bash
# Builds the packages and checks their glibc. Uses the wheels of the binary and the client without Rust, checkout or network.
# IPFS_KIT_WHEEL names a wheel that is built already. Needs root, Python with venv, dpkg-dev, iproute2 and micromamba.
# shellcheck source=../rigs/lib.sh disable=SC2317
# lib.sh asks for a binary, but the one to test is in the wheel.
IPFS_KIT_BIN=/bin/false
. "$(dirname "${BASH_SOURCE[0]}")/../rigs/lib.sh"
unset IPFS_KIT_BIN
FLOOR=2.28
OLD_GLIBC=$(realpath -m "${CARGO_TARGET_DIR:-$ROOT/target}/ci-tools/glibc-$FLOOR")
OUT=$SCRATCH/out
VENV="$SCRATCH/my venv"
BIN=$VENV/bin/ipfs-kit
export PIP_DISABLE_PIP_VERSION_CHECK=1 CHECK_LINES=60

install_wheels() {
  python3 -m venv "$VENV" && "$VENV/bin/pip" wheel -q --no-deps -w "$SCRATCH/client" "$ROOT/sdk/python" &&
    "$VENV/bin/pip" install -q --only-binary :all: "$1" "$SCRATCH"/client/*.whl
}

within_floor() {
  echo "it needs glibc $1"
  [ -n "$1" ] && dpkg --compare-versions "$1" le "$FLOOR"
}

symbols_fit() { within_floor "$(objdump -T "$1" | grep -oP 'GLIBC_\K[0-9.]+' | sort -V | tail -n 1)"; }

wheel_fits() {
  grep "^Tag: py3-none-manylinux_${FLOOR/./_}_" "$VENV"/lib/*/site-packages/ipfs_kit_bin-*/WHEEL && symbols_fit "$BIN"
}

tarball_fits() { tar -C "$SCRATCH" -xf "$OUT"/*.tar.gz && symbols_fit "$SCRATCH"/ipfs-kit-*/bin/ipfs-kit; }

deb_fits() {
  dpkg-deb -x "$OUT"/*.deb "$SCRATCH/deb" && symbols_fit "$SCRATCH/deb/usr/bin/ipfs-kit" &&
    within_floor "$(dpkg-deb --field "$OUT"/*.deb Depends | grep -oP 'libc6 \(>= \K[0-9.]+')"
}

# clean COMMAND…: in a new home, with loopback only, and with the checkout and Rust hidden.
clean() {
  # shellcheck disable=SC2016
  timeout -s KILL 900 unshare --net --pid --fork --kill-child --mount-proc bash -ec '
    ip link set lo up
    cd "$(mktemp -d -p "$1")"
    for folder in "$2" "${CARGO_HOME:-$HOME/.cargo}" "${RUSTUP_HOME:-$HOME/.rustup}"; do
      [ ! -d "$folder" ] || mount -t tmpfs none "$folder"
    done
    env -i HOME="$PWD" PATH=/nonexistent "${@:3}"
    exit' - "$SCRATCH" "$ROOT" "$@"
}

# client_works COMMAND…: the command starts Python.
client_works() {
  clean "$@" -c '
from ipfs_kit_sdk import IPFSClient

client = IPFSClient()
cid = client.add(b"hello\n")["cid"]
assert cid == "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN", cid
assert client.get(cid) == b"hello\n"'
}

# exports_parquet BINARY: a Parquet file begins with these bytes, even without records.
exports_parquet() { clean "$1" meta export --parquet >"$SCRATCH/records" && [ "$(head -c 4 "$SCRATCH/records")" = PAR1 ]; }

runs_on_old_glibc() {
  local libraries=$OLD_GLIBC/x86_64-conda-linux-gnu/sysroot/lib64
  [ -d "$libraries" ] || micromamba create -y -q -p "$OLD_GLIBC" -c conda-forge "sysroot_linux-64=$FLOOR" || return
  cp -a "$libraries/." "$SCRATCH/glibc" || return

  printf '#!/bin/sh\nexec "%s/ld-%s.so" --library-path "%s" "%s" "$@"\n' "$SCRATCH/glibc" "$FLOOR" "$SCRATCH/glibc" "$BIN" >"$SCRATCH/on-old"
  chmod +x "$SCRATCH/on-old"
  client_works IPFS_KIT_BIN="$SCRATCH/on-old" "$VENV/bin/python"
}

if [ -n "${IPFS_KIT_WHEEL:-}" ]; then
  install_wheels "$IPFS_KIT_WHEEL" && IPFS_KIT_BIN=$BIN "$ROOT/deploy/package.sh" "$OUT" || exit 1
else
  "$ROOT/deploy/package.sh" "$OUT" && install_wheels "$OUT"/*.whl || exit 1
fi

check "the wheel needs glibc $FLOOR at most" wheel_fits
check "so does the tarball" tarball_fits
check "so does the .deb" deb_fits
check "the wheel exports Parquet" exports_parquet "$BIN"
check "so does the tarball" exports_parquet "$SCRATCH"/ipfs-kit-*/bin/ipfs-kit
check "so does the .deb" exports_parquet "$SCRATCH/deb/usr/bin/ipfs-kit"
check "so does the image" exports_parquet "$OUT/image/rootfs/usr/bin/ipfs-kit"
check "a daemon stores a file on glibc $FLOOR" runs_on_old_glibc
check "IPFSClient() works in an activated venv" client_works PATH="$VENV/bin" python
check "IPFSClient() works in a venv that is not activated" client_works "$VENV/bin/python"
check "the demo runs" clean "$BIN" demo --exit
verdict wheel
