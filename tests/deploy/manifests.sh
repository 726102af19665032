#!/usr/bin/env bash
# Checks the alert rules, the release workflow, and the chart by a dry run of a real kube-apiserver.
# Needs root, and Debian's prometheus, openssl and iproute2.
# shellcheck source=tools.sh disable=SC2317
. "$(dirname "${BASH_SOURCE[0]}")/tools.sh"
export CHART=$ROOT/deploy/helm/ipfs-kit SCRATCH

every_alert_is_tested() {
  cd "$ROOT/deploy/monitoring" && promtool test rules alerts_test.yml &&
    diff <(sed -n 's/.*- alert: //p' alerts.yml) <(sed -n 's/.*- alertname: //p' alerts_test.yml)
}

dry_run() {
  set -eo pipefail
  cd "$SCRATCH"
  openssl genrsa -out accounts.key 2048
  echo 'token,admin,1,system:masters' >tokens.csv
  etcd --data-dir etcd >etcd.log 2>&1 &
  kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs --bind-address 127.0.0.1 --advertise-address 127.0.0.1 \
    --endpoint-reconciler-type none --service-cluster-ip-range 10.0.0.0/24 --token-auth-file tokens.csv \
    --service-account-issuer https://localhost --service-account-{key,signing-key}-file=accounts.key >apiserver.log 2>&1 &
  kube() { kubectl --server https://127.0.0.1:6443 --certificate-authority certs/apiserver.crt --token token --cache-dir cache "$@"; }
  until kube get --raw /readyz 2>/dev/null; do
    kill -0 $! || { tail apiserver.log; exit 1; }
    sleep 1
  done
  kube create namespace storage
  kube label namespace storage pod-security.kubernetes.io/{enforce,warn}=restricted
  render() { helm template "$1" "$CHART" -n storage --set image.repository=registry.example/ipfs-kit "${@:2}"; }
  apply() { kube apply -n storage --dry-run=server --validate=strict --warnings-as-errors -f -; }
  render ipfs-kit | apply
  render a.release-with-the-longest-name-that-helm-allows-1234 --set master.replicas=5,worker.storageClass=fast,worker.image=own:1 \
    --set service.type=LoadBalancer,master.env.IPFS_KIT_SWARM_CONNECTIONS=5000,worker.env.IPFS_KIT_DISCOVERY_MDNS=true | apply
  # The dry run can fail.
  { render ipfs-kit | sed 's/runAsNonRoot: true/runAsNonRoot: false/' | apply 2>&1 || true; } | grep PodSecurity
}
export -f dry_run

check "every alert rule passes its promtool test" every_alert_is_tested
check "actionlint accepts the workflows" actionlint "$ROOT"/.github/workflows/*.yml
check "the chart has the binary's version" grep -Fx "appVersion: $("$IPFS_KIT_BIN" --version | cut -d' ' -f2)" "$CHART/Chart.yaml"
check "helm lint accepts the chart" helm lint --strict "$CHART" --set image.repository=registry.example/ipfs-kit
check "kube-apiserver accepts it, with restricted pod security" isolated dry_run
verdict manifests
