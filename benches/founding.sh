#!/bin/bash
# Measures the time from starting three masters and two workers on empty disks until they are ready, alternating with the
# static bootstrap of three etcd members. Needs Go, unless ETCD names an etcd binary.
#   founding.sh [ROUNDS]     default 5
. "$(dirname "$0")/lib.sh"
ROUNDS=${1:-5} PORT=$((20000 + $$ % 9000))
[ -n "${ETCD:-}" ] || (cd "$ROOT/benches/etcd" && go build -o "$SCRATCH/etcd" .) || exit 1
"$BIN" cluster secret | tee "$SCRATCH/master" | "$BIN" cluster secret --role worker --from - >"$SCRATCH/worker" || exit 1
at() { echo "127.0.0.1:$((PORT + $1))"; }
IPFS_KIT_CLUSTER_JOIN=$(at 10),$(at 11),$(at 12)
export IPFS_KIT_CLUSTER_JOIN IPFS_KIT_CLUSTER_EXPECT=3

await() { # N PATH PATTERN [COUNT]: until the answer of process N has the pattern that often
  local end=$((SECONDS + 30))
  until [ "$(curl -sf -m 1 --noproxy '*' "http://$(at "$1")$2" | grep -o "$3" | wc -l)" = "${4:-1}" ]; do
    [ "$SECONDS" -lt "$end" ] || { echo "$2 never had $3"; tail "$SCRATCH/log"; exit 1; }
    sleep 0.02
  done
}
elapsed() { echo $((($(now_ns) - BEGAN) / 1000000)); }
reset() { { kill -9 "${PIDS[@]}"; wait; } 2>/dev/null; PIDS=(); rm -r "$SCRATCH/data"; }
etcd_member() {
  [ -n "${ETCD:-}" ] || exec "$SCRATCH/etcd" server "$1" $PORT "$SCRATCH/data/$1"
  exec "$ETCD" --name "$1" --data-dir "$SCRATCH/data/$1" --{listen,advertise}-client-urls="http://$(at "$1")" \
    --{listen,initial-advertise}-peer-urls="http://$(at "1$1")" \
    --initial-cluster "0=http://$(at 10),1=http://$(at 11),2=http://$(at 12)"
}

ROLES=(master master master worker worker) READY=() VOTING=() THEIRS=()
for ((round = 0; round < ROUNDS; round++)); do
  BEGAN=$(now_ns)
  for n in "${!ROLES[@]}"; do
    IPFS_KIT_CLUSTER_SECRET_FILE=$SCRATCH/${ROLES[n]} "$BIN" "${ROLES[n]}" --repo "$SCRATCH/data/$n" --gateway off \
      --api "$(at "$n")" --swarm "$(at "1$n")" >>"$SCRATCH/log" 2>&1 &
    PIDS+=("$!")
  done
  for n in "${!ROLES[@]}"; do await "$n" /ready '"ready":true'; done
  READY+=("$(elapsed)")
  await 0 /api/v2/cluster/status '"voter":true' 3
  VOTING+=("$(elapsed)")
  reset

  BEGAN=$(now_ns)
  for n in 0 1 2; do etcd_member $n >>"$SCRATCH/log" 2>&1 & PIDS+=("$!"); done
  for n in 0 1 2; do await $n /health '"health":"true"'; done
  THEIRS+=("$(elapsed)")
  reset
done

cell() { stats "$@" | awk '{printf "%.2f (%.2f)", $1 / 1000, $2 / 1000}'; }
echo "<!-- $(machine) -->"
echo "| from the start until | ipfs-kit, five processes: median (slowest), s | etcd, three processes |"
echo "|---|---|---|"
echo "| all are ready | $(cell "${READY[@]}") | $(cell "${THEIRS[@]}") |"
echo "| three also vote | $(cell "${VOTING[@]}") | $(cell "${THEIRS[@]}") |"
