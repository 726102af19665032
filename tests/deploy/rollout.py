"""Replaces every worker's disk in turn, paced only by the chart's probe and minReadySeconds. Run by cluster.sh."""

import time
from dataclasses import replace

from containers import Container, Network, until
from deployment import await_healthy, chart, kubernetes_network, missing, passed, start, stop, store

PINS = 6
PIN_BYTES = 2 << 20
# Stands for larger data: a worker needs 24 seconds for its copies, several times minReadySeconds.
COPY_RATE = "512KiB"
# A replacement with a new name may have to wait for it.
REPAIR_DELAY = "20s"


def await_available(pod: Container) -> None:
    """Waits until the probe has passed for minReadySeconds without a break."""
    since = time.monotonic()

    def is_available() -> bool:
        nonlocal since
        if not pod.is_ready():
            since = time.monotonic()
            return False
        return time.monotonic() - since >= pod.spec.min_ready_seconds

    until(f"{pod.name} is available", is_available)


def roll_out(network: Network, release: str, name_suffix: str) -> bool:
    master, *workers = start(chart("master.replicas=1", release=release).pods(), network)
    await_healthy([master, *workers])
    pins = store(master, PINS, PIN_BYTES)
    nowhere = master.run("add", "-Q", "--only-hash", stdin=b"no member has this").decode().strip()
    master.run("cluster", "pin", "add", nowhere)
    master.run("cluster", "config", "set", "pins.copy_rate", COPY_RATE)
    master.run("cluster", "config", "set", "pins.repair_delay", REPAIR_DELAY)

    members = [master]
    for old in reversed(workers):
        stop([old])
        old.delete_volumes()
        name = old.name + name_suffix
        spec = replace(old.spec, hostname=name, env=old.spec.env | {"IPFS_KIT_NODE_NAME": name}) if name_suffix else old.spec
        [new] = start([spec], network)
        await_available(new)
        members.append(new)
        passed(f"{new.name} is available with a new disk")

    lost = missing(members, pins)
    if lost:
        print(f"FAIL  {release}: {len(lost)} of {PINS} pins are lost")
    else:
        assert set(master.run("cluster", "pin", "ls").decode().split()) == {nowhere, *pins}
        assert all(master.run("cat", cid) == content for cid, content in pins.items())
        passed(f"{release}: all {PINS} pins are read back")
    stop(members)
    return not lost


def main() -> None:
    network = kubernetes_network()
    results = [roll_out(network, "same-names", ""), roll_out(network, "new-names", "-next")]
    assert all(results), "a rollout has lost content"


if __name__ == "__main__":
    main()
