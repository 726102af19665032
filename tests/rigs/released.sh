#!/usr/bin/env bash
# Restores the backups of a release, and opens what it has stored. For the previous release, also runs its masters and today's in
# one cluster: joins both ways, leaders of both builds, a rolling upgrade; and its pubsub examples with today's daemons.
# Builds that release from this repository's history into target/released/COMMIT, with the dependencies that the tests have compiled,
# and runs the tests of tests/integration/released.rs with it, on loopback. IPFS_KIT_RELEASED may name an existing
# binary instead. The repos and buckets of a release with tiers are tried by tier_losses.py.
#   released.sh COMMIT [source|build]    `source` stops before the build, `build` after it
set -eu
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
FIRST=7db4378 PREVIOUS=25a2ea1 RELEASE=${1:?usage: released.sh COMMIT [source|build]}
TARGET=${CARGO_TARGET_DIR:-$PWD/target}
HOME_OF_OLD=$TARGET/released/$RELEASE
SOURCE=$HOME_OF_OLD/source

# The crates that decide what the release sends and stores, a line each: NAME VERSION.
formats() {
  git show "$RELEASE:Cargo.lock" | grep -A1 -E '^name = "(libp2p.*|openraft.*|ciborium|redb|sled)"' | grep -v '^--' | cut -d'"' -f2 | paste - -
}

# The versions that the release asks for, a line each: NAME REQUIREMENT.
requirements() { git show "$RELEASE:Cargo.toml" | sed -nE '/^\[dependencies\]/,$s/^([a-z0-9_-]+) = (\{ version = )?"([=0-9][^"]*)".*/\1 \3/p'; }

# Gives the release today's compiler and list of dependencies, so that cargo selects the same features and compiles few of
# them again. It keeps its own version of a crate that has changed incompatibly since, or that decides a format.
share_dependencies() {
  local name version
  {
    git show "$RELEASE:Cargo.toml" | sed '/^\[dependencies\]/q'
    echo 'libp2p-connection-limits = "0.7"'
    echo 'sha3 = { version = "0.11", default-features = false }'
    echo 'parquet = { workspace = true, optional = true }'
    sed '1,/^\[dependencies\]/d' tests/support/Cargo.toml
    sed -n '/^\[workspace.dependencies\]/,$p' Cargo.toml | grep -vE '^(package\.)?(ipfs-kit-|test-support)'
  } >"$SOURCE/Cargo.toml"
  if [ "$RELEASE" = $FIRST ]; then
    # In place of its build script's dependencies.
    CARGO_TARGET_DIR=$TARGET/ci-tools/proto cargo run -q --locked --manifest-path proto/generate/Cargo.toml -- "$SOURCE/proto"
    for types in "$SOURCE"/proto/*.rs; do mv "$types" "$SOURCE/proto/ipfs_kit.${types##*/}"; done
    echo 'fn main() { println!("cargo:rustc-env=OUT_DIR={}/proto", env!("CARGO_MANIFEST_DIR")); }' >"$SOURCE/build.rs"
    sed -i 's/"identify",/"kad", &/' "$SOURCE/Cargo.toml"
  fi

  while read -r name version; do
    sed -i -E "s/^($name = (\{ version = )?)\"[^\"]*\"/\1\"$version\"/" "$SOURCE/Cargo.toml"
  done < <(requirements)
  cp Cargo.lock rust-toolchain.toml "$SOURCE/"
  (cd "$SOURCE" && cargo update -q --workspace)

  # Backwards, since openraft-rt needs a matching openraft-macros.
  while read -r name version; do
    grep -A1 -Fx "name = \"$name\"" "$SOURCE/Cargo.lock" | grep -qFx "version = \"$version\"" ||
      (cd "$SOURCE" && cargo update -q "$name" --precise "$version")
  done < <(formats | tac)
}

# A release that is a workspace keeps its manifests. With today's compiler and profiles, it shares the dependencies that have not
# changed since.
share_profiles() {
  {
    git show "$RELEASE:Cargo.toml" | sed '/^\[profile\./,$d'
    sed -n '/^\[profile\./,$p' Cargo.toml
  } >"$SOURCE/Cargo.toml"
  cp rust-toolchain.toml "$SOURCE/"
}

if [ -z "${IPFS_KIT_RELEASED:-}" ]; then
  IPFS_KIT_RELEASED=$HOME_OF_OLD/target/debug/ipfs-kit
  if [ ! -d "$HOME_OF_OLD/target" ]; then
    git cat-file -e "$RELEASE^{commit}" 2>/dev/null || {
      echo "LOUD  today's build was NOT tried with a release: commit $RELEASE is not in this clone (is it shallow?)"; exit 77; }
    rm -rf "$HOME_OF_OLD"
    mkdir -p "$SOURCE"
    git archive "$RELEASE" | tar -x -C "$SOURCE"
    if [ -f "$SOURCE/src/common/Cargo.toml" ]; then share_profiles; else share_dependencies; fi
    tests/rigs/share_build.sh "$HOME_OF_OLD/target"
  fi
  [ "${2:-}" != source ] || exit 0
  # The binary is built for an empty test, and so with the features that its dependencies were built with.
  [ -x "$IPFS_KIT_RELEASED" ] || (cd "$SOURCE" && touch tests/empty.rs &&
    CARGO_TARGET_DIR=$HOME_OF_OLD/target CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0 cargo test --locked --no-run --test empty)
fi
[ "${2:-}" != build ] || exit 0
export IPFS_KIT_RELEASED
tests=(backups_of_a_released_build)
[[ $RELEASE != "$PREVIOUS"* ]] || tests+=(a_cluster_of_two_builds)
# These try the migrations from the release that had jobs and models, but could not remove them.
if "$IPFS_KIT_RELEASED" model --help >/dev/null 2>&1 && ! "$IPFS_KIT_RELEASED" model rm --help >/dev/null 2>&1; then
  tests+=(jobs_of_a_released_build versions_of_a_released_build)
fi
listed=$(cargo test --locked --test integration -- --list)
for name in "${tests[@]}"; do [[ $listed == *"$name"* ]] || { echo "FAIL  no test matches $name"; exit 1; }; done
cargo test --locked --test integration -- --ignored --nocapture "${tests[@]}"
if "$IPFS_KIT_RELEASED" tier recover --help >/dev/null 2>&1; then
  IPFS_KIT_BIN=$TARGET/debug/ipfs-kit tests/rigs/tier_losses.py --server garage released
fi
if [[ $RELEASE == "$PREVIOUS"* ]]; then
  IPFS_KIT_BIN=$TARGET/debug/ipfs-kit tests/rigs/libraries.py released_results
  for rig in pubsub pubsub_js; do EXAMPLES=$SOURCE/examples IPFS_KIT_BIN=$TARGET/debug/ipfs-kit tests/interop/$rig.sh private; done
fi
