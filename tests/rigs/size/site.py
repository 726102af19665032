"""A cluster of a master and a worker, filled to a size, and the ways to call it."""

import base64
import hashlib
import json
import os
import shlex
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self
from urllib.parse import quote

from daemons import Daemon

PATIENCE = 3_600
TASKS_PER_BATCH = 1_000
# A cluster has at most 1,000 tokens, and the cases create some.
MAX_TOKENS = 990


@dataclass(frozen=True)
class Size:
    pins: int
    datasets: int
    versions: int
    files: int
    tasks: int
    jobs: int
    tokens: int
    # The share of its largest size that a list in a single call has.
    list_share: float

    @classmethod
    def at(cls, scale: float) -> Self:
        large = [100_000, 1_000, 10_000, 500_000, 1_000_000, 1_000, MAX_TOKENS]
        return cls(*(max(4, round(count * scale)) for count in large), min(1, 10 * scale))

    def listed(self, largest: int) -> int:
        return max(4, round(largest * self.list_share))


@dataclass(frozen=True)
class Clients:
    python: Path
    python_sdk: Path
    javascript_sdk: Path


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, f"not within {PATIENCE} s: {what}"
        time.sleep(0.2)


def binary_cid(block: bytes) -> bytes:
    return b"\x01\x55\x12\x20" + hashlib.sha256(block).digest()


def cid_of(block: bytes) -> str:
    return "b" + base64.b32encode(binary_cid(block)).decode().lower().rstrip("=")


def start_node(folder: Path, name: str, *flags: str) -> Daemon:
    variables = {"IPFS_KIT_TASKS_HANDLERS": "done=/bin/true,fail=/bin/false,hang=" + str(folder / "hang")}
    daemon = Daemon(folder / name, variables, log_file=folder / f"{name}.log")
    daemon.command_timeout = PATIENCE
    return daemon.start(*flags)


class Site:
    def __init__(self, folder: Path, size: Size, clients: Clients):
        self.folder = folder
        self.size = size
        self.clients = clients
        self.daemons: list[Daemon] = []
        # What one case leaves for a later one.
        self.kept: dict[str, Any] = {}
        self.notes: list[str] = []
        self.blocks_made = 0

    def found(self) -> None:
        hang = self.folder / "hang"
        hang.write_text("#!/bin/sh\nexec sleep 600\n")
        hang.chmod(0o755)

        self.master = self.start("master")
        self.kit("cluster init")
        address = f"{self.master.ready.swarm.split('/p2p/')[0]}/p2p/{self.master.ready.id}"
        self.worker = self.start("worker", "--join", address, "--token", self.json("cluster token create --role worker")["token"])

    def start(self, name: str, *flags: str) -> Daemon:
        self.daemons.append(start_node(self.folder, name, *flags))
        return self.daemons[-1]

    def close(self) -> None:
        for daemon in self.daemons:
            daemon.kill()

    def kit(self, line: str, input: str = "") -> str:
        return self.master.cli(*shlex.split(line), input=input)

    def json(self, line: str) -> Any:
        return self.master.kit(*shlex.split(line))

    def request(self, route: str, body: Any = None, token: str = "") -> bytes:
        method, path = route.split(" ", 1)
        headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
        connection = self.master.connection(PATIENCE)
        try:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            data = response.read()
        finally:
            connection.close()
        assert response.status < 300, f"{route[:200]} answered {response.status}: {data[:500]!r}"
        return data

    def call(self, route: str, body: Any = None, token: str = "") -> Any:
        return json.loads(self.request(route, body, token) or "null")

    def lines(self, route: str, body: Any = None) -> list[Any]:
        return [json.loads(line) for line in self.request(route, body).splitlines() if line]

    def pages(self, route: str, key: str) -> Iterator[Any]:
        """The items of all pages."""
        after = ""
        while True:
            page = self.call(route + after)
            yield from page[key]
            if not page.get("next"):
                return
            after = ("&" if "?" in route else "?") + "after=" + quote(str(page["next"]), safe="")

    def run_client(self, command: list[str], input: str, **variables: str) -> str:
        url = f"http://127.0.0.1:{self.master.ready.api_port}"
        environment = {**self.master.env, "IPFS_KIT_API_URL": url, **variables}
        result = subprocess.run(command, input=input, env=environment, capture_output=True, text=True, timeout=PATIENCE)
        assert result.returncode == 0, result.stderr[-1500:]
        return result.stdout

    def python(self, expression: str) -> Any:
        """Evaluates an expression with `kit`, a client of the master."""
        program = f"import json, ipfs_kit_sdk\nkit = ipfs_kit_sdk.IPFSClient(timeout={PATIENCE})\n"
        program += f"print(json.dumps({expression}, default=str))"
        return json.loads(self.run_client([str(self.clients.python), "-"], program, PYTHONPATH=str(self.clients.python_sdk)))

    def javascript(self, expression: str) -> Any:
        """As `python`."""
        program = f"import {{ IPFSClient }} from '{self.clients.javascript_sdk}/index.js'\n"
        program += "const kit = new IPFSClient(process.env.IPFS_KIT_API_URL)\n"
        program += f"console.log(JSON.stringify((await {expression}) ?? null))"
        return json.loads(self.run_client(["node", "--input-type=module"], program))

    def mcp(self, method: str, params: dict[str, Any]) -> Any:
        hello = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "size", "version": "1"}}
        messages = [
            {"id": 1, "method": "initialize", "params": hello},
            {"method": "notifications/initialized"},
            {"id": 2, "method": method, "params": params},
        ]
        command = [self.master.program, "mcp", "--allow-write"]
        with subprocess.Popen(command, env=self.master.env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as server:
            assert server.stdin and server.stdout
            server.stdin.writelines(json.dumps({"jsonrpc": "2.0", **message}) + "\n" for message in messages)
            server.stdin.flush()
            reply = next(reply for reply in map(json.loads, server.stdout) if reply.get("id") == 2)
        assert "result" in reply and not reply["result"].get("isError"), str(reply)[:500]
        return reply["result"]

    def tool(self, name: str, /, **arguments: Any) -> Any:
        return self.mcp("tools/call", {"name": name, "arguments": arguments}).get("structuredContent")

    def new_blocks(self, count: int) -> list[str]:
        """Stores distinct blocks on the master, and returns their CIDs."""
        blocks = [f"block {self.blocks_made + number}".encode() for number in range(count)]
        self.blocks_made += count

        header = b"\xa2eroots\x81\xd8\x2a\x58\x25\x00" + binary_cid(blocks[0]) + b"gversion\x01"
        sections = [header, *(binary_cid(block) + block for block in blocks)]
        car = self.folder / "blocks.car"
        # Each length is below 128, so it takes one byte.
        car.write_bytes(b"".join(bytes([len(section)]) + section for section in sections))
        self.kit(f"dag import --pin-roots=false {car}")
        return [cid_of(block) for block in blocks]

    def new_block(self) -> str:
        """Without a call, since a case may need it while it is measured."""
        return self.spare_blocks.pop()

    def push(self, kind: str, name: str, content: str, **version: Any) -> Any:
        return self.call("POST /api/v2/registry/push", {"kind": kind, "content": content, "version": {"name": name, **version}})

    def fill(self, say: Callable[[str], None]) -> None:
        self.spare_blocks = self.new_blocks(200)
        for step in [self.add_tokens, self.add_pins, self.add_datasets, self.add_versions, self.add_files, self.add_jobs, self.add_tasks]:
            began = time.monotonic()
            note = step() or ""
            say(f"{step.__name__}: {time.monotonic() - began:.1f} s {note}")

    def add_tokens(self) -> None:
        for number in range(self.size.tokens):
            self.call("POST /api/v2/auth/tokens", {"name": f"token-{number}", "scopes": ["read"], "cluster": True})

    def add_pins(self) -> None:
        self.pins = self.new_blocks(self.size.pins)
        labels = [{"team": f"team-{number % 10}", "number": str(number)} for number in range(self.size.pins)]
        pins = [{"cid": cid, "name": f"pin-{number}", "labels": labels[number]} for number, cid in enumerate(self.pins)]
        self.kit("cluster pin import -", "\n".join(map(json.dumps, pins)))
        self.wait_for_copies()

    def wait_for_copies(self) -> None:
        wait_until("all pins have their copies", lambda: not self.call("GET /api/v2/cluster/pins?state=under-replicated&limit=1")["cids"])

    def add_datasets(self) -> None:
        content = self.new_block()
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda number: self.push("dataset", f"set-{number}", content), range(self.size.datasets)))

    def add_versions(self) -> str:
        content = self.new_block()
        costs = []
        for number in range(self.size.versions):
            before = self.cpu_seconds()
            self.push("model", "net", content, message=f"step {number}", metrics={"loss": 1 / (number + 1)}, aliases=["best"])
            costs.append(self.cpu_seconds() - before)

        tenth = max(1, len(costs) // 10)
        first, last = (1_000 * sum(part) / tenth for part in (costs[:tenth], costs[-tenth:]))
        return f"(CPU for a push: {first:.0f} ms in the first tenth, {last:.0f} ms in the last)"

    def add_files(self) -> None:
        self.files = self.folder / "files"
        for number in range(self.size.files):
            if number % 1_000 == 0:
                folder = self.files / f"{number // 1_000:03}"
                folder.mkdir(parents=True)
            (folder / f"{number}.txt").write_text(f"file {number}")
        self.files_cid = self.json(f"dataset push files {self.files}")["cid"]

    def add_jobs(self) -> None:
        (self.folder / "input").mkdir()
        (self.folder / "input/a").write_text("input")
        self.job_input = self.kit(f"add -rQ {self.folder / 'input'}")
        with ThreadPoolExecutor(4) as pool:
            self.jobs = list(pool.map(lambda _: self.run_job("done"), range(self.size.jobs)))

    def submit_job(self, kind: str) -> str:
        return str(self.call("POST /api/v2/jobs/submit", {"kind": kind, "over": self.job_input})["id"])

    def run_job(self, kind: str) -> str:
        job = self.submit_job(kind)
        self.wait_for_job(job)
        return job

    def wait_for_job(self, job: str) -> None:
        wait_until("the job has ended", lambda: self.call(f"GET /api/v2/jobs/status?id={job}&wait_ms=20000")["ended_ms"])

    def add_tasks(self) -> None:
        def submit(count: int) -> list[str]:
            reply = self.call("POST /api/v2/tasks/batch", {"tasks": [{"kind": "noop"}] * count, "direct": True})
            assert reply["accepted"] == count, reply["tasks"][-1]
            self.call(f"GET /api/v2/tasks/wait?id={reply['tasks'][-1]['id']}&timeout=1h")
            return [task["id"] for task in reply["tasks"]]

        counts = [min(TASKS_PER_BATCH, self.size.tasks - start) for start in range(0, self.size.tasks, TASKS_PER_BATCH)]
        with ThreadPoolExecutor(4) as pool:
            *_, self.tasks = pool.map(submit, counts)
        wait_until("all tasks have ended", lambda: not self.call("GET /api/v2/tasks")["tasks"])

    def running(self) -> list[Path]:
        return [Path(f"/proc/{daemon.process.pid}") for daemon in self.daemons if daemon.process.poll() is None]

    def cpu_seconds(self) -> float:
        """Of the daemons, and of the commands that have ended."""
        stats = [(process / "stat").read_text().rsplit(")", 1)[1].split() for process in self.running()]
        own = os.times()
        return sum(int(stat[11]) + int(stat[12]) for stat in stats) / os.sysconf("SC_CLK_TCK") + own.children_user + own.children_system

    def reset_peaks(self) -> None:
        for process in self.running():
            (process / "clear_refs").write_text("5")

    def memory_mib(self, field: str) -> float:
        """The most that a daemon has of a field of its status, such as VmHWM."""
        lines = [line for process in self.running() for line in (process / "status").read_text().splitlines()]
        return max(int(line.split()[1]) for line in lines if line.startswith(field)) / 1024
