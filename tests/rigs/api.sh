#!/usr/bin/env bash
# Checks that programs for the first release still compile: api.py compares its public API with today's, and its
# examples are compiled against today's library. The release is built from this repository's history.
set -eu
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
TARGET=${CARGO_TARGET_DIR:-$PWD/target}
HERE=$TARGET/api
IPFS_KIT_RELEASED= tests/rigs/released.sh build
RELEASED=$TARGET/released
INSPECTOR=$PWD/tests/rigs/inspect.sh
rm -rf "$HERE" && mkdir -p "$HERE"

described() { # described NAME FLAG…: writes the public API of the package in the current folder as JSON
  "$INSPECTOR" docs "$HERE" -Z unstable-options --output-format json --cap-lints allow "${@:2}"
  mv "$HERE/ipfs_kit.json" "$HERE/$1.json"
}
(cd "$RELEASED/source" && CARGO_TARGET_DIR=$RELEASED/target CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0 described released)
# Old names are hidden.
described today --document-hidden-items
python3 tests/rigs/api.py "$HERE/released.json" "$HERE/today.json"

# With the libraries that the tests use. The build script has some of them too, with fewer features.
mapfile -t libraries < <(cargo test --locked --no-run --test integration --message-format json | jq -rs '
  map(select(.reason == "compiler-artifact") | {name: .target.name, features, file: .filenames[]})
  | map(select(.file | endswith(".rlib")))
  | group_by(.name)[] | max_by(.features | length) | "--extern=\(.name)=\(.file)"')
for example in "$RELEASED"/source/examples/*.rs; do
  rustc --edition 2024 -A deprecated --emit metadata --out-dir "$HERE" -L "dependency=$TARGET/debug/deps" \
    "${libraries[@]}" "$example"
done
echo "the API of 7db4378 is there, and its $(find "$RELEASED/source/examples" -name '*.rs' | wc -l) examples compile"
