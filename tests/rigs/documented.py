#!/usr/bin/env python3
"""documented.py FOLDER: fails if users see an item without documentation. FOLDER has rustdoc's JSON of each crate.

The lint `missing_docs` cannot do this in an internal crate: it does not know which items `ipfs_kit` shows.
"""

import sys
from collections.abc import Iterator
from typing import Any

from rustdoc import Workspace


def children(item: Any) -> list[str]:
    ((kind, inner),) = item["inner"].items()
    if kind == "use":
        return [inner["id"]]
    if kind in ("module", "trait") or (kind == "impl" and not inner["trait"]):
        return inner["items"]
    if kind not in ("struct", "enum", "variant"):
        return []

    shape = inner.get("kind")
    named = (shape.get("plain") or shape.get("struct") or {}) if isinstance(shape, dict) else {}
    return named.get("fields", []) + inner.get("variants", []) + inner.get("impls", [])


def is_shown(item: Any) -> bool:
    """Variants, implementations and the items of traits have the visibility `default`."""
    return item["visibility"] in ("public", "default") and "#[doc(hidden)]" not in str(item["attrs"])


def shown_items(workspace: Workspace) -> Iterator[Any]:
    seen = set()
    pending = [workspace.root]
    while pending:
        item = workspace.index.get(pending.pop())
        if not item or item["id"] in seen or not is_shown(item):
            continue

        seen.add(item["id"])
        pending += children(item)
        if item["name"]:
            yield item


if __name__ == "__main__":
    items = list(shown_items(Workspace(sys.argv[1], "ipfs_kit")))
    bare = [item for item in items if not item["docs"]]
    for item in bare:
        print(f"FAIL  {item['span']['filename']}:{item['span']['begin'][0]}: document or hide `{item['name']}`")
    print(f"users see {len(items)} items, {len(bare)} without documentation")
    sys.exit(bool(bare))
