# shellcheck shell=bash
# The task queue of benches/nats, for the scripts that compare with it. Sourced after lib.sh; needs Go.

NATS_PORT=$((20000 + $$ % 9000)) NATS_WORKERS=0
(cd "$ROOT/benches/nats" && go build -o "$SCRATCH/nats" .) || exit 1

nats_process() { "$SCRATCH/nats" "$@" >>"$SCRATCH/nats.log" 2>&1 & PIDS+=("$!"); }

start_nats() { for n in 0 1 2; do nats_process server $n $NATS_PORT "$SCRATCH/nats-$n"; done; }

# nats_workers COUNT: starts workers until there are that many.
nats_workers() {
  for (( ; NATS_WORKERS < $1; NATS_WORKERS++)); do nats_process batching "nats://127.0.0.1:$((NATS_PORT + NATS_WORKERS % 3))"; done
}

# nats_load CLIENTS SECONDS: runs a client without batch publishing and one with it, and prints the rate and p99 of the faster.
nats_load() {
  local url=nats://127.0.0.1:$((NATS_PORT + 2)) single batched
  single=$("$SCRATCH/nats" load "$url" "$1" "$2") && batched=$("$SCRATCH/nats" batches "$url" "$1" "$2") || return 1
  printf '%s\n' "$single" "$batched" | sort -n | tail -n 1
}
