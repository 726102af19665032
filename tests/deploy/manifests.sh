#!/usr/bin/env bash
# Checks the alert rules, the release workflow, and the chart against a real control plane of Kubernetes.
# Needs root, and Debian's prometheus, openssl, python3-yaml and iproute2.
# shellcheck source=tools.sh disable=SC2317
. "$(dirname "${BASH_SOURCE[0]}")/tools.sh"
CHART=$ROOT/deploy/helm/ipfs-kit

every_alert_is_tested() {
  cd "$ROOT/deploy/monitoring" && promtool test rules alerts_test.yml &&
    diff <(sed -n 's/.*- alert: //p' alerts.yml) <(sed -n 's/.*- alertname: //p' alerts_test.yml)
}

check "every alert rule passes its promtool test" every_alert_is_tested
check "actionlint accepts the workflows" actionlint "$ROOT"/.github/workflows/*.yml
check "the chart has the binary's version" grep -Fx "appVersion: $("$IPFS_KIT_BIN" --version | cut -d' ' -f2)" "$CHART/Chart.yaml"
check "helm lint accepts the chart" helm lint --strict "$CHART" --set image.repository=registry.example/ipfs-kit
unpack_released || exit 1
check "Kubernetes installs and upgrades it, and its guards hold" isolated /usr/bin/python3 -Bu "$ROOT/tests/deploy/upgrades.py" "$SCRATCH"
verdict manifests
