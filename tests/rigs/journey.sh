#!/bin/bash
# Runs the commands of docs/guides/tutorial.md as written, in a network namespace that has only loopback. Run as root.
# A command must print the lines that the page shows below it, in that order. `…` stands for any text, and the width of
# spaces is ignored. A command that ends in `# keeps running` is a daemon, which the page itself has to stop.
# shellcheck source=tests/rigs/namespaces.sh disable=SC2317 # `check` calls the functions.
. "$(dirname "$0")/namespaces.sh"
PAGE=$ROOT/docs/guides/tutorial.md
COMMAND_SECONDS=90
machine user

# The lines of the page's console blocks.
transcript() {
  awk '/^<!-- tutorial:/, /^<!-- end of tutorial/ { if (/^```/) inside = /console/; else if (inside) print }' "$PAGE"
}

# Replaces this shell by a command of the page.
enter_command() { enter user "export IPFS_KIT_DISCOVERY_MDNS=false && exec $1"; }

# was_printed FILE LINE…: succeeds if the file has these lines in this order.
was_printed() {
  local file=$1 printed shown; shift
  while [ $# -gt 0 ] && read -ra printed; do
    read -ra shown <<<"$1"
    shown=("${shown[@]//…/*}")
    # shellcheck disable=SC2053 # The right side is a pattern.
    [[ ${printed[*]} != ${shown[*]} ]] || shift
  done < <(cat "$file"; echo)
  [ $# = 0 ] || { cat "$file"; echo "the command did not print: $1"; return 1; }
}

# run_step COMMAND LINE…: runs a command to its end, or a daemon until it is ready, and compares its output with the lines.
run_step() {
  local command=$1 log=$SCRATCH/step-$STEP.log; shift
  if [[ $command == *'# keeps running' ]]; then
    enter_command "$command" >"$log" 2>&1 &
    PIDS+=("$!")
    wait_for 600 grep -q '^Daemon is ready' "$log"
  else
    (enter_command "timeout $COMMAND_SECONDS $command") >"$log" 2>&1
  fi || { cat "$log"; return 1; }
  was_printed "$log" "$@"
}

daemons_have_ended() {
  local pid
  for pid in "${PIDS[@]}"; do wait_gone "$pid" 100 && wait "$pid" || return 1; done
  PIDS=()
}

step=()
# The last `$ ` ends the page's last step.
while IFS= read -r line && [ "$FAILED" = 0 ]; do
  if [[ $line == '$ '* && ${#step[@]} -gt 0 ]]; then
    STEP=$((STEP + 1))
    check "${step[0]}" run_step "${step[@]}"
    step=()
  fi
  step+=("${line#\$ }")
done < <(transcript; echo '$ ')

if [ "$FAILED" = 0 ]; then
  check "the page has at least 30 commands" test "$STEP" -ge 30
  check "the fetched folder equals the pulled dataset" diff -r "$SCRATCH/user/copy" "$SCRATCH/user/pulled"
  check "the pulled dataset has the notes" cmp "$SCRATCH/user/notes/monday.txt" "$SCRATCH/user/pulled/monday.txt"
  check "every daemon has ended without an error" daemons_have_ended
fi
verdict "tutorial"
