"""Starts a deployment, and gives each member a new address under load. Nothing acknowledged may be lost. Run by cluster.sh."""

import contextlib
import itertools
import json
import threading
import time
from functools import partial
from signal import SIGKILL, SIGTERM

import monitoring
import specs
from containers import FAILURES, Container, until
from deployment import FOLDER, KIND, api, await_ready, call, chart, docker_network, kubernetes_network, passed, start, stop


class Load:
    """A client for each member adds, pins and submits tasks, and notes what was acknowledged."""

    def __init__(self, members: list[Container]):
        self.pins: dict[str, bytes] = {}
        self.tasks: list[str] = []
        self.ended = threading.Event()
        self.clients = [threading.Thread(target=self.run, args=[member], daemon=True) for member in members]
        for client in self.clients:
            client.start()

    def run(self, member: Container) -> None:
        numbers, began = itertools.count(), time.monotonic()
        # A slow machine gets less load, or it would never catch up.
        while not self.ended.wait(min(0.3 + 5 * (time.monotonic() - began), 10)):
            began = time.monotonic()
            content = f"{member.name} {next(numbers)}\n".encode() * 500
            form = b"--x\r\nContent-Disposition: form-data; name=file; filename=file\r\n\r\n" + content + b"\r\n--x--\r\n"
            with contextlib.suppress(*FAILURES, json.JSONDecodeError):
                cid = json.loads(call(member, "/api/v0/add", form, "multipart/form-data; boundary=x"))["Hash"]
                api(member, "cluster/pins", {"cids": [cid]})
                self.pins[cid] = content
                self.tasks.append(api(member, "tasks", {"kind": "noop", "direct": True})["id"])

    def await_progress(self) -> None:
        wanted = len(self.tasks) + 3
        until("writes are acknowledged", lambda: len(self.tasks) >= wanted)

    def end(self) -> None:
        self.ended.set()
        for client in self.clients:
            client.join()


def identity(member: Container) -> tuple[str, frozenset[str]]:
    status = api(member, "cluster/status")
    return status["cluster"], frozenset(one["peer"] for one in status["members"])


def found(members: list[Container]) -> None:
    first, *others = members
    first.start()
    until("a lone master serves", lambda: first.passes(["ipfs-kit", "status"]))
    assert first.is_alive() and not first.is_ready()
    for member in reversed(others):
        member.start()
    await_ready(members)
    until("every member takes the masters' first token", lambda: len(set(map(identity, members))) == 1)
    assert len(identity(first)[1]) == len(members)
    until("the cluster is healthy", lambda: first.passes(["ipfs-kit", "cluster", "status", "--check"]))
    passed(f"{len(members)} members form one cluster")


def restart_each(members: list[Container], load: Load) -> None:
    for member, how in zip(members, itertools.cycle([SIGTERM, SIGKILL])):
        load.await_progress()
        member.stop(how)
        load.await_progress()
        member.start()
        await_ready([member])
        passed(f"{member.name} is back at {member.address} after {how.name}")


def restart_all_masters(members: list[Container], load: Load) -> None:
    masters = [member for member in members if "master" in member.spec.command]
    for master in masters[1:]:
        master.stop(SIGKILL)
    left = [member for member in members if member not in masters[1:]]
    until("no member is ready without a majority", lambda: not any(member.is_ready() for member in left))
    assert all(member.is_alive() for member in left)
    masters[0].stop(SIGKILL)
    for master in masters:
        master.start()
    await_ready(members)
    load.await_progress()
    passed("all masters are back at new addresses at once")


def verify(members: list[Container], load: Load) -> None:
    def is_copied(cid: str, content: bytes) -> bool:
        holders = [copy["peer"] for copy in api(members[0], f"cluster/pins/status?cid={cid}")["copies"] if copy["state"] == "pinned"]
        return len(holders) >= 2 and all(call(by_peer[peer], f"/api/v0/cat?offline=true&arg={cid}", b"") == content for peer in holders)

    def is_completed(task: str) -> bool:
        return bool(api(members[0], f"tasks/status?id={task}")["state"] == "completed")

    by_peer = {api(member, "cluster/status")["me"]["peer"]: member for member in members}
    for cid, content in load.pins.items():
        until(f"{cid} has two copies", partial(is_copied, cid, content))
    for task in load.tasks:
        until(f"task {task} is completed", partial(is_completed, task))
    passed(f"all {len(load.pins)} acknowledged pins have their copies, and all {len(load.tasks)} tasks are completed")


def main() -> None:
    if KIND == "compose":
        network = docker_network()
        members = [Container(spec, network) for spec in specs.compose(FOLDER)]
        monitoring.start(FOLDER)
    else:
        network = kubernetes_network()
        members = [Container(spec, network) for spec in chart().pods()]
    found(members)
    before, load = identity(members[0]), Load(members)
    if KIND == "compose":
        passed(f"Prometheus has data for all {monitoring.check(len(members))} queries of the dashboard")
    restart_each(members, load)
    restart_all_masters(members, load)
    load.end()
    until("cluster and members are the same as before", lambda: set(map(identity, members)) == {before})
    verify(members, load)

    # As `docker compose down` and `up`, or the deletion of all pods.
    stop(members)
    members = start([member.spec for member in members], network)
    until("new containers are the same members", lambda: set(map(identity, members)) == {before})
    passed("all containers were removed and made again")
    verify(members, load)


if __name__ == "__main__":
    main()
