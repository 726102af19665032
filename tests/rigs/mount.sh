#!/bin/bash
# Runs mount.py in namespaces of its own, so that no mount and no process outlives it:  mount.sh [CASE…]
# shellcheck source=tests/rigs/lib.sh
. "$(dirname "$0")/lib.sh"
APART=(unshare --mount --net --pid --kill-child --mount-proc)
# shellcheck disable=SC2016 # The inner shell expands them.
if ! "${APART[@]}" bash -c 'mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 probe "$0" 3<>/dev/fuse' "$SCRATCH"; then
  echo "LOUD  'ipfs-kit mount' was NOT tested: that needs root, namespaces and a usable /dev/fuse"
  exit 77
fi

VENV=${CARGO_TARGET_DIR:-$ROOT/target}/ci-tools/duckdb
bash "$ROOT/tests/interop/venv.sh" duckdb "$VENV" || exit 1
IPFS_KIT_BIN=$(realpath "$BIN") IPFS_KIT_GATEWAY_ADDRESS=off XDG_CACHE_HOME=$SCRATCH/cache "${APART[@]}" --wd "$SCRATCH" \
  bash -c 'ip link set lo up && exec "$@"' - "$VENV/bin/python" "$ROOT/tests/rigs/mount.py" "$@"
