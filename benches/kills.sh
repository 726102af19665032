#!/bin/bash
# Kills the leader and measures from SIGKILL to the next acknowledged write, and to the end of a leecher's task: three masters, a worker and a leecher as processes.
#   kills.sh [KILLS [etcd]]     default 50; `etcd` does the same with three servers of etcd afterwards, and needs Go
. "$(dirname "$0")/lib.sh"
KILLS=${1:-50}
start_cluster

masters=(m1 m2 m3)
times=()
for ((kill = 1; kill <= KILLS; kill++)); do
  # Any running master can answer; the leader is found by its peer id.
  leader=''
  for ((try = 0; try < 200; try++)); do
    id=$(kit l1 cluster status --format json 2>/dev/null | jq -r '.leader // empty')
    for name in "${masters[@]}"; do [ "${PEER_OF[$name]}" = "$id" ] && leader=$name; done
    [ -n "$leader" ] && kill -0 "${PID_OF[$leader]}" 2>/dev/null && break
    leader=''; sleep 0.1
  done
  [ -n "$leader" ] || { echo "no leader before kill $kill"; exit 1; }
  for name in "${masters[@]}"; do [ "$name" != "$leader" ] && survivor=$name; done
  kill -9 "${PID_OF[$leader]}"
  begin=$(now_ns)
  disown "${PID_OF[$leader]}" 2>/dev/null
  { kit l1 task submit noop --direct --wait --timeout 20 >/dev/null && echo $((($(now_ns) - begin) / 1000000)); } >>"$SCRATCH/tasks" &
  task=$!
  # Repeats one write on a surviving master until it is acknowledged.
  while ! kit "$survivor" task submit noop --direct --timeout 5 >/dev/null 2>"$SCRATCH/kill.err"; do
    [ $(($(now_ns) - begin)) -lt 20000000000 ] || { echo "kill $kill: no write for 20 s:"; cat "$SCRATCH/kill.err"; exit 1; }
  done
  times+=($((($(now_ns) - begin) / 1000000)))
  wait "$task" || { echo "kill $kill: the leecher's task has failed"; exit 1; }
  wait_gone "${PID_OF[$leader]}" 20
  # It restarts on its old addresses, as a configured master does. Just after a start it may still report itself as the leader.
  mapfile -t listens < <(sed -n 's/^Swarm listening on //p' "$SCRATCH/$leader.log" | sed 's#/p2p/.*##')
  start_daemon "$leader" --dht-namespace bench-$$ $(printf -- '--swarm %s ' "${listens[@]}") || exit 1
  follows() { kit "$leader" cluster status --format json | jq_true --arg me "${PEER_OF[$leader]}" '.leader != null and .leader != $me'; }
  wait_for 100 follows || { echo "kill $kill: $leader does not follow"; exit 1; }
done
echo "<!-- $(machine) -->"
read -r med max <<<"$(stats "${times[@]}")"
echo "| leader killed (SIGKILL) to the next acknowledged write, $KILLS kills, 3 masters, ms | median | max |"
echo "|---|---|---|"
echo "| heartbeat 100 ms, election 400-800 ms | $med | $max |"
read -r med max <<<"$(stats $(cat "$SCRATCH/tasks"))"
echo "| to the end of a task that a leecher submits at the kill | $med | $max |"
[ "${2:-}" = etcd ] || exit 0

(cd "$ROOT/benches/etcd" && go build -o "$SCRATCH/etcd" .) || exit 1
PORT=$((20000 + $$ % 9000)) times=()
etcd() { "$SCRATCH/etcd" "$@" 2>"$SCRATCH/etcd.err" || { tail -n 3 "$SCRATCH/etcd.err" >&2; exit 1; }; }
serve() { "$SCRATCH/etcd" server "$1" $PORT "$SCRATCH/etcd-$1" >"$SCRATCH/etcd-$1.log" 2>&1 & PIDS+=("$!") PID_OF[$1]=$!; disown; }
for n in 0 1 2; do serve $n; done
for ((kill = 1; kill <= KILLS; kill++)); do
  for n in 0 1 2; do etcd put $((PORT + n)); done
  leader=$(etcd leader $PORT) || exit 1
  kill -9 "${PID_OF[$leader]}"
  begin=$(now_ns)
  etcd put $((PORT + (leader + 1) % 3))
  times+=($((($(now_ns) - begin) / 1000000)))
  serve "$leader"
done
read -r med max <<<"$(stats "${times[@]}")"
echo "| etcd with its default timers | $med | $max |"
