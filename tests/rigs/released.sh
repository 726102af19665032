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
SOURCE=$HOME_OF_OLD/source

# formats LOCKFILE: the crates that decide what is sent and stored, with their versions.
formats() { grep -A1 -E '^name = "(libp2p.*|openraft.*|ciborium|redb|sled)"' "$1" | grep -v '^--' | paste - - | sort; }

# Gives the release today's list of dependencies, so that cargo selects the same features and compiles none of them again.
# That includes its build script's: the protobuf types come from proto/generate instead.
share_dependencies() {
  CARGO_TARGET_DIR=$TARGET/ci-tools/proto cargo run -q --locked --manifest-path proto/generate/Cargo.toml -- "$SOURCE/proto"
  for types in "$SOURCE"/proto/*.rs; do mv "$types" "$SOURCE/proto/ipfs_kit.${types##*/}"; done
  echo 'fn main() { println!("cargo:rustc-env=OUT_DIR={}/proto", env!("CARGO_MANIFEST_DIR")); }' >"$SOURCE/build.rs"
  { git show "$RELEASE:Cargo.toml" | sed '/^\[dependencies\]/,$d'
    sed -n '/^\[dependencies\]/,$ { s/"identify",/"kad", &/; p }' Cargo.toml; } >"$SOURCE/Cargo.toml"
  cp Cargo.lock "$SOURCE/"
  (cd "$SOURCE" && cargo update -q --workspace)
}

if [ -z "${IPFS_KIT_RELEASED:-}" ]; then
  IPFS_KIT_RELEASED=$HOME_OF_OLD/target/debug/ipfs-kit
  if [ ! -x "$IPFS_KIT_RELEASED" ] || [ ! -d "$SOURCE" ]; then
    git cat-file -e "$RELEASE^{commit}" 2>/dev/null || {
      echo "LOUD  today's build was NOT tried with the first release: commit $RELEASE is not in this clone (is it shallow?)"; exit 77; }
    began=$SECONDS
    rm -rf "$HOME_OF_OLD"
    mkdir -p "$SOURCE"
    git archive "$RELEASE" | tar -x -C "$SOURCE"
    # After an upgrade of one of these crates, the release is built with its own.
    [ -n "$(comm -23 <(formats "$SOURCE/Cargo.lock") <(formats Cargo.lock))" ] || share_dependencies
    tests/rigs/share_build.sh "$HOME_OF_OLD/target"
    # Built as a test and without debug information, as its dependencies were; this builds the binary too.
    (cd "$SOURCE" &&
      CARGO_TARGET_DIR=$HOME_OF_OLD/target CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0 cargo test --locked --no-run --test architecture)
    echo "building $RELEASE took $((SECONDS - began)) s"
  fi
fi
[ "${1:-}" != build ] || exit 0
export IPFS_KIT_RELEASED
cargo test --locked --test integration a_cluster_of_two_builds -- --nocapture
