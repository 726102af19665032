"""The clients of gateway_load.sh: gateway_load.py PORT API_PORT PID CID FOLDER."""

import base64
import contextlib
import http.client
import re
import socket
import sys
import time
from pathlib import Path

PORT, API_PORT, PID, CID, FOLDER = sys.argv[1:]
MAX_REQUESTS = 1024


def get(path, port=PORT):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", int(port), timeout=60)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read()


def is_served(name):
    return get(f"/ipfs/{CID}/{name}") == (200, Path(FOLDER, name).read_bytes())


def send(path, end="\r\n"):
    client = socket.socket()
    client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    # Small segments keep the kernel from buffering megabytes for each client.
    client.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
    client.settimeout(60)
    client.connect(("127.0.0.1", int(PORT)))
    client.sendall(f"GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\n{end}".encode())
    return client


def missing(number):
    return "/ipfs/b" + base64.b32encode(b"\x01\x55\x12\x20" + number.to_bytes(32)).decode().lower().rstrip("=")


def wait_for_slots(count):
    deadline = time.monotonic() + 60
    while (used := int(re.search(rb"\nipfs_kit_gateway_requests (\d+)", get("/metrics", API_PORT)[1])[1])) != count:
        assert time.monotonic() < deadline, f"{used} slots are in use, not {count}"
        time.sleep(0.1)


def memory_mib():
    return int(re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{PID}/status").read_text())[1]) // 1024


@contextlib.contextmanager
def growth(what, limit_mib):
    before = memory_mib()
    yield
    assert is_served("small") and is_served("large"), what
    grown = memory_mib() - before
    print(f"{what}: {grown} MiB more memory, other requests are served", flush=True)
    assert grown <= limit_mib


assert is_served("small") and is_served("large")
with growth("1,000 half-open requests", 48):
    half_open = [send(f"/ipfs/{CID}/small", end="Accept: ") for _ in range(1000)]
with growth("500 slow readers of a file, a CAR and a tar of 32 MiB", 384):
    slow = [send(f"/ipfs/{CID}/large?format={['', 'car', 'tar'][n % 3]}") for n in range(500)]
    assert all(client.recv(12) == b"HTTP/1.1 200" for client in slow)
with growth("500 requests for missing content", 64):
    waiting = [send(missing(n)) for n in range(500)]
    wait_for_slots(1000)

wait_for_slots(1000)
waiting += [send(missing(n)) for n in range(1000, MAX_REQUESTS)]
wait_for_slots(MAX_REQUESTS)
assert get(f"/ipfs/{CID}/large")[0] == 429 and is_served("small")
for client in slow + waiting:
    client.close()
wait_for_slots(0)
assert is_served("large")
assert all(client.recv(1) == b"" for client in half_open), "the gateway closes half-open requests"
print("gateway under load: passed")
