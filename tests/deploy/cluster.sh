#!/usr/bin/env bash
# Runs the cluster of the Compose file or of the chart in network namespaces:  cluster.sh SCENARIO [VALUE…]
#   compose, chart   every member restarts under load
#   rollout          every worker's disk is replaced; with the VALUE worker.readinessPath=/ready, it has to fail
#   recovery         the chart's recover and restore
#   scaling          fewer and more workers and masters, and new disks for both
#   values           TLS, S3, settings, volumes, user ID and gateway
#   migration        from the anonymous volumes of the released Compose file
#   programs         the guide's job on the worker image, under both; also needs buildah, debootstrap and PyPI
#   private          both found a private cluster
# Needs root, and Debian's dnsmasq-base, prometheus, python3-yaml, openssl and iproute2.
# shellcheck source=tools.sh
. "$(dirname "${BASH_SOURCE[0]}")/tools.sh"
export PYTHONPATH=$ROOT/tests/rigs

# The submitter has no network in the scenario, so its uv gets Pillow for the image's Python from a folder.
prepare_programs() {
  local version
  "$ROOT/tests/deploy/worker_image.sh" "$SCRATCH" &&
    "$ROOT/tests/interop/venv.sh" ../deploy "$SCRATCH/venv" &&
    version=$(chroot "$SCRATCH/worker-image" python3 -V) &&
    "$SCRATCH/venv/bin/pip" download --only-binary :all: --python-version "${version#Python }" -d "$SCRATCH/wheels" \
      -c "$ROOT/tests/deploy/requirements.txt" pillow
}

"$ROOT/deploy/image/context.sh" "$BIN" "$SCRATCH/image" && "$ROOT/deploy/secrets.sh" "$SCRATCH/secrets" || exit 1
SCRIPT=${1:-}
case $SCRIPT in
  compose | chart) SCRIPT=scenario ;;
  rollout | recovery | scaling | private) ;;
  programs) prepare_programs >"$SCRATCH/prepared" 2>&1 || { tail -n 30 "$SCRATCH/prepared"; exit 1; } ;;
  values) /usr/bin/python3 -Bc 'from s3_servers import *; installed("minio", "minio-server", MINIO_VERSION)' || exit 1 ;;
  migration) unpack_released || exit 1 ;;
  *) echo "name a scenario: compose, chart, rollout, recovery, scaling, values, migration, programs or private"; exit 2 ;;
esac

isolated /usr/bin/python3 -Bu "$ROOT/tests/deploy/$SCRIPT.py" "$1" "$SCRATCH" "${@:2}" ||
  { tail -n 6 "$SCRATCH"/*.log; echo "FAIL  $1"; exit 1; }
