#!/bin/bash
# Fuzzes the decoders of files and uploads: the named targets, or all.
#   run.sh [TARGET…]
# FUZZ_SECONDS is the time for all targets together (600), JOBS the number of parallel targets (2), FUZZ_SEED the random seed (1):
# with the same seed, compiler and corpus, a run tries the same inputs in the same order. New inputs go to
# target/fuzz/found/TARGET, where the next run starts; crashing inputs go to target/fuzz/crashes, and the run prints their names.
# Needs a C++ compiler for libFuzzer, unless CUSTOM_LIBFUZZER_PATH names a built one.
set -u
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 1
OUT=${CARGO_TARGET_DIR:-$PWD/target}/fuzz
JOBS=${JOBS:-2}
TARGETS=("$@")
[ ${#TARGETS[@]} -gt 0 ] || mapfile -t TARGETS < <(ls fuzz/corpus)
EACH=$((${FUZZ_SECONDS:-600} / ${#TARGETS[@]}))
[ "$EACH" -ge 1 ] || EACH=1
CARGO_INCREMENTAL=0 RUSTC_WRAPPER=$PWD/fuzz/rustc.sh cargo build --locked --manifest-path fuzz/Cargo.toml --target-dir "${CARGO_TARGET_DIR:-target}" || exit 1
PROGRAM=${CARGO_TARGET_DIR:-$PWD/target}/debug/targets
mkdir -p "$OUT/crashes" "$OUT/logs"

# one TARGET: prints a line with the result; fails if the target crashed.
one() {
  local name=$1 log=$OUT/logs/$1.log code stat
  mkdir -p "$OUT/found/$name"
  # An input that takes a minute is a hang, even on a busy machine.
  FUZZ_TARGET=$name "$PROGRAM" -max_total_time="$EACH" -max_len=4096 -seed="${FUZZ_SEED:-1}" -timeout=60 -rss_limit_mb=2048 -print_final_stats=1 \
    -artifact_prefix="$OUT/crashes/$name-" "$OUT/found/$name" "fuzz/corpus/$name" >"$log" 2>&1
  code=$?
  stat() { sed -n "s/^stat::$1: *//p" "$log"; }
  if [ $code = 0 ]; then
    printf 'ok    %-12s %4d s %11d executions, %5d new inputs\n' "$name" "$EACH" "$(stat number_of_executed_units)" "$(stat new_units_added)"
  else
    printf 'FAIL  %-12s\n' "$name"
    grep -E 'panicked at|SUMMARY|Test unit written|^ *left|^ *right|assertion' "$log" | head -n 8 | cut -c1-300 | sed 's/^/      /'
  fi
  return $code
}

failed=0
running=0
for name in "${TARGETS[@]}"; do
  [ -d "fuzz/corpus/$name" ] || { echo "no target is called $name; each has a folder in fuzz/corpus"; exit 2; }
  if [ $running = "$JOBS" ]; then wait -n || failed=$((failed + 1)); running=$((running - 1)); fi
  one "$name" &
  running=$((running + 1))
done
while [ $running -gt 0 ]; do wait -n || failed=$((failed + 1)); running=$((running - 1)); done
echo "fuzz: $((${#TARGETS[@]} - failed)) targets passed, $failed failed, $EACH s each"
[ $failed = 0 ]
