#!/usr/bin/env bash
# Runs the cluster of the Compose file or of the chart in network namespaces:  cluster.sh SCENARIO [VALUE…]
#   compose, chart   every member restarts under load
#   rollout          every worker's disk is replaced; with the VALUE worker.readinessPath=/ready, it has to fail
#   recovery         the chart's recover and restore
#   scaling          fewer and more workers and masters, and new disks for both
#   values           TLS, S3, settings, volumes, user ID and gateway
#   migration        from the anonymous volumes of the released Compose file
# Needs root, and Debian's dnsmasq-base, prometheus, python3-yaml, openssl and iproute2.
# shellcheck source=tools.sh
. "$(dirname "${BASH_SOURCE[0]}")/tools.sh"
export PYTHONPATH=$ROOT/tests/rigs
SCRIPT=${1:-}
case $SCRIPT in
  compose | chart) SCRIPT=scenario ;;
  rollout | recovery | scaling) ;;
  values) /usr/bin/python3 -Bc 'from s3_servers import *; installed("minio", "minio-server", MINIO_VERSION)' || exit 1 ;;
  migration) unpack_released || exit 1 ;;
  *) echo "name a scenario: compose, chart, rollout, recovery, scaling, values or migration"; exit 2 ;;
esac

"$ROOT/deploy/image/context.sh" "$BIN" "$SCRATCH/image" && "$ROOT/deploy/secrets.sh" "$SCRATCH/secrets" || exit 1
isolated /usr/bin/python3 -Bu "$ROOT/tests/deploy/$SCRIPT.py" "$1" "$SCRATCH" "${@:2}" ||
  { tail -n 6 "$SCRATCH"/*.log; echo "FAIL  $1"; exit 1; }
