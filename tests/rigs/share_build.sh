#!/usr/bin/env bash
# Starts another target folder with the dependencies that `cargo test` has compiled. A build there compiles only what differs,
# and does not lock the folder of the tests.
#   share_build.sh FOLDER    an absolute path that does not exist yet
set -eu
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
BUILT=${CARGO_TARGET_DIR:-target}/debug
mkdir -p "$1/debug"
[ -d "$BUILT/build" ] || exit 0
cd "$BUILT"

# files TEST…: those of the dependencies.
files() { find build \( -path 'build/ipfs-kit*' -o -path build/simulation -o -path build/test-support \) -prune -o -type f "$@" -print0; }

# Cargo replaces libraries and never writes into them, so hard links are safe.
LIBRARY='.*\.\(rlib\|rmeta\|so\)'
files -regex "$LIBRARY" | xargs -0r cp -al --parents -t "$1/debug"
files ! -regex "$LIBRARY" | xargs -0r cp -a --parents -t "$1/debug"
