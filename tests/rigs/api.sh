#!/usr/bin/env bash
# Checks that programs for releases still compile: api.py compares their public API with today's, and their
# examples are compiled against today's library. Their sources come from this repository's history.
#   api.sh COMMIT…
set -eu
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
TARGET=${CARGO_TARGET_DIR:-$PWD/target}
HERE=$TARGET/api
INSPECTOR=$PWD/tests/rigs/inspect.sh
ONLY_SIGNATURES='.external_crates |= map_values({name})
  | .index |= with_entries(select(.value.inner.impl.blanket_impl == null) | del(.value.docs, .value.links, .value.span))
  | .index |= map_values(.attrs |= map(strings))'
rm -rf "$HERE" && mkdir -p "$HERE"

described() { # described NAME FLAG…: writes the public API of the package in the current folder as JSON
  "$INSPECTOR" docs "$HERE/$1" -Z unstable-options --output-format json --cap-lints allow "${@:2}"
}

# recorded COMMIT: unpacks the description of a release. Making one takes minutes, so it is kept for each compiler.
recorded() {
  local record old=$TARGET/released/$1
  record=tests/fixtures/api/$1-rust-$(rustc --version | cut -d' ' -f2).json.xz
  if [ ! -f "$record" ]; then
    (cd "$old/source" && CARGO_TARGET_DIR=$old/target CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0 described "$1")
    jq -c "$ONLY_SIGNATURES" "$HERE/$1/ipfs_kit.json" >"$HERE/$1.json"
    xz <"$HERE/$1.json" >"$record"
    echo "LOUD  $record is new: commit it"
  fi
  mkdir -p "$HERE/$1" && xz -d <"$record" >"$HERE/$1/ipfs_kit.json"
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
for folder in "$TARGET"/debug/build/*/*/out; do libraries+=("-Ldependency=$folder"); done

for release in "${@:?usage: api.sh COMMIT…}"; do
  IPFS_KIT_RELEASED= tests/rigs/released.sh "$release" source
  recorded "$release"
  python3 tests/rigs/api.py "$HERE/$release" "$HERE/today"
  for example in "$TARGET/released/$release"/source/examples/*.rs; do
    rustc --edition 2024 -A deprecated --emit metadata --out-dir "$HERE" "${libraries[@]}" "$example"
  done
done
echo "the API of each release is there, and its examples compile: $*"
