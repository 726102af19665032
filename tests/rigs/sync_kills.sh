#!/bin/bash
# Kills a master at its first, second, … sync, by strace, while the cluster appends, elects and changes its members. After its restart
# every master has every acknowledged pin. Run as root.
#   sync_kills.sh [SYNCS]     default 12; each for the leader and for a follower
. "$(dirname "$0")/../../benches/lib.sh"
start_cluster
pin() { local cid; cid=$(echo "$RANDOM $(now_ns)" | kit m3 add --quiet) && kit m3 cluster pin add "$cid" && echo "$cid" >>"$SCRATCH/acknowledged"; }
lead() { kit m3 cluster transfer-leader "${PEER_OF[$1]}"; [ "$(kit m3 cluster status --format json | jq -r .leader)" = "${PEER_OF[$1]}" ]; }
has_all() { kit "$1" cluster pin ls >"$SCRATCH/listed" && ! grep -vxFf <(grep -o 'Qm[0-9A-Za-z]*' "$SCRATCH/listed") "$SCRATCH/acknowledged"; }
three_masters() { kit m3 cluster status --format json | jq_true '[.members[] | select(.role == "master") | .voter] == [true, true, true]'; }
removed() { kit m3 cluster remove "${PEER_OF[$1]}"; three_masters; }

try() { # VICTIM SYNC
  local guest=guest-$1-$2 listens name
  wait_for 100 lead m1 || return 1
  strace -f -o /dev/null -e trace=fdatasync -e inject=fdatasync:signal=KILL:when="$2" -p "${PID_OF[$1]}" 2>"$SCRATCH/$guest.strace" &
  wait_for 100 grep -q attached "$SCRATCH/$guest.strace" && pin || return 1
  start_daemon "$guest" --dht-namespace bench-$$ --join "${SWARM_OF[m3]}" --token "$MASTER_TOKEN" --role master &&
    wait_for 100 lead m3 && wait_for 100 removed "$guest" && stop_daemon "$guest" || return 1
  for _ in $(seq "$2"); do pin || return 1; done
  wait_gone "${PID_OF[$1]}" 100 || { echo "$1 was not killed"; return 1; }
  mapfile -t listens < <(sed -n 's/^Swarm listening on /--swarm\n/p' "$SCRATCH/$1.log")
  start_daemon "$1" --dht-namespace bench-$$ "${listens[@]}" || return 1
  for name in m1 m2 m3; do wait_for 200 has_all $name || return 1; done
}
MASTER_TOKEN=$(token master)
for ((sync = 1; sync <= ${1:-12} && FAILED == 0; sync++)); do
  check "the leader is killed at its sync $sync" try m1 $sync
  check "a follower is killed at its sync $sync" try m2 $sync
done
verdict "kills at syncs"
