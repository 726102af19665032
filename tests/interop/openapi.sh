#!/bin/bash
# schemathesis (PyPI) sends generated requests to every route of /api/v2, and compares the replies with /openapi.json.
# Run as root: the daemon gets a network namespace with loopback only. SEED and EXAMPLES vary the run.
# shellcheck source=tests/rigs/namespaces.sh disable=SC2317 # `check` calls the functions.
. "$(dirname "$0")/../rigs/namespaces.sh"
HERE=$ROOT/tests/interop/openapi
VENV=${CARGO_TARGET_DIR:-$ROOT/target}/ci-tools/openapi
bash "$HERE/../venv.sh" openapi "$VENV" || exit 1
machine node
run_daemon node "env IPFS_KIT_API_AUTH=required IPFS_KIT_TIMEOUT=1s ipfs-kit daemon" || exit 1
TOKEN=$(on node "ipfs-kit auth create schemathesis --scope admin")
CID=$(on node "echo three short words | ipfs-kit add -q")
on node "ipfs-kit cluster init && ipfs-kit cluster pin add $CID --copies 1 && ipfs-kit meta put $CID --title words && ipfs-kit repo export export" >/dev/null || exit 1
TASK=$(on node "ipfs-kit task submit word-count $CID --wait --format json" | jq -r .id)
PEER=$(on node "ipfs-kit id --format json" | jq -r .id)

generate() {
  on node "CID=$CID TASK=$TASK PEER=$PEER SCHEMATHESIS_HOOKS=$HERE/hooks.py timeout 900 $VENV/bin/st \
    --config-file $HERE/schemathesis.toml run http://127.0.0.1:5001/openapi.json -H 'Authorization: Bearer $TOKEN' \
    --seed ${SEED:-1} --max-examples ${EXAMPLES:-10} --exclude-by '/x-endless == true' ${*@Q}"
}
# These would take the cluster from the other routes, so they come last.
LAST='cluster/(leave|remove|set-role|drain)'
export CHECK_LINES=200
check "routes that read" generate --include-name-regex '^GET /api/v2/'
check "routes that change" generate --include-name-regex "^POST /api/v2/(?!$LAST)"
check "routes that end the membership" generate --include-name-regex "^POST /api/v2/$LAST"
check "the daemon still answers" on node "ipfs-kit swarm peers"
check "nothing has panicked" test -z "$(grep panicked "$LOG")"
awk '{ all[$1 $2] } $3 == 200 { ok[$1 $2] } END { for (r in all) n++; for (r in ok) m++; print NR " requests to " n " routes, " m " of which also succeeded" }' "$SCRATCH/node/calls"
verdict "OpenAPI, seed ${SEED:-1}"
