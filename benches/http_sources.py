#!/usr/bin/env python3
"""Measures how long a download pauses when one of its two HTTP sources dies, beside Kubo (IPFS_BIN).

    http_sources.py [MIB]     default 192; IPFS_KIT_BIN names the binary (target/release/ipfs-kit)

The sources are two daemons' gateways over TLS. A router names them as providers, or they are retrieval.gateways.
It runs in a network namespace of its own.
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests/rigs"))
from daemons import KIT, Daemon  # noqa: E402

KUBO = os.environ.get("IPFS_BIN")
ROUTER, API, SOURCES = 8000, 5001, (8441, 8442)
PEERS = ("12D3KooWDkNqEJNmreF3NYYFK1ws7Ra2fuW6cHBTu567SPV3LdYA", "12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8")
LIMIT_SECONDS = 10
Process = subprocess.Popen[str]


class Router(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        common = {"Schema": "peer", "Protocols": ["transport-ipfs-gateway-http"]}
        records = [
            {**common, "ID": peer, "Addrs": [f"/ip4/127.0.0.1/tcp/{port}/tls/http"]}
            for peer, port in zip(PEERS, SOURCES, strict=True)
        ]
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps({"Providers": records}).encode())

    def log_message(self, *_: object) -> None:
        pass


def run(*command: str) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


@contextmanager
def kubo_daemon(command: list[str], variables: dict[str, str]) -> Iterator[Process]:
    environment = os.environ | variables
    with (
        open("log", "w") as log,
        subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=log, text=True) as one,
    ):
        try:
            if not any(line.startswith("Daemon is ready") for line in one.stdout or []):
                sys.exit(f"it did not start: {' '.join(command)}\n{Path('log').read_text()}")
            yield one
        finally:
            one.kill()


def kit(repo: str, variables: dict[str, str], *flags: str) -> Daemon:
    return Daemon(repo, variables, inherit=os.environ, log_file="log").start(*flags)


def client(side: str, repo: str) -> AbstractContextManager[object]:
    """The daemon that downloads."""
    router = f"http://127.0.0.1:{ROUTER}"
    if side != "Kubo":
        urls = router if side == "routers" else ",".join(f"https://127.0.0.1:{port}" for port in SOURCES)
        variables = {
            "IPFS_KIT_RETRIEVAL_CA_FILE": os.path.abspath("tls.crt"),
            f"IPFS_KIT_RETRIEVAL_{side.upper()}": urls,
        }
        return kit(repo, variables, "--api", f"127.0.0.1:{API}")

    kubo, file = [str(KUBO), "--repo-dir", repo], Path(repo, "config")
    run(*kubo, "init", "--profile=test", "--empty-repo")
    config = json.loads(file.read_text())
    config |= {"Routing": {"Type": "delegated", "DelegatedRouters": [router]}, "Provide": {"Enabled": False}}
    config["Addresses"]["API"] = f"/ip4/127.0.0.1/tcp/{API}"
    file.write_text(json.dumps(config))
    return kubo_daemon([*kubo, "daemon"], {"SSL_CERT_FILE": "tls.crt", "IPFS_TELEMETRY": "off"})


def bytes_written(process: Process) -> int:
    return int(Path(f"/proc/{process.pid}/io").read_text().split()[3])


def longest_pause(side: str, cid: str, size: int, death: signal.Signals, after_bytes: int) -> str:
    """The longest wait for the next bytes once the busier source has got the signal."""
    with ExitStack() as stack:
        certificate, key = map(os.path.abspath, ["tls.crt", "tls.key"])
        tls = {"IPFS_KIT_GATEWAY_CERTIFICATE": certificate, "IPFS_KIT_GATEWAY_CERTIFICATE_KEY": key}
        sources = [stack.enter_context(kit(str(port), tls, "--gateway", f"127.0.0.1:{port}")).process for port in SOURCES]
        stack.enter_context(client(side, stack.enter_context(tempfile.TemporaryDirectory(dir="."))))
        if after_bytes == 0:
            sources[0].send_signal(death)
        received, longest, last = 0, 0.0, time.monotonic()
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{API}/api/v0/cat?arg={cid}", b"", LIMIT_SECONDS) as response:
                while received < size and (piece := response.read(256 << 10)):
                    if received >= after_bytes:
                        longest = max(longest, time.monotonic() - last)
                    elif received + len(piece) >= after_bytes:
                        max(sources, key=bytes_written).send_signal(death)
                    received, last = received + len(piece), time.monotonic()
        except TimeoutError:
            return f"over {LIMIT_SECONDS}"
        return f"{longest:.2f}" if received >= size else "fails"


def measure(size: int) -> None:
    subject = ["-subj", "/CN=bench", "-addext", "subjectAltName=IP:127.0.0.1"]
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *subject, "-keyout", "tls.key", "-out", "tls.crt")
    Path("file").write_bytes(os.urandom(size))
    for port in SOURCES:
        run(KIT, "--repo", str(port), "init")
        cid = run(KIT, "--repo", str(port), "add", "-Q", "file")
    threading.Thread(target=ThreadingHTTPServer(("127.0.0.1", ROUTER), Router).serve_forever, daemon=True).start()
    sides = {"gateways": "ipfs-kit, gateways", "routers": "ipfs-kit, providers"}
    if KUBO:
        sides["Kubo"] = f"Kubo {run(KUBO, 'version', '-n')}, providers"
    else:
        print("LOUD  Kubo was not measured: IPFS_BIN is not set", file=sys.stderr)
    print(f"| longest pause in seconds, when a source | {' | '.join(sides.values())} |\n|---|{'---|' * len(sides)}")
    for when, after_bytes, read_bytes in [("before", 0, size // 8), ("during", size // 8, size)]:
        for what, death in [("is killed", signal.SIGKILL), ("hangs", signal.SIGSTOP)]:
            pauses = [longest_pause(side, cid, read_bytes, death, after_bytes) for side in sides]
            print(f"| {what} {when} the download | {' | '.join(pauses)} |", flush=True)


if __name__ == "__main__":
    if "IN_NAMESPACE" not in os.environ:
        isolated = ["unshare", "--map-root-user", "--net", sys.executable, *sys.argv]
        os.execvpe("unshare", isolated, os.environ | {"IN_NAMESPACE": "1", "no_proxy": "127.0.0.1"})
    run("ip", "link", "set", "lo", "up")
    with tempfile.TemporaryDirectory() as scratch:
        os.chdir(scratch)
        measure(int(sys.argv[1] if sys.argv[1:] else 192) << 20)
