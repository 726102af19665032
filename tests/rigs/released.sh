#!/usr/bin/env bash
# Runs masters of the first release and of today in one cluster: joins both ways, leaders of both builds, a rolling upgrade.
# Builds that release from this repository's history into target/released, with the dependencies that the tests have compiled,
# and runs the mixed cluster of tests/integration/released.rs with it, on loopback. IPFS_KIT_RELEASED may name an existing
# binary instead.
#   released.sh [build]    `build` stops after the build
set -eu
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
RELEASE=7db4378
TARGET=${CARGO_TARGET_DIR:-$PWD/target}
HOME_OF_OLD=$TARGET/released
if [ -z "${IPFS_KIT_RELEASED:-}" ]; then
  IPFS_KIT_RELEASED=$HOME_OF_OLD/target/debug/ipfs-kit
  if [ ! -x "$IPFS_KIT_RELEASED" ] || [ ! -d "$HOME_OF_OLD/source" ]; then
    git cat-file -e "$RELEASE^{commit}" 2>/dev/null || {
      echo "LOUD  today's build was NOT tried with the first release: commit $RELEASE is not in this clone (is it shallow?)"; exit 77; }
    began=$SECONDS
    rm -rf "$HOME_OF_OLD"
    mkdir -p "$HOME_OF_OLD/source" "$HOME_OF_OLD/target/debug"
    git archive "$RELEASE" | tar -x -C "$HOME_OF_OLD/source"
    # Copies all artifacts but those of this crate. Cargo replaces libraries and never writes into them, so hard links are safe.
    if [ -d "$TARGET/debug/.fingerprint" ]; then
      (cd "$TARGET/debug"
        find .fingerprint build -mindepth 1 -maxdepth 1 ! -name 'ipfs-kit-*' -print0 |
          xargs -0 cp -a --parents -t "$HOME_OF_OLD/target/debug"
        find deps -maxdepth 1 -type f -regex '.*\.\(rlib\|rmeta\|so\|d\)' ! -name '*ipfs_kit-*' -print0 |
          xargs -0 cp -al --parents -t "$HOME_OF_OLD/target/debug")
    fi
    # Built as a test and without debug information, as its dependencies were; this builds the binary too.
    (cd "$HOME_OF_OLD/source" &&
      CARGO_TARGET_DIR=$HOME_OF_OLD/target CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0 cargo test --locked --no-run --test architecture)
    echo "building $RELEASE took $((SECONDS - began)) s"
  fi
fi
[ "${1:-}" != build ] || exit 0
export IPFS_KIT_RELEASED
cargo test --locked --test integration a_cluster_of_two_builds -- --nocapture
