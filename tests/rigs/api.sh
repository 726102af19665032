#!/usr/bin/env bash
# Checks that programs for releases still compile: api.py compares their public API with today's, and their
# examples are compiled against today's library. Their sources come from this repository's history.
#   api.sh COMMIT…
set -eu
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
TARGET=${CARGO_TARGET_DIR:-$PWD/target}
HERE=$TARGET/api
INSPECTOR=$PWD/tests/rigs/inspect.sh
rm -rf "$HERE" && mkdir -p "$HERE"

described() { # described NAME FLAG…: writes the public API of the package in the current folder as JSON
  "$INSPECTOR" docs "$HERE/$1" -Z unstable-options --output-format json --cap-lints allow "${@:2}"
}
tests/rigs/api_test.py
# Old names are hidden.
described today --document-hidden-items
tests/rigs/documented.py "$HERE/today"

# With the libraries that the tests use. The build script has some of them too, with fewer features.
mapfile -t libraries < <(cargo test --locked --no-run --test integration --message-format json | jq -rs '
  map(select(.reason == "compiler-artifact") | {name: .target.name, features, file: .filenames[]})
  | map(select(.file | endswith(".rlib")))
  | group_by(.name)[] | max_by(.features | length) | "--extern=\(.name)=\(.file)"')
for release in "${@:?usage: api.sh COMMIT…}"; do
  IPFS_KIT_RELEASED= tests/rigs/released.sh "$release" source
  old=$TARGET/released/$release
  (cd "$old/source" && CARGO_TARGET_DIR=$old/target CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0 described "$release")
  python3 tests/rigs/api.py "$HERE/$release" "$HERE/today"
  for example in "$old"/source/examples/*.rs; do
    rustc --edition 2024 -A deprecated --emit metadata --out-dir "$HERE" -L "dependency=$TARGET/debug/deps" \
      "${libraries[@]}" "$example"
  done
done
echo "the API of each release is there, and its examples compile: $*"
