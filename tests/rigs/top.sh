#!/bin/bash
# `top` in a real terminal (tmux): a lone peer, a cluster with a task, a lost worker, a stopped daemon, keys and resizing.
# shellcheck source=tests/rigs/lib.sh disable=SC2317
. "$(dirname "$0")/lib.sh"
terminal() { tmux -u -f /dev/null -S "$SCRATCH/tmux" "$@"; }
screen_has() { terminal capture-pane -p | grep -Eq "$1"; }
shows() { for pattern; do wait_for 400 screen_has "$pattern" || { terminal capture-pane -p; return 1; }; done; }
refuses_a_pipe() { kit first top 2>&1 | grep -q 'needs a terminal'; }
CHECK_LINES=30

printf '#!/bin/sh\nexec sleep 600\n' >"$SCRATCH/hang" && chmod +x "$SCRATCH/hang"
IPFS_KIT_NODE_NAME=first start_daemon first || exit 1
check "without a terminal it says so" refuses_a_pipe
BIN=$BIN IPFS_KIT_PATH=${REPO_OF[first]} terminal new-session -d -x 80 -y 24 bash --norc || exit 1
PIDS+=("$(terminal display-message -p '#{pid}')")
# shellcheck disable=SC2016
terminal send-keys 'before=$(stty -g); "$BIN" top; code=$?; [ "$(stty -g)" = "$before" ] && echo "restored $code"' Enter
check "a lone peer" shows 'RUNNING +peer' 'Not in a cluster'

kit first cluster init >/dev/null || exit 1
token=$(kit first cluster token create --role worker --format json | jq -r .token)
for name in second third; do
  IPFS_KIT_NODE_NAME=$name IPFS_KIT_TASKS_HANDLERS="hang=$SCRATCH/hang" \
    start_daemon $name --role worker --join "${SWARM_OF[first]}" --token "$token" || exit 1
done
kit first task submit hang "$(kit first add -q "$SCRATCH/hang")" >/dev/null || exit 1
check "health, members, a task and traffic" shows HEALTHY 'first +leader +alive' 'third +worker +alive .*iB' \
  'hang +(assigned|running) +(second|third)' 'In .*total [1-9]'
terminal capture-pane -p

terminal resize-window -x 3 -y 2 && terminal resize-window -x 80 -y 11
check "a small window" shows 'more'
terminal send-keys NPage
check "scrolling" shows 'third +worker'
terminal resize-window -x 120 -y 30
kill -9 "${PID_OF[third]}"
check "a killed worker" shows DEGRADED 'third +worker +(suspect|lost)'
stop_daemon first
check "a stopped daemon" shows DISCONNECTED
terminal send-keys q
check "q restores the terminal" shows '^restored 0'
verdict top
