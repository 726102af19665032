#!/usr/bin/env bash
# Measures jobs on a cluster of one node beside `xargs -P`: a CPU-bound one, and reruns with --reuse. All read a local folder.
# FILES (10000) are reused; BUSY (100) files take ROUNDS (3000000) steps of awk each. IPFS_KIT_BIN names the binary.
# shellcheck source=tests/rigs/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/../tests/rigs/lib.sh"
FILES=${FILES:-10000} BUSY=${BUSY:-100} ROUNDS=${ROUNDS:-3000000} CORES=$(nproc)
BIN=$(realpath "$BIN")
cd "$SCRATCH" || exit 1

echo "{ for (i = 0; i < $ROUNDS; i++) sum += i % 7; print sum, \$0 }" >busy.awk
cat >settings.yaml <<END
tasks:
  handlers:
    busy: {command: [awk, -f, $SCRATCH/busy.awk]}
    upper: {command: [sed, 'y/abcdefghi/ABCDEFGHI/']}
END
start_daemon node --config "$SCRATCH/settings.yaml" && kit node cluster init >/dev/null || exit 1
make_folder few "$BUSY"
make_folder many "$FILES"

# seconds COMMAND…: prints its time, and keeps its output in `printed`.
seconds() {
  local began=$EPOCHREALTIME
  "$@" >printed || return 1
  awk "BEGIN { printf \"%.2f\", $EPOCHREALTIME - $began }"
}

# by_xargs FOLDER BATCH COMMAND: runs it for each file, with the results in FOLDER.xargs.
by_xargs() {
  mkdir -p "$1.xargs"
  find "$1" -type f -printf '%f\0' | xargs -0 -P "$CORES" -n "$2" sh -c "for file; do $3 $1/\$file >$1.xargs/\$file; done" sh
}

# row TITLE THEIR_SECONDS ARGUMENT…
row() {
  local title=$1 theirs=$2 ours; shift 2
  ours=$(seconds kit node job run --each --format json "$@") || exit 1
  echo "| $title | $ours | $theirs | $(jq '(.entries - .reused) * 10000 / .entries | round / 100' printed) |"
}

same_result() {
  [ "$(jq -r .cid printed)" = "$(kit node add -r -Q --only-hash "$1.xargs")" ] || { echo "the results of $1 differ"; exit 1; }
}

echo "| job | ipfs-kit, s | xargs -P, s | files processed, % |"
echo "|---|---|---|---|"
row "CPU-bound, $BUSY files" "$(seconds by_xargs few 1 'awk -f busy.awk')" busy --over few
same_result few
all=$(seconds by_xargs many 16 'sed y/abcdefghi/ABCDEFGHI/')
row "first run, $FILES files" "$all" upper --over many --reuse
row "unchanged" "$all" upper --over many --reuse
for name in $(seq -f 'file-%04g.txt' 0 $((FILES / 10)) $((FILES - 1))) added.txt; do
  echo "a change of $name" | tee "many/$name" | sed y/abcdefghi/ABCDEFGHI/ >"many.xargs/$name"
done
row "10 changed, 1 added" "$all" upper --over many --reuse
same_result many
