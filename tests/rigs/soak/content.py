"""Folders whose files share blocks, and how they get to a node and back."""

import base64
import contextlib
import dataclasses
import hashlib
import json
import random
import uuid
from collections.abc import Iterator

from .harness import PATIENCE, Failed, Node, history, require

BLOCK_BYTES = 16 << 10
# So few that most of them are in several folders, and so many that each is in none now and then.
SHARED_BLOCKS = 24

Files = dict[str, bytes]


def raw_cid(block: bytes) -> str:
    cid = b"\x01\x55\x12\x20" + hashlib.sha256(block).digest()
    return "b" + base64.b32encode(cid).decode().lower().rstrip("=")


def overlapping_files(choice: random.Random) -> Files:
    """A file with a new block and shared ones, and a file that other folders have too."""
    shared = [random.Random(number).randbytes(BLOCK_BYTES) for number in choice.sample(range(SHARED_BLOCKS), 3)]
    return {"own": choice.randbytes(BLOCK_BYTES) + shared[0] + shared[1], "shared": shared[2]}


@dataclasses.dataclass
class Content:
    cid: str
    files: Files

    def full_blocks(self) -> set[str]:
        """The CIDs of its leaves of `BLOCK_BYTES`."""
        return {
            raw_cid(data[end - BLOCK_BYTES : end]) for data in self.files.values() for end in range(BLOCK_BYTES, len(data) + 1, BLOCK_BYTES)
        }

    def read_from(self, node: Node) -> None:
        """Reads every file from the node's own disk, or raises `Failed`."""
        for name, data in self.files.items():
            read = node.request("POST", f"/api/v0/cat?arg={self.cid}/{name}&offline=true", None, {})
            require(data.startswith(read), f"check 1: {node} returns other bytes for {self.cid}/{name}")
            # A missing block ends the stream after its status was sent.
            if read != data:
                raise Failed(f"{node} has only {len(read)} bytes of {self.cid}/{name}", 500)


def upload(node: Node, files: Files, options: str = "pin=false", block_bytes: int = BLOCK_BYTES) -> Content:
    boundary = uuid.uuid4().hex

    def part(name: str, media_type: str, data: bytes) -> bytes:
        head = f'--{boundary}\r\nContent-Disposition: form-data; name="file"; filename="{name}"\r\nContent-Type: {media_type}\r\n\r\n'
        return head.encode() + data + b"\r\n"

    form = part("folder", "application/x-directory", b"")
    form += b"".join(part(f"folder%2F{name}", "application/octet-stream", data) for name, data in files.items())
    form += f"--{boundary}--\r\n".encode()

    path = f"/api/v0/add?cid-version=1&chunker=size-{block_bytes}&{options}"
    reply = node.request("POST", path, form, {"Content-Type": f"multipart/form-data; boundary={boundary}"}, PATIENCE)
    roots = [line["Hash"] for line in map(json.loads, reply.splitlines()) if line.get("Name") == "folder"]
    if not roots:
        raise Failed(f"{node} has not completed an upload: {reply!r}")

    history.info("%s has the upload %s", node, roots[0])
    return Content(roots[0], files)


@contextlib.contextmanager
def in_files_tree(node: Node, files: Files, block_bytes: int = BLOCK_BYTES) -> Iterator[Content]:
    """Keeps a folder on the node for a while. Unlike pins, two entries of one CID do not end each other."""
    path = f"/{uuid.uuid4().hex}"
    try:
        yield upload(node, files, f"pin=false&to-files={path}", block_bytes)
    finally:
        node.post(f"/api/v0/files/rm?arg={path}&force=true")
