#!/usr/bin/env bash
# A worker for aarch64, under qemu-user, joins a master for x86-64, keeps a pin and runs a built-in task.
#   tests/rigs/aarch64.sh BINARY    the one for aarch64, which cross.sh builds; IPFS_KIT_BIN names the other
# Needs user namespaces, iproute2, and Debian's qemu-user and libc6-arm64-cross.
# shellcheck source=lib.sh disable=SC2317
ARM=$(realpath -e "${1:?name the binary for aarch64}") || exit 1
[ -n "${OWN_NETWORK:-}" ] || OWN_NETWORK=1 exec unshare --map-root-user --net "$0" "$@"
ip link set lo up || exit 1
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
set -o pipefail
# An emulated development build is slow.
export IPFS_KIT_CLUSTER_TIMING=wan
EMULATED=(qemu-aarch64 -cpu cortex-a72 -L /usr/aarch64-linux-gnu "$ARM" --repo "$SCRATCH/worker")

master() { kit master --timeout 5m "$@"; }
worker() { "${EMULATED[@]}" --timeout 5m "$@"; }
is_member() { master cluster peers | grep -F "$WORKER"; }

has_copy() {
  # shellcheck disable=SC2016 # jq expands it.
  master cluster pin status "$CID" --format json | jq_true --arg peer "$WORKER" 'any(.. | objects; .peer == $peer and .state == "pinned")'
}

joins() {
  local token
  token=$(master cluster token create --role worker --format json | jq_true -r .token) || return
  "${EMULATED[@]}" daemon --api 127.0.0.1:0 --gateway off --swarm /ip4/127.0.0.1/tcp/0 \
    --join "${SWARM_OF[master]}" --token "$token" --role worker >"$SCRATCH/worker.log" 2>&1 &
  WORKER_PID=$!
  PIDS+=("$WORKER_PID")

  wait_for 3000 grep -q '^Daemon is ready\|^error' "$SCRATCH/worker.log"
  cat "$SCRATCH/worker.log"
  kill -0 "$WORKER_PID" && WORKER=$(worker id --format json | jq_true -r .id) && wait_for 1800 is_member
}

copies_a_pin() { master cluster pin add "$CID" && wait_for 1800 has_copy; }

runs_a_task() {
  local task
  task=$(master task submit hash "$CID" --wait --format json) || return
  echo "$task"
  [ "$(jq -r .worker <<<"$task")" = "$WORKER" ] &&
    master task result "$(jq -r .id <<<"$task")" | grep -F "$(sha256sum <"$SCRATCH/file" | cut -d' ' -f1)"
}

keeps_the_pin() {
  worker repo gc && kill "$WORKER_PID" && wait "$WORKER_PID" && worker --offline cat "$CID" | cmp - "$SCRATCH/file"
}

repo_is_portable() { "$BIN" --repo "$SCRATCH/worker" --offline cat "$CID" | cmp - "$SCRATCH/file"; }

make_file "$SCRATCH/file" 1000000 1
start_daemon master --gateway off && master cluster init >/dev/null && CID=$(master add -q "$SCRATCH/file") || exit 1

check "the aarch64 worker joins" joins
[ "$FAILED" = 0 ] || verdict aarch64
check "it copies a pin" copies_a_pin
check "it runs the task 'hash', with the result of sha256sum" runs_a_task
check "it reads the pin offline after a garbage collection" keeps_the_pin
check "the x86-64 binary reads its repo" repo_is_portable
verdict aarch64
