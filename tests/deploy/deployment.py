"""What the scenarios of cluster.sh share: starting members, calling them, and storing and reading content."""

import json
import os
import sys
import time
from collections.abc import Iterable
from pathlib import Path
from signal import SIGTERM
from typing import Any

from containers import Container, Network, request, until
from specs import NAMESPACE, Chart, Spec

KIND = sys.argv[1]
FOLDER = Path(sys.argv[2])
TOKEN = (FOLDER / "secrets/api-token").read_text().strip()
BEGAN = time.monotonic()
# The content of each CID.
Pins = dict[str, bytes]


def docker_network() -> Network:
    """With the TTL and the resolver options of Docker's name server."""
    return Network(FOLDER, 600, "options ndots:0")


def kubernetes_network() -> Network:
    """With the TTL and the resolver options of CoreDNS."""
    return Network(FOLDER, 30, f"search {NAMESPACE}.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5")


def chart(*values: str, release: str = "kit") -> Chart:
    """With these values, and those of the command line."""
    return Chart(FOLDER, *values, *sys.argv[3:], release=release)


def passed(what: str) -> None:
    print(f"ok    {KIND}: {what} ({time.monotonic() - BEGAN:.1f} s)")


def call(member: Container, path: str, body: bytes | None, media_type: str = "application/json") -> bytes:
    port = int(member.spec.env["IPFS_KIT_API_ADDRESS"].split(":")[1])
    return request(member.address, port, path, body, {"Authorization": f"Bearer {TOKEN}", "Content-Type": media_type})


def api(member: Container, path: str, body: object = None) -> Any:
    return json.loads(call(member, f"/api/v2/{path}", None if body is None else json.dumps(body).encode()))


def status(member: Container) -> Any:
    return json.loads(member.run("cluster", "status", "--format", "json"))


def await_ready(members: list[Container]) -> None:
    for member in members:
        until(f"{member.name} is ready", member.is_ready)


def await_healthy(members: list[Container]) -> None:
    """Waits until the cluster has exactly these members, and all masters vote."""

    def is_healthy() -> bool:
        found = status(members[0])
        alive = [(one["name"], one["voter"]) for one in found["members"] if one["state"] == "alive"]
        expected = {(member.name, "master" in member.spec.command) for member in members}
        return found["healthy"] and len(found["members"]) == len(members) and set(alive) == expected

    try:
        until("the cluster is healthy", is_healthy)
    except AssertionError:
        print(members[0].run("cluster", "status").decode())
        raise


def start(specs: Iterable[Spec], network: Network) -> list[Container]:
    """Starts new containers at once, and waits until they are ready."""
    members = [Container(spec, network) for spec in specs]
    for member in members:
        member.start()
    await_ready(members)
    return members


def stop(members: list[Container]) -> None:
    for member in members:
        member.stop(SIGTERM)


def has(member: Container, cid: str) -> bool:
    return member.passes(["ipfs-kit", "--offline", "block", "stat", cid])


def store(master: Container, count: int, size: int = 300_000) -> Pins:
    """Pins random files in the cluster, and collects the uploader's copy."""
    contents = [os.urandom(size) for _ in range(count)]
    pins = {master.run("add", "-Q", "--pin=false", stdin=content).decode().strip(): content for content in contents}
    master.run("cluster", "pin", "add", *pins)

    def is_copied(cid: str) -> bool:
        copies = json.loads(master.run("cluster", "pin", "status", cid, "--format", "json"))["copies"]
        return [copy["state"] for copy in copies] == ["pinned", "pinned"]

    def is_collected() -> bool:
        master.run("repo", "gc")
        return not any(has(master, cid) for cid in pins)

    until("every pin has two copies", lambda: all(map(is_copied, pins)))
    until("the uploader's copy is collected", is_collected)
    return pins


def missing(members: list[Container], pins: Pins) -> list[str]:
    """The pins that none of these members can read from its own disk, byte for byte."""

    def reads(member: Container, cid: str) -> bool:
        try:
            return member.run("--offline", "cat", cid) == pins[cid]
        except ChildProcessError:
            return False

    return [cid for cid in pins if not any(reads(member, cid) for member in members)]


def assert_kept(members: list[Container], pins: Pins) -> None:
    assert set(pins) <= set(members[0].run("cluster", "pin", "ls").decode().split())
    lost = missing(members, pins)
    assert not lost, f"{len(lost)} of {len(pins)} pins are lost"


def retire(master: Container, workers: list[Container]) -> None:
    """Drains workers, and stops them once their disks may be destroyed."""
    names = [worker.name for worker in workers]
    for name in names:
        master.run("cluster", "drain", name)
    until(f"{names} may be destroyed", lambda: master.run("cluster", "ok-to-stop", "--destroy", *names) is not None)
    stop(workers)


def remove(master: Container, member: Container) -> None:
    """Repeats `cluster remove`, which refuses while the leader lacks a report of the member."""

    def is_removed() -> bool:
        if any(one["name"] == member.name for one in status(master)["members"]):
            master.run("cluster", "remove", member.name)
        return True

    until(f"{member.name} is removed", is_removed)
