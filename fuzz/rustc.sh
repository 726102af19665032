#!/bin/bash
# Compiles for fuzz/run.sh: the fuzzed crates and the program get libFuzzer's coverage, which is an unstable flag of the stable
# compiler; all others are compiled as for the tests, so that their builds serve both.
if [[ ${CARGO_CRATE_NAME:-} =~ ^(ipfs_kit_.*|targets)$ ]]; then
  export RUSTC_BOOTSTRAP=1
  coverage=(level=4 inline-8bit-counters pc-table trace-compares stack-depth)
  set -- "$@" --cfg fuzzing -Cpasses=sancov-module -Cllvm-args=-simplifycfg-branch-fold-threshold=0 "${coverage[@]/#/-Cllvm-args=-sanitizer-coverage-}"
  # A library leaves its machine code to the program, which makes it only for the functions that a target reaches.
  [ "$CARGO_CRATE_NAME" = targets ] || set -- "$@" -Zhint-mostly-unused
fi
exec "$@"
