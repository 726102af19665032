#!/bin/bash
# Measures durable commands a second, alternating with etcd: three processes each, and clients that call the leader. Our
# command is a new pin over HTTP, etcd's a put of a new key over gRPC. Needs Go.
#   etcd.sh [SECONDS [ROUNDS]]     default 4 and 3
. "$(dirname "$0")/lib.sh"
LENGTH=${1:-4} ROUNDS=${2:-3} PORT=$((20000 + $$ % 9000))
ulimit -n 8192
(cd "$ROOT/benches/etcd" && go build -o "$SCRATCH/etcd" .) || exit 1
for n in 0 1 2; do "$SCRATCH/etcd" server $n $PORT "$SCRATCH/etcd-$n" >"$SCRATCH/etcd-$n.log" 2>&1 & PIDS+=("$!"); done
start_cluster
# The pins name content that does not exist, which the worker would search for.
kill "${PID_OF[w1]}" "${PID_OF[l1]}"

echo "<!-- $(machine); etcd $(awk '/etcd\/server/ {print $2}' "$ROOT/benches/etcd/go.mod") -->"
echo "| clients | ipfs-kit, a second (p99, ms) | etcd | times etcd |"
echo "|---|---|---|---|"
for clients in 1 64 1000; do
  for ((round = 0; round < ROUNDS; round++)); do
    "$TOOLS" load "$(http_of m1)" pins $clients "$LENGTH" >>"$SCRATCH/kit.$clients" || exit 1
    "$SCRATCH/etcd" load $PORT $clients "$LENGTH" >>"$SCRATCH/etcd.$clients" || exit 1
  done
  rate_row $clients etcd
done
