#!/usr/bin/env bash
# Runs clippy or rustdoc on the workspace in the current folder, against the dependencies that `cargo test` has built.
# `cargo clippy` and `cargo doc` would first check all dependencies again, which takes longer than their own work.
#   inspect.sh clippy                 lints all targets
#   inspect.sh docs FOLDER FLAG…      documents the libraries in FOLDER, with these flags of rustdoc
# Both see all features, and fail on a warning.
# Clippy reads each library once, with its unit tests. Their users get the libraries that `cargo test` has built, whose
# warnings count too: only there does the compiler see that nothing but a test uses an item.
set -eu
if [ -z "${INSPECT:-}" ]; then
  [[ ${1:-} = clippy || (${1:-} = docs && $# -ge 2) ]] || { echo "usage: inspect.sh clippy | docs FOLDER FLAG…" >&2; exit 2; }
  # A release that is one crate has no library to build first.
  if [ -f src/store/Cargo.toml ]; then
    built=$(cargo build --locked --lib --message-format json) || failed=1
    warnings=$(jq -r 'select(.reason == "compiler-message").message.rendered' <<<"$built")
    [ -z "$warnings${failed:-}" ] || { echo "$warnings" >&2; exit 1; }
    INSPECT_LIBRARIES=$(jq -r 'select(.reason == "compiler-artifact" and (.package_id | startswith("path+")))
      | "\(.target.name)=\(.filenames[] | select(endswith(".rmeta")))"' <<<"$built")
    export INSPECT_LIBRARIES
  fi
  INSPECT=$1 INSPECT_OUT=${2:-} INSPECT_FLAGS=${*:3} RUSTC_WORKSPACE_WRAPPER=$(realpath "$0") \
    exec cargo build --locked --all-targets --all-features --keep-going
fi

# Cargo calls this script in place of the compiler, for the workspace's own targets. It never finds their outputs, so it
# calls again in every run.
[[ ${CARGO_CRATE_NAME:-} =~ ^(build_script_build)?$ ]] && exec "$@"
shift
flags=()
while [ $# -gt 0 ]; do
  case $1 in
  --emit=*) ;;
  --out-dir) out=$2; shift ;;
  ipfs_kit*=* | test_support=*) flags+=("$(grep "^${1%%=*}=" <<<"${INSPECT_LIBRARIES:-}" || true)") ;;
  *) flags+=("$1") ;;
  esac
  shift
done
# Each library is in a folder of its own, and may depend on the others.
while IFS='=' read -r _ library; do
  [ -z "$library" ] || flags+=(-L "dependency=${library%/*}")
done <<<"${INSPECT_LIBRARIES:-}"

if [[ " ${flags[*]} " != *" --crate-type lib "* || $CARGO_CRATE_NAME = test_support ]]; then
  [ "$INSPECT" != clippy ] || exec clippy-driver "${flags[@]}" --emit=dep-info,metadata --out-dir "$out" -D warnings
elif [[ $INSPECT = docs && $CARGO_CRATE_NAME != simulation ]]; then
  read -ra more <<<"$INSPECT_FLAGS"
  # Only rustdoc gets unstable features, for its JSON: setting them for the compiler would rebuild every dependency.
  RUSTC_BOOTSTRAP=1 exec rustdoc "${flags[@]}" --out-dir "$INSPECT_OUT" -D warnings "${more[@]}"
fi
