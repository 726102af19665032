#!/usr/bin/env bash
# Runs the cluster of the Compose file or of the chart in network namespaces:  cluster.sh compose|chart
# Needs root, and Debian's dnsmasq-base, prometheus, python3-yaml and iproute2.
# shellcheck source=tools.sh
. "$(dirname "${BASH_SOURCE[0]}")/tools.sh"
"$ROOT/deploy/image/context.sh" "$BIN" "$SCRATCH/image" && "$ROOT/deploy/secrets.sh" "$SCRATCH/secrets" || exit 1
isolated /usr/bin/python3 -Bu "$ROOT/tests/deploy/scenario.py" "${1:?compose or chart}" "$SCRATCH" ||
  { tail -n 6 "$SCRATCH"/*.log; echo "FAIL  $1"; exit 1; }
