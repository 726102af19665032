#!/bin/bash
# A Go program that knows the protocols only submits a task over gossipsub, checks its receipts and reads the result.
#   pubsub.sh [open|topics|private]     the cluster's privacy (topics); EXAMPLES may name those of a release
. "$(dirname "$0")/../rigs/lib.sh"
MODE=${1:-topics}
PROGRAM=$SCRATCH/pubsub
(cd "${EXAMPLES:-$ROOT/examples}/pubsub" && go vet . && go build -o "$PROGRAM" .) || { echo "examples/pubsub does not build"; exit 1; }
start_daemon node || exit 1
found_cluster "$MODE" kit node || exit 1
TOKEN=$(kit node cluster token create --role leecher)
printf 'four words are here\n' >"$SCRATCH/words"
CID=$(kit node add -q "$SCRATCH/words")
submit() { "$PROGRAM" -member "${SWARM_OF[node]}" -token "$TOKEN" "$@" 2>"$SCRATCH/said"; }
counts() { [ "$(submit -kind word-count -input "$CID" -param b=2 -param aa=1 | jq -r .words)" = 4 ] && grep "accepted at log index" "$SCRATCH/said"; }
fails() { ! submit -kind word-count && grep -q 'need the CID of an input' "$SCRATCH/said"; }
check "a Go program submits a task over gossipsub and reads its result" counts
check "and is told why a task fails" fails
start_daemon worker --join "${SWARM_OF[node]}" --token "$(kit node cluster token create --role worker)" || exit 1
printf 'these are four longer-words\n' >"$SCRATCH/words"
CID=$(kit worker add -q "$SCRATCH/words")
check "and reads a result that only a worker has" counts

kit node cluster rekey --confirm >/dev/null 2>&1 || exit 1
is_refused() { ! submit -kind noop && grep -q "no member of the token's cluster" "$SCRATCH/said"; }
check "after a new key its token is refused" is_refused
TOKEN=$(kit node cluster token create --role leecher)
check "and it joins again with a new one" counts
verdict "interop pubsub ($MODE)"
