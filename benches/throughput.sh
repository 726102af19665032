#!/bin/bash
# Measures no-op tasks a second from submission to the durable outcome, on two workers: ours through a leecher with three
# masters, alternating with NATS JetStream (three copies, synced) and Celery (one Redis, synced).
#   throughput.sh [SECONDS [ROUNDS]]     default 4 and 3; needs Go, Python and redis-server
. "$(dirname "$0")/lib.sh"
# shellcheck source=benches/nats.sh
. "$ROOT/benches/nats.sh"
LENGTH=${1:-4} ROUNDS=${2:-3} PORT=$((20000 + $$ % 9000))
command -v redis-server >/dev/null || { echo "redis-server is missing: install it"; exit 1; }
VENV=${CARGO_TARGET_DIR:-$ROOT/target}/ci-tools/celery
python3 -m venv "$VENV" && "$VENV/bin/pip" install -q --disable-pip-version-check 'celery[redis]' || exit 1
behind() { "$@" >>"$SCRATCH/others.log" 2>&1 & PIDS+=("$!"); }
export BROKER=redis://127.0.0.1:$((PORT + 20)) PYTHONPATH=$ROOT/benches/celery PYTHONDONTWRITEBYTECODE=1
behind redis-server --bind 127.0.0.1 --port $((PORT + 20)) --dir "$SCRATCH" --save '' --appendonly yes --appendfsync always
for n in 0 1; do behind "$VENV/bin/celery" -A noop worker -n w$n --without-mingle --without-gossip; done
start_nats
nats_workers 2
start_cluster
start_daemon w2 --dht-namespace bench-$$ --join "${SWARM_OF[m1]}" --token "$(token worker)" || exit 1

echo "<!-- $(machine); NATS $(awk '/nats-server/ {print $2}' "$ROOT/benches/nats/go.mod"); Celery $("$VENV/bin/celery" --version) -->"
echo "| at a time | ipfs-kit, a second (p99, ms) | NATS | times NATS | Celery | times Celery |"
echo "|---|---|---|---|---|---|"
for clients in 1 16 128; do
  for ((round = 0; round < ROUNDS; round++)); do
    "$TOOLS" load "$(http_of l1)" direct $clients "$LENGTH" >>"$SCRATCH/kit.$clients" || exit 1
    [ $clients != 128 ] || "$TOOLS" load "$(http_of l1)" requests $clients "$LENGTH" >>"$SCRATCH/kit.requests" || exit 1
    nats_load $clients "$LENGTH" >>"$SCRATCH/nats.$clients" || exit 1
    "$VENV/bin/python" -m noop $clients "$LENGTH" >>"$SCRATCH/celery.$clients" || exit 1
  done
  rate_row $clients nats celery
done
for side in nats celery; do cp "$SCRATCH/$side.128" "$SCRATCH/$side.requests"; done
rate_row requests nats celery
