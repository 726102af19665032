#!/bin/bash
# Runs docs/guides/tutorial.md line by line between two network namespaces. Run as root.
# Lines are `first$ COMMAND` or `second$ COMMAND`; `# prints NAME` saves NAME from the line's output for later lines. A
# `ipfs-kit daemon` runs until the same machine starts its next daemon or the script ends.
. "$(dirname "$0")/machines.sh"
declare -A VALUE

pattern_of() {
  case $1 in
  CID) echo '(Qm[1-9A-HJ-NP-Za-km-z]{44}|baf[a-z2-7]{50,})' ;;
  TOKEN) echo 'ipk1_[A-Za-z0-9_-]+' ;;
  ID) echo '\bb[a-z2-7]{50,}' ;;
  esac
}

while IFS= read -r line; do
  machine=${line%%\$ *}
  command=${line#*\$ }
  prints=$(sed -n 's/.*# prints \([A-Z]*\).*/\1/p' <<<"$command")
  command=$(sed -E 's/[[:space:]]+# .*$//' <<<"$command")
  for name in "${!VALUE[@]}"; do command=$(sed -E "s#\\b$name\\b#${VALUE[$name]}#g" <<<"$command"); done
  STEP=$((STEP + 1))
  shown="$machine\$ ${line#*\$ }"
  shown=$(sed -E 's/[[:space:]]+# .*$//' <<<"$shown")
  case $command in
  "ipfs-kit daemon"*) check "$shown" run_daemon "$machine" "$command" ;;
  *)
    check "$shown" on "$machine" "$command"
    if [ -n "$prints" ]; then
      # Of a task's output the first match is the id, because the last may be a CID; of a folder's CIDs the last is the root.
      if [ "$prints" = CID ]; then pick='tail'; else pick='head'; fi
      VALUE[$prints]=$(grep -oE "$(pattern_of "$prints")" "$SCRATCH/check.log" | $pick -n 1)
      [ -n "${VALUE[$prints]}" ] || { echo "FAIL  the line printed no $prints:"; head -n 5 "$SCRATCH/check.log"; FAILED=$((FAILED + 1)); }
    fi ;;
  esac
  [ "$FAILED" = 0 ] || break
done < <(sed -n '/<!-- journey:/,/<!-- end of journey/p' "$ROOT/docs/guides/tutorial.md" | grep -E '^(first|second)\$ ')
[ "$STEP" -ge 30 ] || [ "$FAILED" != 0 ] || { echo "FAIL  only $STEP lines were found in docs/guides/tutorial.md"; FAILED=1; }

same_docs() { diff -r "$SCRATCH/first/docs" "$SCRATCH/second/docs-of-first"; }
counts() { # the result equals wc over the input's files
  on first "ipfs-kit task result ${VALUE[ID]}" | tee "$SCRATCH/result.json"
  local words; words=$(cat "$SCRATCH/second/notes/"* | wc -w)
  [ "$(jq -r .words "$SCRATCH/result.json")" = "$words" ] && [ "$(jq -r .files "$SCRATCH/result.json")" = 20 ]
}
stays_member() { on second "ipfs-kit cluster status --format json" | tee "$SCRATCH/status.json"; [ "$(jq '.members | length' "$SCRATCH/status.json")" = 2 ]; }
same_notes() { diff -r "$SCRATCH/second/notes" "$SCRATCH/first/notes-of-second"; }
is_private() { # MACHINE: its gateway refuses the dataset to a caller without a token
  on "$1" "ipfs-kit cluster status" | grep -E '^privacy +private' &&
    [ "$(on "$1" "curl -s -o /dev/null -w '%{http_code}' http://127.0.0.1:8080/ipfs/${VALUE[CID]}/0.txt")" = 401 ]
}
shouted() {
  local note
  mkdir "$SCRATCH/expected"
  for note in "$SCRATCH/second/notes/"*; do
    tr '[:lower:]' '[:upper:]' <"$note" >"$SCRATCH/expected/${note##*/}"
  done
  diff -r "$SCRATCH/expected" "$SCRATCH/second/shouted"
}

if [ "$FAILED" = 0 ]; then
  check "what was fetched equals what was added" same_docs
  check "the task's result equals wc" counts
  check "the restarted worker is a member" stays_member
  check "the master is private" is_private first
  check "the restarted worker is private" is_private second
  check "the pulled dataset equals the pushed folder" same_notes
  check "the job's result equals tr" shouted
fi
verdict "journey"
