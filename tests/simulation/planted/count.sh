#!/bin/bash
# Counts the seeds of the simulation that find each planted fault:  count.sh [FAULT…]
# It fails if a seed fails without a fault, or if fewer than one in five find one.
# SEEDS and MINUTES are those of the simulation. SIMULATION may name its program, built with all patches.
set -euo pipefail
HERE=$(cd "$(dirname "$0")" && pwd)
ROOT=$(cd "$HERE/../../.." && pwd)
WORK=${CARGO_TARGET_DIR:-$ROOT/target}/planted
export SEEDS=${SEEDS:-1-10} MINUTES=${MINUTES:-3} PORCUPINE=$WORK/porcupine
mkdir -p "$WORK"
go build -C "$ROOT/tests/rigs/porcupine" -o "$PORCUPINE"

# Each patch acts only while PLANTED names it, so one build has them all.
build() {
  rm -rf "$WORK/source" && mkdir "$WORK/source"
  git -C "$ROOT" ls-files -z --cached --others --exclude-standard | tar -C "$ROOT" --null -T - -c | tar -C "$WORK/source" -x
  for patch in "$HERE"/*.patch; do patch -s -d "$WORK/source" -p1 <"$patch"; done

  cargo test --manifest-path "$WORK/source/Cargo.toml" --target-dir "$WORK/target" --locked --profile simulation -p simulation \
    --no-run --message-format json-render-diagnostics | jq -r 'select(.executable).executable'
}

# failing FAULT: prints the seeds that fail with it.
failing() {
  PLANTED=$1 "$SIMULATION" --ignored --nocapture chosen_seeds >"$WORK/$1.log" 2>&1 || true
  grep -aE '^seed [0-9]+, ' "$WORK/$1.log" | awk '!/passed with/ {print $2 + 0}' | sort -n
}

SIMULATION=${SIMULATION:-$(build)}
if [ $# = 0 ]; then
  set -- none
  for patch in "$HERE"/*.patch; do set -- "$@" "$(basename "$patch" .patch)"; done
fi

failed=0
for fault in "$@"; do
  mapfile -t seeds < <(failing "$fault")
  all=$(grep -acE '^seed [0-9]+, ' "$WORK/$fault.log")
  printf '%-18s %2d of %d  %s\n' "$fault" "${#seeds[@]}" "$all" "${seeds[*]}"
  if [ "$fault" = none ]; then
    [ "${#seeds[@]}" = 0 ] || failed=1
  elif [ $((5 * ${#seeds[@]})) -lt "$all" ]; then
    failed=1
  fi
done
echo "the violations are in $WORK/FAULT.log"
exit $failed
