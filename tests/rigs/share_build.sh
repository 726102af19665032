#!/usr/bin/env bash
# Starts another target folder with the dependencies that `cargo test` has compiled. A build there compiles only what differs,
# and does not lock the folder of the tests.
#   share_build.sh FOLDER    an absolute path that does not exist yet
set -eu
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
BUILT=${CARGO_TARGET_DIR:-target}/debug
mkdir -p "$1/debug"
[ -d "$BUILT/.fingerprint" ] || exit 0
cd "$BUILT"
find .fingerprint build -mindepth 1 -maxdepth 1 ! -name 'ipfs-kit-*' ! -name 'test-support-*' -print0 | xargs -0 cp -a --parents -t "$1/debug"
# Cargo replaces libraries and never writes into them, so hard links are safe.
find deps -maxdepth 1 -type f -regex '.*\.\(rlib\|rmeta\|so\|d\)' ! -name '*ipfs_kit*' ! -name '*test_support-*' -print0 | xargs -0 cp -al --parents -t "$1/debug"
