#!/usr/bin/env bash
# Runs a Python as on a machine whose own python3 has the same version:  as_system_python.sh PYTHON [ARGUMENT…]
# The client's `map` needs that, unless the daemon has settings. A mount namespace shows the installation at /usr/local.
set -euo pipefail
prefix=$("$1" -c 'import sys; print(sys.base_prefix)')
[ "$prefix" != /usr ] || exec "$@"
# shellcheck disable=SC2016 # the inner shell expands them
exec unshare --map-root-user --mount sh -c 'mount --bind "$0" /usr/local && exec "$@"' "$prefix" "$@"
