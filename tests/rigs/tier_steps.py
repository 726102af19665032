"""Steps that the checks of tier.py and tier_losses.py share."""

import hashlib
import subprocess
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

from garage import Node, random_file, scope

# The SHA-256 of each added file, by its CID or its path.
DIGESTS: dict[str, str] = {}


def add(node: Node, size: int, flags: str = "") -> str:
    digest = random_file("file", size)
    cid = node.ok(f"add -Q {flags} file")
    DIGESTS[cid] = digest
    return cid


def matches(cid: str, stream: Any) -> None:
    assert hashlib.file_digest(stream, "sha256").hexdigest() == DIGESTS[cid], f"{cid} has other bytes"


def reads(node: Node, *cids: str) -> None:
    for cid in cids:
        with subprocess.Popen([node.program, "cat", cid], env=node.env, stdout=subprocess.PIPE) as cat:
            matches(cid, cat.stdout)
        assert cat.returncode == 0, f"`cat {cid}` exited with {cat.returncode}"


def alerts(node: Node, command: str = "tier status") -> list[str]:
    return [alert["name"] for alert in node.json(command)["alerts"] if alert["name"].startswith("tier-")]


def passes(check: Callable[..., None], *arguments: object) -> bool:
    began, name = time.monotonic(), check.__name__.replace("_", " ")
    with scope():
        try:
            check(*arguments)
        except Exception:
            print(f"FAIL  {name}\n{traceback.format_exc(-4)}", *(log.read_text()[-800:] for log in Path().glob("*.log")), flush=True)
            return False
    print(f"ok    {name:72} {time.monotonic() - began:6.1f} s", flush=True)
    return True
