#!/usr/bin/env bash
# Puts Helm, Compose, Kubernetes, etcd and actionlint on the PATH, from conda-forge. Sourced, not run.
# shellcheck source=../rigs/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/../rigs/lib.sh"
KUBE_TOOLS=$(realpath -m "${KUBE_TOOLS:-${CARGO_TARGET_DIR:-$ROOT/target}/ci-tools/kube}")
[ -x "$KUBE_TOOLS/bin/helm" ] || micromamba create -y -q -p "$KUBE_TOOLS" -c conda-forge kubernetes-{server,client}=1.34.3 \
  kubernetes-helm=4.2.0 etcd=3.4.16 docker-compose=5.5.1 actionlint=1.7.12 || exit 1
IPFS_KIT_BIN=$(realpath "$BIN")
export PATH=$KUBE_TOOLS/bin:$PATH IPFS_KIT_BIN KUBECONFIG=$SCRATCH/kubeconfig

# Writes deploy/ of the first release that had one into $SCRATCH/released.
unpack_released() { git -C "$ROOT" archive --prefix=released/ 761b6a5:deploy | tar -xmC "$SCRATCH"; }

# isolated COMMAND…: with a network, mounts and processes of its own, which all end with it. Needs root.
isolated() {
  timeout -s KILL 850 unshare --net --pid --fork --kill-child --mount-proc bash -c 'ip link set lo up && "$@"; exit' - "$@"
}
