#!/usr/bin/env python3
"""Runs the commands of docs/guides/from-kubo.md against Kubo and IPFS Cluster, stops those, and compares what has arrived.

moving.py [CHECK…]

IPFS_BIN is the path of `ipfs`, and IPFS_CLUSTER_BIN that of `ipfs-cluster-service`, with `ipfs-cluster-ctl` beside it.
The rig runs in a network namespace with only loopback: the guide uses the default ports, and IPFS Cluster always asks
the router for a port mapping.
"""

import json
import os
import re
import subprocess
import sys
from datetime import datetime
from pathlib import Path
from typing import Any

from backup import found, join
from daemons import KIT, STOP_TIMEOUT, Daemon
from garage import Node, eventually, random_file, spawn
from tier_steps import passes

GUIDE = (Path(__file__).resolve().parents[2] / "docs/guides/from-kubo.md").read_text()
STEPS = dict(re.findall(r"<!-- moving: (\w+) -->\n```sh\n(.*?)```", GUIDE, re.DOTALL))
KUBO = os.path.abspath(os.environ["IPFS_BIN"])
SERVICE = os.path.abspath(os.environ["IPFS_CLUSTER_BIN"])
PATH = ":".join([*(os.path.dirname(program) for program in (KIT, KUBO, SERVICE)), os.environ["PATH"]])
SECRET = os.urandom(32).hex()
ARRIVED = "everything has arrived"
# Three blocks and their root.
FILE_SIZE = 600_000
COMMAND_TIMEOUT = 300


class Machine:
    """A home folder with a Kubo, and optionally a peer of IPFS Cluster. Machine 0 has the default ports."""

    def __init__(self, number: int = 0) -> None:
        self.offset = 100 * number
        self.home = Path(f"machine{number}").absolute()
        self.home.mkdir()
        self.env = {"PATH": PATH, "HOME": str(self.home), "IPFS_TELEMETRY": "off", "CLUSTER_SECRET": SECRET}
        self.processes: list[subprocess.Popen[bytes]] = []

        self.ok("ipfs init --profile test")
        self.ok(f"ipfs config Addresses.API {self.address(5001)}")
        self.start("ipfs", "daemon")
        eventually("Kubo is ready", lambda: "Daemon is ready" in Path(f"{self.home}-ipfs.log").read_text())

    def address(self, default_port: int) -> str:
        return f"/ip4/127.0.0.1/tcp/{default_port + self.offset}"

    def start(self, program: str, *arguments: str) -> None:
        with open(f"{self.home}-{program}.log", "w") as log:
            self.processes.append(spawn([program, *arguments], env=self.env, stdout=log, stderr=log))

    def start_cluster_peer(self, *flags: str) -> None:
        self.ok("ipfs-cluster-service init --consensus crdt")
        file = self.home / ".ipfs-cluster/service.json"
        settings = json.loads(file.read_text())
        settings["cluster"] |= {"listen_multiaddress": self.address(9096), "mdns_interval": "0s"}
        settings["api"] = {"restapi": settings["api"]["restapi"] | {"http_listen_multiaddress": self.address(9094)}}
        settings["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = self.address(5001)
        file.write_text(json.dumps(settings))

        self.start("ipfs-cluster-service", "daemon", *flags)
        eventually("IPFS Cluster is ready", lambda: "Cluster is READY" in Path(f"{self.home}-ipfs-cluster-service.log").read_text())
        eventually("its API answers", lambda: self.run(f"ipfs-cluster-ctl --host {self.address(9094)} id").returncode == 0)

    def stop(self) -> None:
        while self.processes:
            process = self.processes.pop()
            process.terminate()
            process.wait(STOP_TIMEOUT)

    def run(self, script: str, node: Daemon | None = None) -> subprocess.CompletedProcess[str]:
        """Runs a script in the current folder, up to its first error. `ipfs-kit` uses the repo of `node`."""
        env = (node.env if node else {}) | self.env
        command = ["bash", "-e", "-o", "pipefail", "-c", script]
        return subprocess.run(command, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=COMMAND_TIMEOUT)

    def ok(self, script: str, node: Daemon | None = None) -> str:
        done = self.run(script, node)
        assert done.returncode == 0, f"{script}\nexited with {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout.strip()

    def add(self, name: str, flags: str = "--pin=false") -> str:
        """Adds a folder, or a file that is created if it does not exist."""
        if not os.path.exists(name):
            random_file(name, FILE_SIZE)
        return self.ok(f"ipfs add -Qr {flags} {name}")

    def add_without_a_leaf(self, name: str) -> tuple[str, str]:
        """Returns the CIDs of a new file and of the block of it that Kubo lacks."""
        cid = self.add(name)
        leaf = self.ok(f"ipfs refs {cid}").split()[0]
        self.ok(f"ipfs block rm {leaf}")
        return cid, leaf

    def fails(self, step: str, node: Daemon, *words: str) -> None:
        """Asserts that a check of the guide fails, and prints these words."""
        done = self.run(STEPS[step], node)
        printed = done.stdout + done.stderr
        assert done.returncode != 0 and ARRIVED not in printed and all(word in printed for word in words), f"{words}: {printed}"


def has_content(node: Daemon, cid: str, original: str) -> bool:
    copy = f"{node.repo}-{cid}"
    node.cli("get", "--offline", cid, "-o", copy)
    return subprocess.run(["diff", "-r", original, copy]).returncode == 0


def folder(name: str) -> str:
    Path(name, "below").mkdir(parents=True)
    Path(name, "below/näme").write_text(name)
    random_file(f"{name}/data", FILE_SIZE)
    return name


class UsedKubo(Machine):
    """A Kubo with every kind of pin, a files tree, and keys with and without records."""

    def __init__(self) -> None:
        super().__init__()
        self.new = Daemon(self.home / ".ipfs_kit", log_file="new.log")

        site = self.add(folder("site"), "--pin-name 'my site'")
        plain = self.add("plain", "--cid-version 1")
        self.draft = self.add(folder("draft"))
        self.ok(f"ipfs files mkdir /docs && ipfs files cp /ipfs/{self.draft} /docs/draft")
        self.content = {site: "site", plain: "plain", self.draft: "draft"}

        self.direct = self.add("direct")
        self.ok(f"ipfs pin add --recursive=false --name 'only the root' {self.direct}")
        self.unpinned = self.add("unpinned")

        self.keys = {
            "blog": self.ok("ipfs key gen blog"),
            "old one": self.ok("ipfs key gen --type rsa --size 2048 'old one'"),
            "unused": self.ok("ipfs key gen unused"),
            "self": self.ok("ipfs id --peerid-base base36 -f '<id>'"),
        }
        self.paths = {"blog": f"/ipfs/{site}/below", "old one": f"/ipns/{self.keys['blog']}", "self": f"/ipfs/{plain}"}
        for key, path in self.paths.items():
            self.ok(f"ipfs name publish --allow-offline --key '{key}' {path}")

    def compare(self, own_key: str) -> None:
        """Compares the stopped Kubo with the new node, where its own key has the name `own_key`."""
        with self.new.start() as new:
            new.cli("repo", "gc")
            for cid, original in self.content.items():
                assert has_content(new, cid, original), original
            assert new.cli("files", "stat", "--hash", "/docs/draft") == self.draft

            pins = new.cli("pin", "ls", "--names")
            assert sorted(pins.splitlines()) == sorted(self.ok("ipfs pin ls --names").splitlines())
            assert f"{self.direct} direct only the root" in pins and "recursive my site" in pins
            new.cli("block", "stat", "--offline", self.direct)

            for key, path in self.paths.items():
                assert new.cli("name", "resolve", "--offline", "--recursive=false", self.keys[key]) == path
            for key, name in self.keys.items():
                assert new.cli("name", "publish", "-Q", "--key", own_key if key == "self" else key, self.draft) == name


def a_running_kubo_moves_and_the_check_finds_what_has_not() -> None:
    kubo = UsedKubo()
    new = kubo.new
    kubo.ok(STEPS["content"], new)
    assert new.execute("block", "stat", "--offline", kubo.unpinned).returncode != 0
    kubo.fails("check", new, *(f"< {name}\n" for name in kubo.keys.values()))

    kubo.ok(STEPS["keys"], new)
    kubo.fails("check", new, *(f"< {path}\n" for path in kubo.paths.values()))

    kubo.ok(STEPS["names"], new)
    assert kubo.ok(STEPS["check"], new).endswith(ARRIVED)

    # A program was not paused. It also links to a file of which Kubo lacks a block.
    late = kubo.add("late", "--pin-name late")
    linked, leaf = kubo.add_without_a_leaf("linked")
    kubo.ok(f"ipfs files cp /ipfs/{linked} /linked")
    kubo.content |= {late: "late", linked: "linked"}
    kubo.fails("check", new, f"< {late} recursive late", f"< {kubo.ok('ipfs files stat --hash /')}")

    import_again = STEPS["content"].splitlines()[-1]
    kubo.ok(f"ipfs-kit files chroot --confirm\n{import_again}", new)
    kubo.fails("check", new, leaf)

    kubo.add("linked")
    kubo.ok(import_again, new)
    assert kubo.ok(STEPS["check"], new).endswith(ARRIVED)

    kubo.stop()
    kubo.compare(own_key="kubo")


def a_stopped_kubo_moves_with_its_peer_id() -> None:
    kubo = UsedKubo()
    kubo.stop()
    for step in ("identity", "names"):
        kubo.ok(STEPS[step], kubo.new)
    assert kubo.ok(STEPS["check"], kubo.new).endswith(ARRIVED)

    kubo.compare(own_key="self")
    assert kubo.new.ready.id == kubo.ok("ipfs config Identity.PeerID")


def old_cluster() -> tuple[Machine, Machine]:
    first, second = Machine(0), Machine(1)
    first.start_cluster_peer()
    second.start_cluster_peer("--bootstrap", f"{first.address(9096)}/p2p/{first.ok('ipfs-cluster-ctl --enc=json id | jq -r .id')}")

    # A peer gets pins once it has reported its free space.
    count = "ipfs-cluster-ctl --enc=json health metrics freespace | jq -s 'flatten | length'"
    eventually("both peers can take pins", lambda: first.ok(count) == "2")
    return first, second


def pin(machine: Machine, name: str, flags: str) -> str:
    """Pins new content of this machine in the old cluster, and waits for its copies."""
    cid = machine.add(name)
    control = f"ipfs-cluster-ctl --host {machine.address(9094)}"
    peer = machine.ok(f"{control} --enc=json id | jq -r .id")
    machine.ok(f"{control} pin add --wait --name {name} --allocations {peer} {flags} {cid}")
    return cid


def export(machine: Machine, pins: int) -> None:
    def has_all() -> bool:
        machine.ok(STEPS["export"])
        return machine.ok("jq -s length pins.json") == str(pins)

    eventually("the first peer knows every pin", has_all)


def lacking(machine: Machine, master: Node) -> set[str]:
    """The CIDs that the guide's check reports."""
    done = machine.run(STEPS["copies"], master)
    cids = set(re.findall(r"^< (\w+)$", done.stdout, re.MULTILINE))
    assert (done.returncode == 0) == (ARRIVED in done.stdout) == (not cids), done
    return cids


def compare_copies(members: list[Node], cid: str, original: str, minimum: int, target: int) -> None:
    def settled() -> Any:
        status = members[0].json(f"cluster pin status {cid}")
        return status if status["complete"] == len(status["copies"]) == target else None

    status = eventually(f"{original} has {target} copies", settled)
    assert (status["min"], status["target"]) == (minimum, target), status
    assert [entry["name"] for entry in status["entries"]] == [original], status

    by_id = {member.ready.id: member for member in members}
    for copy in status["copies"]:
        assert has_content(by_id[copy["peer"]], cid, original), original


def an_ipfs_cluster_moves_and_the_check_finds_what_has_not() -> None:
    first, second = old_cluster()
    everywhere = pin(first, folder("everywhere"), "--replication -1")
    labelled = pin(first, "labelled", "--replication 2 --metadata team=sales --metadata year=2026 --expire-in 720h")
    single = pin(second, "single", "--replication 1")
    many = pin(first, "many", "--rmin 1 --rmax 4")
    Path("direct").write_text("one block")
    direct = pin(first, "direct", "--replication 1 --mode direct")
    lost = first.add("lost", "--only-hash")
    first.ok(f"ipfs-cluster-ctl pin add --no-status --name lost --replication 2 {lost}")
    hollow, _ = first.add_without_a_leaf("hollow")
    first.ok(f"ipfs-cluster-ctl pin add --no-status --mode direct {hollow}")
    export(first, pins=7)

    master = found("master", "--public")
    members = [master, join(master, "worker1"), join(master, "worker2")]
    assert len(lacking(first, master)) == 7
    for member in members:
        first.ok(STEPS["connect"], member)
    first.ok(STEPS["import"], master)

    # The three causes in the guide's table, and then their remedies.
    eventually("the other pins have arrived", lambda: lacking(first, master) == {lost, many, hollow})
    eventually("every member has a copy", lambda: master.json(f"cluster pin status {many}")["complete"] == 3)
    assert lacking(first, master) == {lost, many, hollow}

    second.add("lost")
    master.ok("cluster pin recover")
    master.ok(f"cluster pin rm {hollow}")
    edit = f'select(.cid != "{hollow}")'
    Path("pins.json").write_text(first.ok(f"jq '{edit}' pins.json"))
    first.ok(STEPS["import"], master)
    master.ok(f"cluster pin update {many} --copies 3")
    eventually("every pin has arrived", lambda: not lacking(first, master))

    expiry = datetime.fromisoformat(first.ok(f"jq -r 'select(.cid == \"{labelled}\").expire_at' pins.json"))
    first.stop()
    second.stop()

    compare_copies(members, everywhere, "everywhere", 1, 2)
    compare_copies(members, labelled, "labelled", 2, 2)
    compare_copies(members, single, "single", 1, 1)
    compare_copies(members, direct, "direct", 1, 1)
    compare_copies(members, lost, "lost", 2, 2)
    compare_copies(members, many, "many", 1, 3)

    details = {entry["name"]: (entry["labels"], entry["expires_ms"]) for entry in master.json("cluster pin ls")["pins"]}
    labels, expires_ms = details.pop("labelled")
    assert labels == {"team": "sales", "year": "2026"} and expires_ms // 1000 == int(expiry.timestamp())
    assert details == dict.fromkeys(["everywhere", "single", "many", "direct", "lost"], ({}, None)), details


def a_private_cluster_imports_through_a_member_and_from_a_stopped_peer() -> None:
    old = Machine()
    old.start_cluster_peer()
    cid = pin(old, folder("secret"), "--replication -1")

    master = found("master")
    members = [master, join(master, "worker1"), join(master, "worker2")]
    old.ok(STEPS["private"], master)
    old.stop()
    old.ok("ipfs-cluster-service state export > pins.json")
    old.ok(STEPS["import"], master)
    eventually("the pin has arrived", lambda: not lacking(old, master))

    master.ok(f"pin rm {cid}")
    compare_copies(members, cid, "secret", 1, 2)


CHECKS = [
    a_running_kubo_moves_and_the_check_finds_what_has_not,
    a_stopped_kubo_moves_with_its_peer_id,
    an_ipfs_cluster_moves_and_the_check_finds_what_has_not,
    a_private_cluster_imports_through_a_member_and_from_a_stopped_peer,
]


if __name__ == "__main__":
    # The process ID outlasts `exec`, so an inherited variable cannot be mistaken for this one.
    if os.environ.get("MOVING_ISOLATED") != str(os.getpid()):
        os.environ["MOVING_ISOLATED"] = str(os.getpid())
        os.execvp("unshare", ["unshare", "--map-root-user", "--net", sys.executable, *sys.argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)

    results = [passes(check) for check in CHECKS if any(word in check.__name__ for word in sys.argv[1:] or [""])]
    print(f"moving: {results.count(True)} passed, {results.count(False)} failed")
    sys.exit(not results or not all(results))
