"""A Garage S3 server and ipfs-kit nodes on loopback, for the rigs and the benchmark of the S3 tier.

GARAGE_BIN names the server; by default micromamba installs it.
"""

import copy
import hashlib
import hmac
import os
import re
import socket
import ssl
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPConnection, HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import Any, Self
from urllib.parse import quote

from daemons import KIT, TARGET, Daemon

VERSION, MIB = "2.2.0", 1 << 20
KEY_ID, SECRET = "GK" + os.urandom(12).hex(), os.urandom(32).hex()
KEY = {"AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET}
SCOPES: list[ExitStack] = []


@contextmanager
def scope() -> Iterator[None]:
    """Works in a scratch folder, and ends the processes that are started meanwhile."""
    with tempfile.TemporaryDirectory(prefix="ipfs-kit-tier.") as folder, ExitStack() as stack:
        stack.callback(os.chdir, os.getcwd())
        os.chdir(folder)
        SCOPES.append(stack)
        stack.callback(SCOPES.pop)
        yield


def spawn(command: list[str], **options: Any) -> subprocess.Popen[bytes]:
    process = SCOPES[-1].enter_context(subprocess.Popen(command, **options))
    SCOPES[-1].callback(process.kill)
    return process


def eventually(what: str, ask: Callable[[], Any]) -> Any:
    deadline = time.monotonic() + 90
    while not (found := ask()):
        assert time.monotonic() < deadline, f"it never happened: {what}"
        time.sleep(0.1)
    return found


def request(
    address: str, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None, ca_file: Path | None = None
) -> HTTPResponse:
    connection = HTTPConnection(address, timeout=120, blocksize=MIB)
    if ca_file:
        connection = HTTPSConnection(address, timeout=120, context=ssl.create_default_context(cafile=ca_file))
    connection.request(method, path, body, (headers or {}) | {"Connection": "close"})
    return connection.getresponse()


def random_file(name: str, size: int) -> str:
    """Returns its SHA-256."""
    digest, piece = hashlib.sha256(), bytearray(os.urandom(MIB))
    with open(name, "wb") as file:
        for at in range(0, size, MIB):
            piece[::4096] = os.urandom(MIB // 4096)
            file.write(piece[: size - at])
            digest.update(piece[: size - at])
    return digest.hexdigest()


def installed(program: str, package: str, version: str) -> str:
    """The path of a program from conda-forge, unless PROGRAM_BIN names another."""
    folder = TARGET / f"ci-tools/{program}-{version}"
    path = os.environ.get(f"{program.upper()}_BIN", str(folder / "bin" / program))
    if not os.path.exists(path):
        subprocess.run(["micromamba", "create", "-yq", "-p", folder, "-c", "conda-forge", f"{package}={version}"], check=True, stdout=2)
    return path


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


class Bucket:
    """A client for one bucket. Every server has the region `garage`, and accepts `KEY`."""

    address: str
    bucket = "bucket"
    # The private authority of a server with TLS.
    ca_file: Path | None = None

    @property
    def endpoint(self) -> str:
        return f"{'https' if self.ca_file else 'http'}://{self.address}"

    def send(self, method: str, key: str, body: bytes | None, query: str = "", more_headers: dict[str, str] | None = None) -> HTTPResponse:
        """A request with Signature Version 4."""
        now, path = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), f"/{self.bucket}/{key}"
        headers = {"host": self.address, "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now}
        names, area = ";".join(headers), f"{now[:8]}/garage/s3/aws4_request"
        canonical = "\n".join([method, path, query, *map(":".join, headers.items()), "", names, "UNSIGNED-PAYLOAD"])
        signature = f"AWS4{SECRET}".encode()
        for part in [*area.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{area}\n{hashlib.sha256(canonical.encode()).hexdigest()}"]:
            signature = hmac.digest(signature, part.encode(), "sha256")
        headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={KEY_ID}/{area},SignedHeaders={names},Signature={signature.hex()}"
        return request(self.address, method, f"{path}?{query}", body, headers | (more_headers or {}), self.ca_file)

    def call(self, method: str, key: str, body: bytes | None = None, query: str = "") -> HTTPResponse:
        """A request that has to succeed."""
        response = self.send(method, key, body, query)
        if response.status == 404:
            raise FileNotFoundError(key)
        assert response.status < 300, response.read()
        return response

    def objects(self, folder: str, ending: str = ".car") -> dict[str, int]:
        """Their sizes by key."""
        sizes: dict[str, int] = {}
        query = f"list-type=2&prefix={quote(folder, safe='')}"
        after = ""
        while True:
            page = self.call("GET", "", query=query + after).read().decode()
            sizes |= {key: int(size) for key, size in re.findall(r"<Key>(.*?)</Key>.*?<Size>(\d+)", page)}
            if "<IsTruncated>true" not in page:
                return {key: size for key, size in sizes.items() if key.endswith(ending)}
            after = f"&start-after={quote(max(sizes), safe='')}"

    def contents(self, folder: str) -> dict[str, bytes]:
        """The objects by key, without those that are deleted meanwhile."""
        contents = {}
        for key in self.objects(folder, ""):
            with suppress(FileNotFoundError):
                contents[key] = self.call("GET", key).read()
        return contents

    def put(self, contents: dict[str, bytes]) -> None:
        for key, data in contents.items():
            self.call("PUT", key, data)

    def delete(self, *keys: str) -> None:
        for key in keys:
            self.call("DELETE", key)

    def new_bucket(self) -> "Bucket":
        """Creates another bucket on the same server."""
        other = copy.copy(self)
        other.bucket = f"bucket-{os.urandom(4).hex()}"
        other.call("PUT", "")
        return other


class Garage(Bucket):
    """One node with the bucket `bucket`."""

    @staticmethod
    def program() -> str:
        return installed("garage", "garage", VERSION)

    def __init__(self, host: str = "127.0.0.1") -> None:
        program = self.program()
        api_port, rpc_port = free_ports(2)
        self.address = f"{host}:{api_port}"
        rpc = f"127.0.0.1:{rpc_port}"
        Path("garage.toml").write_text(f"""
            metadata_dir = "{Path.cwd()}/garage/meta"
            data_dir = "{Path.cwd()}/garage/data"
            replication_factor = 1
            compression_level = "none"
            rpc_bind_addr = "{rpc}"
            rpc_public_addr = "{rpc}"
            rpc_secret = "{os.urandom(32).hex()}"
            s3_api = {{ s3_region = "garage", api_bind_addr = "{self.address}" }}
        """)
        garage = [program, "-c", "garage.toml"]
        spawn([*garage, "server"], env={"RUST_LOG": "error"})
        eventually("Garage starts", lambda: subprocess.run([*garage, "status"], capture_output=True).returncode == 0)
        node = subprocess.check_output([*garage, "node", "id", "-q"], text=True)[:16]
        for line in [
            f"layout assign -z one -c 100G {node}",
            "layout apply --version 1",
            "bucket create bucket",
            f"key import --yes {KEY_ID} {SECRET}",
            f"key allow --create-bucket {KEY_ID}",
            f"bucket allow --read --write bucket --key {KEY_ID}",
        ]:
            subprocess.run(garage + line.split(), check=True, capture_output=True)


class Node(Daemon):
    """A repo, with a daemon after `start`. `storage_max=…` sets IPFS_KIT_STORAGE_MAX."""

    def __init__(self, name: str, program: str = KIT, **settings: object) -> None:
        variables = {f"IPFS_KIT_{key.upper()}": str(value) for key, value in settings.items()}
        super().__init__(name, KEY | variables, log_file=f"{name}.log", program=program)
        self.name = name
        self.prefix = Path.cwd().name
        self.ok("init")

    def start(self, *flags: str | Path) -> Self:
        """Starts the daemon until the end of the current `scope`, and sets its addresses as HOST:PORT."""
        super().start("--gateway", "127.0.0.1:0", *flags)
        SCOPES[-1].enter_context(self.process)
        SCOPES[-1].callback(self.process.kill)

        assert self.ready.gateway
        self.api = f"127.0.0.1:{self.ready.api_port}"
        self.swarm = f"127.0.0.1:{self.ready.swarm.split('/')[4]}"
        self.gateway = self.ready.gateway.removeprefix("http://")
        return self

    def log(self) -> str:
        return Path(f"{self.name}.log").read_text()

    def execute(self, *args: str | Path, input: str = "") -> subprocess.CompletedProcess[bytes]:
        done = super().execute(*args, input=input)
        assert not any(secret.encode() in done.stdout + done.stderr for secret in KEY.values()), f"{args} prints the key"
        return done

    def run(self, line: str) -> subprocess.CompletedProcess[bytes]:
        return self.execute(*line.split())

    def ok(self, line: str) -> str:
        return self.cli(*line.split())

    def fails(self, line: str, words: str) -> None:
        done = self.run(line)
        assert done.returncode != 0 and words.encode() in done.stdout + done.stderr, f"{line}: {done.returncode} {done.stderr.decode()}"

    def json(self, line: str) -> Any:
        return self.kit(*line.split())

    def hits(self, tier: str) -> int:
        return next(row["hits"] for row in self.json("cache stats")["tiers"] if row["tier"] == tier)

    def add_tier(self, address: str, flags: str = "") -> "Node":
        added = self.json(f"tier add cold s3://bucket/{self.prefix} --endpoint http://{address} --region garage {flags}")
        self.folder = f"{self.prefix}/{added['folder']}"
        return self
