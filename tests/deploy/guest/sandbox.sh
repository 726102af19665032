#!/usr/bin/env bash
# Runs in the guest: the integration tests of the sandbox and the limits, on its kernel and with a real cgroup.
export IPFS_KIT_TESTED=/mnt/ipfs-kit IPFS_KIT_TEST_CGROUP=/sys/fs/cgroup/tested
echo +memory >/sys/fs/cgroup/cgroup.subtree_control
mkdir "$IPFS_KIT_TEST_CGROUP"
cd /tmp || exit 1
echo "Linux $(uname -r)"

# The restrictions of the packaged service.
mapfile -t SERVICE < <(sed -En '/^CapabilityBoundingSet=/,/^$/s/^[A-Z]/--property=&/p' /mnt/ipfs-kit.service)

FILTERS=(handlers::{sandbox,programs,limits}:: a_sandboxed_program)
TESTS=$(/mnt/integration --list "${FILTERS[@]}" | sed -n 's/: test$//p')
for filter in "${FILTERS[@]}"; do
  [[ $TESTS = *"$filter"* ]] || echo "FAIL  no test matches $filter"
done
for name in $TESTS; do
  case $name in
  # Only root may move a process into the cgroup.
  *cgroup*) as=() ;;
  # The service would deny some of the probes by itself.
  *denies_what_works_without_it) as=(setpriv --reuid nobody) ;;
  *) as=(systemd-run --quiet --wait --pipe --uid nobody --setenv IPFS_KIT_TESTED "${SERVICE[@]}") ;;
  esac

  # A test that is skipped here would run nowhere on this kernel.
  if "${as[@]}" /mnt/integration --include-ignored --exact "$name" >log 2>&1 && ! grep -q ^LOUD log; then
    echo "ok    $name"
  else
    echo "FAIL  $name"
    tail -n 30 log | sed 's/^/      /'
  fi
done

[ -z "$TESTS" ] || echo "all checks have run"
# The unit powers off after a failure.
exit 1
