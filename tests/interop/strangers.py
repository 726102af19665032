#!/usr/bin/env python3
"""What a Kubo (IPFS_BIN) and another account of the machine learn while nodes push a dataset, and run a task and a job.

    strangers.py [CHECK…]

Kubo is connected to every node, serves the DHT, and logs each request. It runs as root in a network namespace of its own.
"""

import base64
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from secrets import token_hex

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "rigs"))
from daemons import Daemon

KUBO = os.environ.get("IPFS_BIN", "")
OTHER_ACCOUNT = 65534
TIMEOUT = 120
EMPTY_FOLDER = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn"
# Every block is announced, as with the profile `public`.
ALL_BLOCKS = {"IPFS_KIT_NETWORK_PROVIDE": "all"}


def until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.1)


def reprovide(node: Daemon) -> None:
    connection = node.connection()
    connection.request("POST", "/api/v0/routing/reprovide")
    assert connection.getresponse().status == 200


class Kubo:
    """A peer that is no member."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.env = {"IPFS_PATH": str(folder / "kubo"), "IPFS_TELEMETRY": "off", "HOME": str(folder)}
        self.log = folder / "kubo.log"
        self.ok("init", "--profile=test", "--empty-repo")
        self.ok("config", "Routing.Type", "dhtserver")

        with self.log.open("w") as log:
            daemon = subprocess.Popen([KUBO, "daemon"], env=self.env | {"GOLOG_LOG_LEVEL": "debug"}, stdout=log, stderr=log)
        stack.callback(daemon.wait)
        stack.callback(daemon.kill)
        until("Kubo is ready", lambda: b"Daemon is ready" in self.log.read_bytes())

    def run(self, *args: str, text: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run([KUBO, *args], env=self.env, input=text, capture_output=True, text=True, timeout=TIMEOUT)

    def ok(self, *args: str, text: str = "") -> str:
        done = self.run(*args, text=text)
        assert done.returncode == 0, f"{args}: {done.stderr}"
        return done.stdout.strip()

    def told_of(self, cids: set[str]) -> set[str]:
        """Those of the CIDs that a request has named, as a CID or as a key of the DHT."""
        log = self.log.read_text(errors="replace")
        ordered = sorted(cids)
        hashes = self.ok("cid", "format", "-b", "base16", "-f", "%m", *ordered).split()

        told = set()
        for cid, multihash in zip(ordered, (bytes.fromhex(text[1:]) for text in hashes), strict=True):
            forms = [base64.b32encode(multihash).lower(), base64.b64encode(multihash)]
            for codec in (b"\x55", b"\x70", b"\x71"):
                forms.append(base64.b32encode(b"\x01" + codec + multihash).lower())
            if cid in log or any(form.decode().rstrip("=") in log for form in forms):
                told.add(cid)
        return told


class Scene:
    """Nodes with Kubo beside them."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder = folder
        self.stack = stack
        self.kubo = Kubo(folder, stack)
        self.nodes: list[Daemon] = []

    def start(self, name: str, *flags: str, variables: dict[str, str] | None = None) -> Daemon:
        settings = {"IPFS_KIT_TASKS_PROGRAM_AUTHORS": "any", "IPFS_KIT_GATEWAY_ADDRESS": "127.0.0.1:0"}
        node = Daemon(self.folder / name, settings | (variables or {}), log_file=self.folder / f"{name}.log")
        self.stack.enter_context(node.start(*flags))
        self.kubo.ok("swarm", "connect", f"{node.ready.swarm.split('/p2p/')[0]}/p2p/{node.ready.id}")
        self.nodes.append(node)
        return node

    def join(self, master: Daemon, role: str, variables: dict[str, str] | None = None) -> Daemon:
        token = master.kit("cluster", "token", "create", "--role", role)["token"]
        return self.start(role, "--join", master.ready.swarm, "--role", role, "--token", token, variables=variables)

    def files(self, name: str) -> Path:
        """A folder with new content."""
        folder = self.folder / name
        folder.mkdir()
        for file in ("payroll.csv", "notes.txt"):
            (folder / file).write_text(f"{token_hex()} {token_hex()}\n")
        return folder

    def push(self, writer: Daemon, reader: Daemon) -> str:
        """Pushes two versions and reads them. Returns the CID of the second."""
        files = self.files("hr")
        writer.kit("dataset", "push", "hr", files)
        (files / "more.txt").write_text(token_hex())
        version = writer.kit("dataset", "push", "hr", files)

        reader.kit("dataset", "pull", "hr", "-o", self.folder / "pulled")
        assert reader.cli("cat", f"{version['cid']}/more.txt") == (files / "more.txt").read_text()
        return version["cid"]

    def run_task(self, node: Daemon) -> None:
        task = node.kit("task", "submit", "word-count", "dataset:hr", "--wait")
        assert '"words":5' in node.cli("cat", task["result"])

    def run_job(self, node: Daemon, *flags: str) -> None:
        name = f"input{len(flags)}"
        script = self.folder / "shout.sh"
        script.write_text("#!/bin/sh\ntr a-z A-Z\n")
        files = self.files(name)
        output = self.folder / f"output of {name}"

        job = ["job", "run", "--program", script, "--each", "--over", files, *flags]
        if flags:
            node.cli("job", "wait", node.cli(*job), "-o", output)
        else:
            node.cli(*job, "-o", output)
        assert (output / "notes.txt").read_text() == (files / "notes.txt").read_text().upper()

    def blocks(self) -> set[str]:
        """The CIDs of all that the nodes store."""
        stored = {cid for node in self.nodes for cid in node.cli("refs", "local").split()}
        empty = self.kubo.ok("cid", "format", "-v", "1", "-b", "base32", "--mc", "raw", EMPTY_FOLDER)
        assert len(stored) > 15, stored
        return stored - {EMPTY_FOLDER, empty}

    def announce_all(self, node: Daemon) -> None:
        """Repeats the node's announcements, and waits until Kubo has those of a folder that is added afterwards."""
        reprovide(node)
        root = node.cli("add", "-rQ", self.files(f"news of {node.repo.name}"))
        added = {root, *node.cli("refs", root).split()}
        until("Kubo is told of added content", lambda: self.kubo.told_of(added) == added)
        until("all is announced", lambda: not any(node.kit("provide", "stat")[key] for key in ("queued", "sweeping")))


def as_other_account(*command: str | Path) -> str:
    done = subprocess.run(command, user=OTHER_ACCOUNT, group=OTHER_ACCOUNT, extra_groups=[], capture_output=True, timeout=TIMEOUT)
    return done.stdout.decode(errors="replace")


def check_other_account(node: Daemon, version: str, secrets: set[str]) -> None:
    api = f"http://127.0.0.1:{node.ready.api_port}"
    requests = [
        ["-XPOST", f"{api}/api/v0/cat?arg=dataset:hr/payroll.csv"],
        ["-XPOST", f"{api}/api/v0/refs/local"],
        [f"{api}/api/v2/tasks"],
        [f"{api}/api/v2/jobs"],
        [f"{api}/api/v2/cluster/pins"],
        [f"{node.ready.gateway}/ipfs/{version}/payroll.csv"],
    ]
    for request in requests:
        assert as_other_account("curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", *request) == "401", request
        assert subprocess.run(["curl", "-sf", "-o", "/dev/null", *request]).returncode == 0, f"the owner is refused: {request}"

    arguments = as_other_account("cat", f"/proc/{node.process.pid}/cmdline")
    assert "daemon" in arguments and "ipk1_" not in arguments, arguments
    readable = as_other_account("find", node.repo, "-type", "f", "-readable", "-exec", "cat", "{}", "+")
    assert not [secret for secret in secrets if secret in readable]


def a_default_cluster_shows_no_cid_and_no_byte(scene: Scene) -> None:
    master = scene.start("master")
    master.cli("cluster", "init")
    worker, leecher = scene.join(master, "worker"), scene.join(master, "leecher")

    version = scene.push(master, leecher)
    scene.run_task(leecher)
    scene.run_job(leecher)
    scene.run_job(worker, "--detach")
    worker.cli("add", "-r", "--cluster", scene.files("added"))
    blocks = scene.blocks()
    for node in scene.nodes:
        reprovide(node)

    # Kubo's log shows a request when there is one.
    public = scene.kubo.ok("add", "-Q", "--offline", "--pin=false", text=token_hex())
    logged = len(scene.kubo.log.read_text(errors="replace"))
    worker.cli("pin", "add", "--outside", public)
    assert public in scene.kubo.log.read_text(errors="replace")[logged:]
    assert not scene.kubo.told_of(blocks)

    for node in scene.nodes:
        check_other_account(node, version, blocks | {(scene.folder / "hr/payroll.csv").read_text()})
    assert scene.kubo.run("--timeout", "3s", "block", "get", version).returncode != 0


def a_public_cluster_serves_kubo_and_tells_it_only_of_pins(scene: Scene) -> None:
    master = scene.start("master", variables=ALL_BLOCKS)
    master.cli("cluster", "init", "--public")
    worker, leecher = scene.join(master, "worker", ALL_BLOCKS), scene.join(master, "leecher", ALL_BLOCKS)

    version = scene.push(master, leecher)
    scene.run_task(leecher)
    scene.run_job(leecher)
    scene.run_job(worker, "--detach")
    blocks = scene.blocks()
    for node in scene.nodes:
        scene.announce_all(node)
    assert not scene.kubo.told_of(blocks)

    # The cluster fetches a pin from Kubo, and a task its input.
    pinned, counted = (scene.kubo.ok("add", "-Q", text=text) for text in (token_hex(), "two words"))
    master.cli("cluster", "pin", "add", pinned, "--wait")
    assert '"words":2' in leecher.cli("cat", leecher.kit("task", "submit", "word-count", counted, "--wait")["result"])

    # The holders of a user's pin announce it.
    news = master.cli("add", "-Q", "--offline", "--pin=false", input=token_hex())
    master.cli("cluster", "pin", "add", news, "--wait")
    until("Kubo is told of the pin", lambda: scene.kubo.told_of({news}))
    assert scene.kubo.ok("cat", f"{version}/payroll.csv") == (scene.folder / "hr/payroll.csv").read_text().strip()

    # No outsider is asked for a version whose holders are down.
    unread = master.kit("dataset", "push", "unread", scene.files("unread"))
    leecher.cli("dataset", "log", "unread")
    worker.kill()
    master.kill()
    assert leecher.execute("cat", "dataset:unread@1/notes.txt", "--timeout", "8s").returncode != 0
    assert not scene.kubo.told_of({unread["cid"], unread["id"]})


def a_lone_node_tells_kubo_of_a_version_once_it_is_shared(scene: Scene) -> None:
    node = scene.start("node", variables=ALL_BLOCKS)
    version = scene.push(node, node)
    scene.run_job(node)
    blocks = scene.blocks()
    scene.announce_all(node)
    assert not scene.kubo.told_of(blocks)

    node.cli("share", "dataset:hr")
    shared = {version, *node.cli("refs", version).split()}
    until("Kubo is told of the version", lambda: scene.kubo.told_of(shared) == shared)
    assert scene.kubo.ok("cat", f"{version}/notes.txt") == (scene.folder / "hr/notes.txt").read_text().strip()


CHECKS = [
    a_default_cluster_shows_no_cid_and_no_byte,
    a_public_cluster_serves_kubo_and_tells_it_only_of_pins,
    a_lone_node_tells_kubo_of_a_version_once_it_is_shared,
]


def main() -> int:
    if not os.access(KUBO, os.X_OK) or os.geteuid() != 0:
        print("LOUD  strangers are left out: this needs root, and an ipfs binary in IPFS_BIN")
        return 77
    if "IN_NAMESPACE" not in os.environ:
        command = ["unshare", "--net", sys.executable, *sys.argv]
        return subprocess.run(command, env=os.environ | {"IN_NAMESPACE": "1"}).returncode
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)

    checks = [check for check in CHECKS if len(sys.argv) == 1 or any(word in check.__name__ for word in sys.argv[1:])]
    for check in checks:
        with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
            # The repos have to protect themselves.
            os.chmod(folder, 0o755)
            check(Scene(Path(folder), stack))
        print(f"ok    {check.__name__.replace('_', ' ')}", flush=True)

    print(f"strangers: {len(checks)} passed, 0 failed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
