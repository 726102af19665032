"""A bridge with a network namespace for each daemon. It has no link to the outside, and vanishes with its processes."""

import os
import subprocess
import sys

# On a second bridge, so that a member that is cut off from the others can still read what it has archived.
S3_HOST = "10.74.255.254"


def ip(command: str) -> None:
    subprocess.run(["ip", *command.split()], check=True)


def isolate() -> None:
    """Starts this program again in namespaces of its own, so that runs side by side share no name and no address."""
    # The process ID outlasts `exec`, so an inherited variable cannot be mistaken for this one.
    if os.environ.get("SOAK_ISOLATED") != str(os.getpid()):
        os.environ["SOAK_ISOLATED"] = str(os.getpid())
        os.execvp("unshare", ["unshare", "--map-root-user", "--net", "--mount", sys.executable, *sys.argv])

    # `ip netns` keeps its names there.
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
    ip("link add name switch up type bridge")
    ip("link set dev lo up")
    # Without a hardware address of its own, a bridge changes it as machines are added.
    ip("link add name storage address 02:00:00:00:00:01 up type bridge")
    ip(f"address add {S3_HOST}/16 dev storage")


class Machine:
    """A namespace with one address on each bridge."""

    def __init__(self, number: int):
        self.name = f"n{number}"
        self.address = f"10.73.{number // 250}.{number % 250 + 1}"
        self.is_connected = True

        ip(f"netns add {self.name}")
        ip(f"link add name {self.name} up master switch type veth peer name eth0 netns {self.name}")
        ip(f"-n {self.name} address add {self.address}/16 dev eth0")
        ip(f"-n {self.name} link set dev eth0 up")
        ip(f"-n {self.name} link set dev lo up")

        ip(f"link add name s{number} up master storage type veth peer name eth1 netns {self.name}")
        ip(f"-n {self.name} address add {self.address.replace('10.73', '10.74', 1)} peer {S3_HOST} dev eth1")
        ip(f"-n {self.name} link set dev eth1 up")

    def command(self, *words: str) -> list[str]:
        return ["nsenter", f"--net=/run/netns/{self.name}", *words]

    def disconnect(self) -> None:
        """Drops all packets of the cluster. The machine's own link stays up, so it gets no error."""
        self.is_connected = False
        ip(f"link set dev {self.name} nomaster")

    def connect(self) -> None:
        ip(f"link set dev {self.name} master switch")
        self.is_connected = True
