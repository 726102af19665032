"""Daemons on loopback, and a relay that counts or cuts their replies."""

import json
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

BIN = os.environ["IPFS_KIT_BIN"]
EXAMPLES = Path(__file__).parents[3] / "examples"


def eventually(holds):
    deadline = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def python(code, *args):
    done = subprocess.run([sys.executable, "-c", code, *map(str, args)], capture_output=True, text=True, timeout=120)
    assert done.returncode == 0 and not done.stderr, done.stderr
    return done.stdout.strip()


class Daemon:
    def __init__(self, repo, *flags, gateway="off", **env):
        self.repo = repo
        command = [BIN, "--repo", repo, "daemon", "--api", "127.0.0.1:0", "--gateway", gateway, "--format", "json", *flags]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, env=os.environ | env)
        ready = json.loads(self.process.stdout.readline())
        self.id, self.api = ready["id"], ready["api"]
        self.port = int(self.api.split("/")[4])
        self.url = f"http://127.0.0.1:{self.port}"
        self.address = f"{ready['swarm'][0]}/p2p/{self.id}"

    def cli(self, *args, input=None):
        return subprocess.check_output([BIN, "--repo", self.repo, *args], input=input, text=True, timeout=60).strip()

    def kill(self):
        self.process.kill()
        self.process.wait()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()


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
