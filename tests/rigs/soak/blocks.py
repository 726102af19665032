"""Counts the copies of a spread pin block by block, as no member has all of it. Blocks are named by their SHA-256 digests."""

import base64
import functools
import json

from .harness import Failed, Node

BASE58 = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"


@functools.cache
def digest(cid: str) -> bytes:
    if cid.startswith("Qm"):
        return functools.reduce(lambda number, letter: number * 58 + BASE58.index(letter), cid, 0).to_bytes(34, "big")[-32:]

    letters = cid[1:].upper()
    return base64.b32decode(letters + "=" * (-len(letters) % 8))[-32:]


def blocks_below(root: str, refs: list[str]) -> frozenset[bytes]:
    return frozenset(map(digest, [root, *refs]))


def stored_blocks(node: Node) -> set[bytes]:
    """Those on its disk and in its tier. A read would not tell them from those that pass through its memory."""
    lines = node.request("POST", "/api/v0/refs/local", None, {}).splitlines()
    return {digest(line["Ref"]) for line in map(json.loads, lines) if line.get("Ref")}


def holders_by_block(nodes: list[Node], blocks: frozenset[bytes]) -> dict[bytes, set[Node]]:
    """Raises `Failed` if a node does not answer."""
    holders: dict[bytes, set[Node]] = {block: set() for block in blocks}
    # A copy that moves can evade one pass.
    for node in nodes * 2:
        for block in blocks & stored_blocks(node):
            holders[block].add(node)
    return holders


def holders_of_rarest(nodes: list[Node], blocks: frozenset[bytes]) -> set[Node]:
    """The nodes that may store the block with the fewest copies. One that does not answer may store any."""
    stored: dict[Node, set[bytes]] = {node: set() for node in nodes}
    for node in nodes * 2:
        try:
            stored[node] |= stored_blocks(node) if node.is_running else blocks
        except Failed:
            stored[node] |= blocks
    return min(({node for node in nodes if block in stored[node]} for block in blocks), key=len)
