"""The harness for ipfs-kit daemons in Python's tests, rigs and benchmarks. IPFS_KIT_BIN names the binary.

    with Daemon(folder / "repo", {"IPFS_KIT_STORAGE_MAX": "8MiB"}).start() as daemon:
        cid = daemon.cli("add", "-Q", input="hello")

By default a daemon listens on free loopback ports, has no gateway, asks no public router, and uses neither the user's
settings nor the user's cache.
"""

import json
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Self

TARGET = Path(os.environ.get("CARGO_TARGET_DIR", Path(__file__).resolve().parents[2] / "target")).resolve()
KIT = os.path.abspath(os.environ.get("IPFS_KIT_BIN", TARGET / "release/ipfs-kit"))
# Timeouts are in seconds.
START_TIMEOUT = 180
STOP_TIMEOUT = 180
REQUEST_TIMEOUT = 30
DEFAULT_FLAGS = {"--api": "127.0.0.1:0", "--swarm": "/ip4/127.0.0.1/tcp/0"}
DEFAULT_VARIABLES = {
    "IPFS_KIT_CONFIG": os.devnull,
    "IPFS_KIT_DISCOVERY_MDNS": "false",
    "IPFS_KIT_GATEWAY_ADDRESS": "off",
    "IPFS_KIT_RETRIEVAL_ROUTERS": "none",
}
# With these variables, sent programs run on this Python. The sandbox would hide one outside the system's folders.
THIS_PYTHON = {"PATH": f"{sys.base_prefix}/bin:/usr/local/bin:/usr/bin:/bin", "IPFS_KIT_TASKS_PROGRAM_READ": sys.base_prefix}


class StartError(Exception):
    """A daemon exited or timed out before it was ready."""


@dataclass(frozen=True)
class Ready:
    """The peer ID and the addresses that a daemon prints when it is ready. `gateway` is a URL, the others are multiaddresses."""

    id: str
    swarm: str
    api: str
    gateway: str | None

    @property
    def api_port(self) -> int:
        return int(self.api.split("/")[4])


class Daemon:
    """A repo, and its daemon after `start`. The daemon can be restarted, and commands also work without it.

    `variables` override the defaults, which override `inherit`, such as `os.environ`. Otherwise only PATH is inherited.
    The daemon's standard error is appended to `log_file`, or else goes to this process's.
    """

    process: subprocess.Popen[str]
    ready: Ready
    command_timeout: float | None = 300

    def __init__(
        self,
        repo: str | Path,
        variables: Mapping[str, str] | None = None,
        *,
        inherit: Mapping[str, str] | None = None,
        log_file: str | Path | None = None,
        program: str = KIT,
    ) -> None:
        self.repo = Path(repo).absolute()
        self.log_file = log_file
        self.program = program

        self.env = {"PATH": os.environ["PATH"], **(inherit or {}), **DEFAULT_VARIABLES}
        # An inherited URL would send the commands to another daemon.
        self.env.pop("IPFS_KIT_API_URL", None)
        self.env.update(IPFS_KIT_PATH=str(self.repo), XDG_CACHE_HOME=f"{self.repo}.cache")
        self.env.update(variables or {})

    def start(self, *flags: str | Path) -> Self:
        self.spawn(*flags)
        self.wait_until_ready()
        return self

    def spawn(self, *flags: str | Path, launcher: Sequence[str] = ()) -> None:
        """Starts the daemon without waiting for it. `launcher` is a command that executes it, such as `nsenter`."""
        command = [*launcher, self.program, "daemon", "--format", "json", *flags]
        for flag, value in DEFAULT_FLAGS.items():
            if flag not in flags:
                command += [flag, value]

        with open(self.log_file, "a") if self.log_file else nullcontext() as log:
            self.process = subprocess.Popen(command, env=self.env, stdout=subprocess.PIPE, stderr=log, text=True)

    def wait_until_ready(self) -> None:
        assert self.process.stdout
        watchdog = threading.Timer(START_TIMEOUT, self.process.kill)
        watchdog.start()
        try:
            line = self.process.stdout.readline()
            printed = json.loads(line or "{}")
        except BaseException:
            self.kill()
            raise
        finally:
            watchdog.cancel()

        if not printed.get("ready"):
            code = self.process.wait(STOP_TIMEOUT)
            log = Path(self.log_file).read_text()[-2000:] if self.log_file else ""
            raise StartError(f"the daemon {self.repo.name} exited with {code} before it was ready\n{line}{log}")
        self.ready = Ready(printed["id"], printed["swarm"][0], printed["api"], printed.get("gateway"))

    def execute(self, *args: str | Path, input: str = "") -> subprocess.CompletedProcess[bytes]:
        """Runs a command on the repo. The caller checks its exit code."""
        command = [self.program, *args]
        return subprocess.run(command, env=self.env, input=input.encode(), capture_output=True, timeout=self.command_timeout)

    def cli(self, *args: str | Path, input: str = "") -> str:
        """Runs a command that has to succeed, and returns its output."""
        result = self.execute(*args, input=input)
        assert result.returncode == 0, f"{args} exited with {result.returncode}: {result.stdout[-500:]!r} {result.stderr.decode()}"
        return result.stdout.decode(errors="replace").strip()

    def kit(self, *args: str | Path) -> Any:
        """Runs a command that has to succeed, and returns its JSON."""
        return json.loads(self.cli(*args, "--format", "json"))

    def connection(self, timeout: float | None = REQUEST_TIMEOUT) -> HTTPConnection:
        """A new connection to the API."""
        return HTTPConnection("127.0.0.1", self.ready.api_port, timeout=timeout)

    def stop(self, how: signal.Signals = signal.SIGTERM) -> int:
        """Sends the signal, waits for the daemon to exit, and returns its exit code."""
        self.process.send_signal(how)
        try:
            return self.process.wait(STOP_TIMEOUT)
        finally:
            self.process.kill()

    def kill(self) -> None:
        self.stop(signal.SIGKILL)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
