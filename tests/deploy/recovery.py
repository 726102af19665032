"""Loses most masters of the chart, then all, and follows docs/guides/kubernetes.md each time. Run by cluster.sh."""

from containers import Container, Network
from deployment import FOLDER, assert_kept, await_healthy, await_ready, call, chart, kubernetes_network, passed, start, status, stop, store


def job_succeeds(network: Network, *values: str) -> bool:
    rendered = chart(*values)
    assert not any("master" in pod.command for pod in rendered.pods()), "a master would run beside the Job"
    return Container(rendered.job(), network).run_to_end() == 0


def recover(network: Network, masters: list[Container]) -> None:
    masters[0].delete_volumes()
    masters[2].delete_volumes()
    assert not job_succeeds(network, "recovery.step=recover", "recovery.master=0"), "an empty disk was recovered"

    # The second run is a restart of the Job's pod, or another upgrade with the value still set.
    for _ in range(2):
        assert job_succeeds(network, "recovery.step=recover", "recovery.master=1")
    masters[0].delete_volumes()


def restore(network: Network, masters: list[Container]) -> None:
    values = ["recovery.step=restore", "recovery.backup.secret.secretName=kit-backup"]
    assert not job_succeeds(network, *values), "a member's disk was overwritten"

    for master in masters:
        master.delete_volumes()
    assert job_succeeds(network, *values)
    assert not job_succeeds(network, *values), "a second run has to leave the restored disk alone"


def main() -> None:
    network = kubernetes_network()
    members = start(chart().pods(), network)
    masters = members[:3]
    workers = members[3:]
    await_healthy(members)
    cluster = status(masters[0])["cluster"]
    pins = store(masters[1], 2)
    assert not job_succeeds(network, "recovery.step=recover", "recovery.master=1"), "a running master was recovered"
    (FOLDER / "kit-backup").mkdir()

    for procedure in recover, restore:
        (FOLDER / "kit-backup/backup").write_bytes(call(masters[1], "/api/v2/cluster/backup", None))
        stop(masters)
        procedure(network, masters)

        masters = start([master.spec for master in masters], network)
        await_ready(workers)
        await_healthy(masters + workers)
        assert {status(member)["cluster"] for member in masters + workers} == {cluster}
        pins |= store(masters[1], 1)
        assert_kept(masters + workers, pins)
        passed(f"after {procedure.__name__}, the cluster has three voters, its workers and its pins, and takes new ones")


if __name__ == "__main__":
    main()
