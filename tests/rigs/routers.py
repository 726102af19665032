"""Puts machines of `soak.network` behind routers with narrow links, and carries the packets between these with a delay.

    machine --- [queue] router [queue] --- TUN device --- this process --- the other routers

The kernel may lack netem, so the delay is made here. The queues are on a router, because TCP does not fill one on its own machine.
"""

import collections
import dataclasses
import fcntl
import json
import os
import select
import socket
import struct
import subprocess
import threading
import time

from soak.network import Machine, ip

GATEWAY = "10.73.255.254"
# From linux/if_tun.h.
TUNSETIFF = 0x400454CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000
MAX_PACKET_BYTES = 2048


@dataclasses.dataclass(frozen=True)
class Line:
    """A machine's link, in each direction."""

    mbit: int
    queue_ms: int


class Router:
    def __init__(self, machine: Machine):
        self.name = f"router-{machine.name}"
        self.lan = machine.name
        self.line: Line | None = None
        self.tun = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(self.tun, TUNSETIFF, struct.pack("16sH22x", b"wan", IFF_TUN | IFF_NO_PI))

        ip(f"netns add {self.name}")
        ip(f"netns exec {self.name} sysctl -qw net.ipv4.ip_forward=1")
        ip(f"link set dev wan netns {self.name} up")
        ip(f"link set dev {self.lan} netns {self.name} up")
        ip(f"-n {self.name} address add {GATEWAY} peer {machine.address} dev {self.lan}")
        ip(f"-n {self.name} route add default dev wan")

        ip(f"-n {machine.name} route add 10.73.0.0/24 via {GATEWAY}")
        # Like Cubic, the usual default, Reno fills a queue. BBR would not, and a namespace may always choose Reno.
        ip(f"netns exec {machine.name} sysctl -qw net.ipv4.tcp_congestion_control=reno")

    def narrow(self, line: Line) -> None:
        self.line = line
        for device in (self.lan, "wan"):
            self.tc(f"qdisc replace dev {device} root tbf rate {line.mbit}mbit burst 16kb latency {line.queue_ms}ms")

    def queue_ms(self) -> float:
        """How long a packet waits now in the fuller of the two queues."""
        if not self.line:
            return 0
        backlog_bytes: int = max(queue["backlog"] for queue in json.loads(self.tc("-s -json qdisc show")))
        return backlog_bytes * 8 / (self.line.mbit * 1000)

    def tc(self, command: str) -> str:
        return subprocess.run(["tc", "-n", self.name, *command.split()], check=True, capture_output=True, text=True).stdout


class Internet:
    """Carries the packets until the end of its `with` block."""

    def __init__(self, machines: list[Machine], round_trip_ms: int):
        self.routers = {machine: Router(machine) for machine in machines}
        self.delay = round_trip_ms / 2000
        self.tun_of = {socket.inet_aton(machine.address): router.tun for machine, router in self.routers.items()}
        self.has_ended = threading.Event()
        self.thread = threading.Thread(target=self.carry, daemon=True)

    def __enter__(self) -> Internet:
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.has_ended.set()
        self.thread.join()

    def carry(self) -> None:
        in_flight: collections.deque[tuple[float, int, bytes]] = collections.deque()
        while not self.has_ended.is_set():
            wait = max(0.0, in_flight[0][0] - time.monotonic()) if in_flight else 0.1
            for source in select.select(self.tun_of.values(), [], [], wait)[0]:
                packet = os.read(source, MAX_PACKET_BYTES)
                is_ipv4 = packet[0] >> 4 == 4
                if is_ipv4 and (destination := self.tun_of.get(packet[16:20])):
                    in_flight.append((time.monotonic() + self.delay, destination, packet))

            while in_flight and in_flight[0][0] <= time.monotonic():
                _, destination, packet = in_flight.popleft()
                os.write(destination, packet)
