"""Runs a Spec as a container engine would: on the image's files, read-only, as its user, with its own address and DNS.

The caller has network, mount and PID namespaces of its own, so nothing here needs cleaning up.
"""

import contextlib
import http.client
import itertools
import os
import shlex
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from specs import Probe, Spec

SUBNET = "10.64.0"
WAIT_SECONDS = 240
# On an overloaded machine, IPFS_KIT_CLUSTER_TIMING=wan keeps the leader.
OVERRIDES = {name: value for name, value in os.environ.items() if name in ("IPFS_KIT_CLUSTER_TIMING", "IPFS_KIT_LOG")}
FAILURES = (OSError, http.client.HTTPException)


def shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


def until(what: str, holds: Callable[[], object]) -> None:
    end, last = time.monotonic() + WAIT_SECONDS, ""
    while (began := time.monotonic()) < end:
        try:
            if holds():
                return
        except FAILURES as error:
            last = str(error)
        time.sleep(min(0.2 + time.monotonic() - began, 2))
    raise AssertionError(f"never happened: {what} {last}")


def request(host: str, port: int, path: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> bytes:
    with contextlib.closing(http.client.HTTPConnection(host, port, timeout=10)) as connection:
        connection.request("GET" if body is None else "POST", path, body, headers or {})
        response = connection.getresponse()
        if response.status != 200:
            raise http.client.HTTPException(f"{path}: {response.status} {response.read()!r}")
        return response.read()


class Network:
    """A bridge with a name server. No address is given out twice."""

    def __init__(self, folder: Path, ttl_seconds: int, resolver_options: str):
        self.folder, self.numbers = folder, itertools.count(2)
        self.names: dict[str, list[str]] = {}
        (folder / "resolv.conf").write_text(f"nameserver {SUBNET}.1\n{resolver_options}\n")
        (folder / "hosts").touch()
        shell(f"""mkdir -p /run/netns; mount -t tmpfs none /run/netns; mount --bind {folder}/resolv.conf /etc/resolv.conf
            ip link add hub address 02:00:00:00:00:01 type bridge; ip address add {SUBNET}.1/24 dev hub; ip link set hub up""")
        options = f"-k -C /dev/null -u root --pid-file= --no-resolv --no-hosts --local=/#/ -T {ttl_seconds} -H {folder}/hosts"
        log = folder / "dns.log"
        self.server = subprocess.Popen(["dnsmasq", *options.split(), f"--log-facility={log}"])
        until("the name server runs", lambda: "started" in log.read_text())

    def attach(self, names: list[str]) -> str:
        """Makes a network namespace, which is named after its address."""
        address = f"{SUBNET}.{next(self.numbers)}"
        shell(f"""ip netns add {address}; ip link add {address} master hub up type veth peer eth0 netns {address}
            ip -n {address} address add {address}/24 dev eth0; ip -n {address} link set eth0 up; ip -n {address} link set lo up""")
        self.names[address] = names
        self.publish()
        return address

    def detach(self, address: str) -> None:
        shell(f"ip link delete dev {address}; ip netns delete {address}")
        del self.names[address]
        self.publish()

    def publish(self) -> None:
        (self.folder / "hosts").write_text("".join(f"{address} {' '.join(names)}\n" for address, names in self.names.items()))
        self.server.send_signal(signal.SIGHUP)


class Container:
    """A new container has the named volumes of earlier ones, and new anonymous volumes."""

    def __init__(self, spec: Spec, network: Network):
        self.spec, self.network, self.name = spec, network, spec.hostname
        folder = network.folder
        root = self.root = Path(tempfile.mkdtemp(prefix=f"{self.name}.", dir=folder)) / "root"
        shutil.copytree(folder / spec.image.files, root, symlinks=True, copy_function=os.link)
        (root / "etc/resolv.conf").unlink(missing_ok=True)
        shutil.copy(folder / "resolv.conf", root / "etc")
        for path, content in spec.files.items():
            file = Path(f"{root}{path}")
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(content)
        shell(f"mkdir -p {root}/proc {root}/dev/shm; mount --bind {root} {root}; mount -t proc none {root}/proc")
        shell(f"mount -t tmpfs -o size=64m,noexec none {root}/dev/shm")
        for device in "/dev/null", "/dev/urandom":
            shell(f"touch {root}{device}; mount --bind {device} {root}{device}")
        for path, name in spec.volumes.items():
            volume = folder / "volumes" / name if name else f"{root}{path}"
            shell(f"mkdir -p {volume} {root}{path}; chown {spec.user} {volume}; mount --bind {volume} {root}{path}")
        shell(f"mount -o remount,bind,ro {root}")

    def inside(self, command: list[str]) -> list[str]:
        env = [f"{name}={value}" for name, value in (self.spec.env | OVERRIDES).items()]
        enter = ["env", "-i", *env, "/usr/sbin/chroot", f"--userspec={self.spec.user}", str(self.root), *command]
        return ["ip", "netns", "exec", self.address, "unshare", "--uts", "sh", "-ec", f"hostname {self.name}; exec {shlex.join(enter)}"]

    def start(self) -> None:
        for path in self.spec.temporary:
            shell(f"mount -t tmpfs none {self.root}{path}")
        self.address = self.network.attach(self.spec.dns_names)
        with open(self.network.folder / f"{self.name}.log", "a") as log:
            self.process = subprocess.Popen(self.inside(self.spec.command), stdout=log, stderr=log)

    def stop(self, how: signal.Signals) -> None:
        self.process.send_signal(how)
        code = self.process.wait(self.spec.grace_seconds)
        assert code == (0 if how == signal.SIGTERM else -how), f"{self.name} has ended with {code}"
        self.network.detach(self.address)

    def run_to_end(self) -> int:
        self.start()
        code = self.process.wait(WAIT_SECONDS)
        self.network.detach(self.address)
        return code

    def delete_volumes(self) -> None:
        for name in filter(None, self.spec.volumes.values()):
            shutil.rmtree(self.network.folder / "volumes" / name)

    def run(self, *arguments: str, stdin: bytes = b"") -> bytes:
        """Runs ipfs-kit beside the daemon, as `kubectl exec` does."""
        done = subprocess.run(self.inside(["ipfs-kit", *arguments]), input=stdin, capture_output=True)
        if done.returncode != 0:
            raise ChildProcessError(f"{self.name}: {shlex.join(arguments)}: {(done.stdout[-2000:] + done.stderr).decode(errors='replace')}")
        return done.stdout

    def passes(self, probe: Probe) -> bool:
        assert self.process.poll() is None, f"{self.name} has ended"
        if isinstance(probe, list):
            return subprocess.run(self.inside(probe), capture_output=True).returncode == 0
        try:
            return bool(request(self.address, *probe))
        except FAILURES:
            return False

    def is_ready(self) -> bool:
        assert self.spec.readiness
        return self.passes(self.spec.readiness)

    def is_alive(self) -> bool:
        return all(map(self.passes, self.spec.liveness))
