#!/bin/bash
# A JavaScript program that knows the protocols only submits tasks over gossipsub, and checks receipts and refusals.
#   pubsub_js.sh [open|topics|private]     the cluster's privacy (topics); EXAMPLES may name those of a release
# shellcheck source=tests/rigs/lib.sh disable=SC2317
. "$(dirname "$0")/../rigs/lib.sh"
MODE=${1:-topics}
EXAMPLE=${EXAMPLES:-$ROOT/examples}/pubsub-js
[ -d "$EXAMPLE/node_modules" ] || npm ci --silent --prefix "$EXAMPLE" || exit 1
start_daemon leader && found_cluster "$MODE" kit leader || exit 1
start_daemon follower --join "${SWARM_OF[leader]}" --token "$(kit leader cluster token create --role master)" --role master || exit 1
TOKEN=$(kit leader cluster token create --role leecher)
printf 'four words are here\n' >"$SCRATCH/words"
CID=$(kit leader add -q "$SCRATCH/words")

submit() { timeout 60 node "$EXAMPLE/main.mjs" --member "${SWARM_OF[follower]}" --token "$TOKEN" "$@"; }
counts() { [ "$(kit leader cat "$(submit --kind word-count --input "$CID" --param b=2 --param aa=1)" | jq -r .words)" = 4 ]; }
fails() {
  local why=$1 said; shift
  ! said=$(submit "$@" 2>&1) && echo "$said" && grep -q "$why" <<<"$said"
}
check "a JavaScript program submits a task over gossipsub" counts
check "and is told why a task fails" fails 'need the CID of an input' --kind word-count
check "and verifies the refusal of a malformed one" fails 'refused (invalid).*lower-case' --kind 'Word Count'
verdict "interop pubsub ($MODE), JavaScript"
