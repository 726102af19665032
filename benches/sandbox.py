#!/usr/bin/env python3
"""Measures attempts of a program that does nothing, in turns: in the sandbox, without one, and under bubblewrap.

    sandbox.py [ATTEMPTS]     default 300; needs bwrap; IPFS_KIT_BIN names the binary (target/release/ipfs-kit)
"""

import json
import pathlib
import statistics
import sys
import tempfile
import time

from cluster import Node, post

HANDLERS = {
    "plain": {"command": ["/bin/true"], "sandbox": False},
    "sandbox": {"command": ["/bin/true"]},
    "bubblewrap": {"command": ["bwrap", "--unshare-all", "--ro-bind", "/", "/", "--dev", "/dev", "/bin/true"], "sandbox": False},
}


def measure(node: Node, attempts: int) -> list[float]:
    """The median of each handler, in ms."""
    connection = node.connection()
    times: dict[str, list[float]] = {kind: [] for kind in HANDLERS}
    for _ in range(attempts):
        for kind, taken in times.items():
            began = time.monotonic()
            task = post(connection, "/api/v2/tasks/run", {"kind": kind})
            taken.append(1000 * (time.monotonic() - began))
            assert task["state"] == "completed", task
    return [statistics.median(taken) for taken in times.values()]


def main() -> None:
    attempts = int(sys.argv[1]) if sys.argv[1:] else 300
    with tempfile.TemporaryDirectory() as folder:
        settings = pathlib.Path(folder, "settings.json")
        settings.write_text(json.dumps({"tasks": {"handlers": HANDLERS}}))
        node = Node(pathlib.Path(folder, "repo"), "--config", settings)
        try:
            plain, ours, theirs = measure(node, attempts)
        finally:
            node.process.kill()
            node.process.wait()
    print(f"| medians of {attempts}, ms | ipfs-kit | bubblewrap | no sandbox |\n|---|---|---|---|")
    print(f"| a whole attempt | {ours:.2f} | {theirs:.2f} | {plain:.2f} |")
    print(f"| cost of the sandbox | {ours - plain:.2f} | {theirs - plain:.2f} | |")


if __name__ == "__main__":
    main()
