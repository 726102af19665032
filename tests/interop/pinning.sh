#!/bin/bash
# The Pinning Service API with Kubo, where IPFS_BIN names an `ipfs` binary: Kubo's client against a lone node and a cluster,
# and Kubo's command line on our `pin/remote` routes.
# shellcheck source=/dev/null disable=SC2317 # `check` calls the functions.
. "$(dirname "$0")/../rigs/lib.sh"
[ -x "${IPFS_BIN:-}" ] || { echo "LOUD  Kubo is left out: IPFS_BIN names no ipfs binary"; exit 77; }
cd "$SCRATCH" || exit 1
export IPFS_PATH=$SCRATCH/kubo IPFS_TELEMETRY=off
kubo() { "$IPFS_BIN" --timeout 60s "$@"; }
ours() { IPFS_PATH=$SCRATCH/none kubo --api "${API_OF[client]}" "$@"; }
prints() { local want=$1 got; shift; got=$("$@"); echo "want '$want', got '$got'"; [ -n "$want" ] && [ "$got" = "$want" ]; }
fails_with() { local words=$1; shift; ! "$@" >said 2>&1 && cat said && grep -q -- "$words" said; }

# The profile `test` listens on loopback, and has no bootstrap peers or routers.
kubo init --profile=test --empty-repo >/dev/null || exit 1
kubo config Routing.Type none
"$IPFS_BIN" daemon >kubo.log 2>&1 </dev/null &
PIDS+=("$!")
for name in lone master client; do start_daemon $name || exit 1; done
kit master cluster init --public >/dev/null || exit 1
start_daemon worker --join "${SWARM_OF[master]}" --token "$(kit master cluster token create --role worker --format json | jq -r .token)" || exit 1
wait_for 300 grep -qs '^Daemon is ready' kubo.log || { cat kubo.log; exit 1; }

register() {
  local key
  key=$(kit "$AT" auth create kubo --scope pinning --max-pins 13 --max-bytes 1MB --format json | jq -r .token) \
    && kubo pin remote service add "$AT" "$(http_of "$AT")/pinning" "$key" && ours pin remote service add "$AT" "$(http_of "$AT")/pinning" "$key"
}
is_stored() { kit "$AT" repo gc && kit "$AT" --offline cat "$CID" | cmp - file; }
is_gone() { kit "$AT" repo gc && ! kit "$AT" --offline block stat "$CID"; }
pins() {
  make_file file 600000 ${#AT} && CID=$(kubo add -Q file) && kubo pin remote add --service "$AT" --name "a b" "$CID" | grep pinned \
    && wait_for 100 is_stored && prints "$CID	pinned	a b" kubo pin remote ls --service "$AT" --cid "$CID" --name "a b"
}
count() { kubo pin remote ls --service "$AT" | sort -u | wc -l; }
# Kubo asks for ten at a time.
pages() {
  for n in {1..10}; do kubo pin remote add --service "$AT" --background --name "n$n" bafkqaaa || return; done
  ours pin remote add --service "$AT" "$(echo "$AT" | ours add -Q)" | grep pinned && wait_for 100 prints 12 count
}
quotas() {
  fails_with "failed to pin" kubo pin remote add --service "$AT" "$CID" \
    && fails_with INSUFFICIENT_FUNDS kubo pin remote add --service "$AT" bafkqaaa && kubo pin remote service ls --stat | grep "^$AT .* 0/0/12/1"
}
same() { prints "$(kubo pin remote "$@")" ours pin remote "$@"; }
alike() { same ls --service "$AT" --status pinned,failed && same service ls --stat && same service ls --stat --enc json; }
removes() {
  fails_with --force ours pin remote rm --service "$AT" --cid bafkqaaa && ours pin remote rm --service "$AT" --name n1 && prints 11 count \
    && kubo pin remote rm --service "$AT" --force && prints 0 count && wait_for 100 is_gone
}
revoked() {
  kit "$AT" auth revoke kubo && fails_with UNAUTHORIZED kubo pin remote ls --service "$AT" && same service ls --stat \
    && kubo pin remote service rm "$AT" && ours pin remote service rm "$AT"
}

for AT in lone worker; do
  check "$AT: is added as a service" register
  check "$AT: fetches and keeps what Kubo pins" pins
  check "$AT: Kubo pages through the pins" pages
  check "$AT: enforces both quotas" quotas
  check "$AT: our routes print what Kubo's do" alike
  check "$AT: pins are removed, and their content" removes
  check "$AT: refuses a revoked token" revoked
done
verdict "pinning with Kubo"
