#!/bin/bash
# Kubo (IPFS_BIN) reads a spread pin: through a small member's RPC, and as a peer that knows only that member.
# It runs in a network namespace of its own, so that no default of either program reaches a public service.
# shellcheck disable=SC2317 # `check` calls the functions
[ -x "${IPFS_BIN:-}" ] || { echo "LOUD  Kubo is left out: IPFS_BIN names no ipfs binary"; exit 77; }
[ -z "${IN_NAMESPACE:-}" ] && IN_NAMESPACE=1 exec unshare --map-root-user --net bash "$0" "$@"
ip link set lo up || exit 1
. "$(dirname "$0")/../rigs/lib.sh"
export IPFS_TELEMETRY=off

kubo() { IPFS_PATH=$SCRATCH/kubo timeout 120 "$IPFS_BIN" "$@"; }
start_member() { # NAME ROLE CAPACITY
  local token
  token=$(kit small cluster token create --role "$2" --format json | jq -r .token)
  IPFS_KIT_STORAGE_MAX=$3 start_daemon "$1" --gateway off --join "${SWARM_OF[small]}" --token "$token" --role "$2"
}
has_capacities() { kit small cluster usage --format json | jq_true '[.members[].disk_total | numbers] | length == 4'; }
is_spread() { kit small cluster pin status "$ROOT" --format json | jq_true '.complete == 2 and .parts'; }
is_announced() { # by two workers, for each file
  local cid
  for cid in $FILES; do
    [ "$(kit small routing findprovs "$cid" | grep -c -e "${PEER_OF[w1]}" -e "${PEER_OF[w2]}" -e "${PEER_OF[w3]}")" -ge 2 ] || return 1
  done
}
reads() { rm -rf "$SCRATCH/out" && kubo "$@" get -o "$SCRATCH/out" "$ROOT" && diff -r "$SCRATCH/in" "$SCRATCH/out"; }

mkdir "$SCRATCH/in"
for number in $(seq 40); do make_file "$SCRATCH/in/$number" 500000 "$number"; done
make_file "$SCRATCH/in/large" 20000000 99

IPFS_KIT_STORAGE_MAX=16MiB start_daemon small --gateway off && found_cluster topics kit small || exit 1
for name in w1 w2 w3; do start_member $name worker 48MiB || exit 1; done
wait_for 600 has_capacities && start_member source leecher 1GiB || exit 1
ROOT=$(kit source add -rQ "$SCRATCH/in")
FILES=$(kit source refs "$ROOT") && [ -n "$FILES" ] || exit 1
kit small cluster pin add "$ROOT" >/dev/null && wait_for 1200 is_spread && stop_daemon source || exit 1
check "holders announce the files in their parts" wait_for 300 is_announced

kubo init --profile=test --empty-repo >/dev/null && kubo config --json Bootstrap '[]' && kubo config Routing.Type dhtclient || exit 1
check "Kubo's command line reads through the small member" reads --api "${API_OF[small]}"

IPFS_PATH=$SCRATCH/kubo "$IPFS_BIN" daemon >"$SCRATCH/kubo.log" 2>&1 </dev/null &
PIDS+=("$!")
wait_for 300 grep -q '^Daemon is ready' "$SCRATCH/kubo.log" && kubo swarm connect "${SWARM_OF[small]}" >/dev/null || exit 1
check "a Kubo that knows only the small member reads the whole" reads
verdict "spread"
