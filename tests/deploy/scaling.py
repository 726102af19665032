"""Scales the chart's workers and masters down and up, and replaces disks, as docs/guides/kubernetes.md says. Run by cluster.sh."""

from functools import partial

from containers import until
from deployment import assert_kept, await_healthy, await_ready, chart, kubernetes_network, passed, remove, retire, start, stop, store


def main() -> None:
    network = kubernetes_network()
    *members, last = start(chart("worker.replicas=3").pods(), network)
    master = members[0]
    await_healthy([*members, last])
    pins = store(master, 6)

    retire(master, [last])
    [last] = start([last.spec], network)
    master.run("cluster", "undrain", last.name)
    await_healthy([*members, last])
    passed("a drained worker comes back")

    retire(master, [last])
    remove(master, last)
    last.delete_volumes()
    await_healthy(members)
    assert_kept(members, pins)
    passed("from three workers to two")

    workers = members[3:]
    for leaving in members[2], members[1]:
        remove(master, leaving)
    until("both have given up their votes", lambda: all(b"in no cluster" in one.run("status") for one in members[1:3]))
    stop(members[:3])
    for leaving in members[1:3]:
        leaving.delete_volumes()
    [master] = start(chart("master.replicas=1", "worker.replicas=0").pods(), network)
    await_healthy([master, *workers])
    passed("from three masters to one")

    # A StatefulSet starts its new pods, and then replaces the old one.
    first, *others = chart("worker.replicas=0").pods()
    masters = start(others, network)
    stop([master])
    members = start([first], network) + masters + workers
    await_ready(members)
    await_healthy(members)
    assert_kept(members, pins)
    passed("from one master to three")

    for index, old in enumerate(members):
        until(f"{old.name} may stop", partial(old.run, "cluster", "ok-to-stop", old.name))
        stop([old])
        old.delete_volumes()
        [members[index]] = start([old.spec], network)
    await_healthy(members)
    assert_kept(members, pins)
    passed("every master and worker has a new disk, and no old entry is left")


if __name__ == "__main__":
    main()
