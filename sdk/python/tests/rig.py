"""Daemons on loopback, and a relay that counts or cuts their replies."""

import os
import select
import socket
import socketserver
import subprocess
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

ROOT = Path(__file__).parents[3]
EXAMPLES = ROOT / "examples"

sys.path.append(str(ROOT / "tests/rigs"))
import daemons  # noqa: E402

# A function runs only on the minor version of Python that sent it.
THIS_PYTHON = daemons.THIS_PYTHON


def eventually(holds):
    deadline = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def python(code, *args, launcher=()):
    done = subprocess.run([*launcher, sys.executable, "-c", code, *map(str, args)], capture_output=True, text=True, timeout=120)
    assert done.returncode == 0 and not done.stderr, done.stderr
    return done.stdout.strip()


class Daemon(daemons.Daemon):
    """A daemon that starts at once, in the environment of the tests."""

    command_timeout = 60

    def __init__(self, repo, *flags, gateway="off", **env):
        super().__init__(repo, env, inherit=os.environ)
        self.start("--gateway", gateway, *flags)

        self.id = self.ready.id
        self.api = self.ready.api
        self.port = self.ready.api_port
        self.url = f"http://127.0.0.1:{self.port}"
        self.address = f"{self.ready.swarm}/p2p/{self.id}"

    def invite(self, repo, **env):
        """A new worker of this master's cluster."""
        token = self.kit("cluster", "token", "create", "--role", "worker")["token"]
        return Daemon(repo, "--join", self.address, "--token", token, **env)


class Relay(socketserver.ThreadingTCPServer):
    """Passes on `budget` bytes of replies in all; after that, requests arrive and their replies are lost."""

    daemon_threads = True

    def __init__(self, daemon, budget=sys.maxsize):
        super().__init__(("127.0.0.1", 0), None)
        self.target, self.budget, self.moved, self.replies = daemon.port, budget, 0, 0
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        threading.Thread(target=self.serve_forever, args=[0.02], daemon=True).start()

    def finish_request(self, caller, _):
        with suppress(ConnectionError), socket.create_connection(("127.0.0.1", self.target)) as node:
            while True:
                source = select.select([caller, node], [], [])[0][0]
                data = source.recv(65536)
                if not data or (source is node and self.moved + len(data) > self.budget):
                    return
                if source is node:
                    self.moved += len(data)
                    self.replies += data.startswith(b"HTTP/1.1")
                (caller if source is node else node).sendall(data)

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()
