"""An mdBook preprocessor. The book has only docs/, so a link to another file of the checkout becomes that file's path.

It fails if such a file is missing, or if SUMMARY.md leaves out a page.
"""

import json
import re
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

DOCS = Path(__file__).resolve().parent
UPWARD_LINK = re.compile(r"\[(?P<text>[^\]]+)\]\((?P<file>\.\./[^)#]*)[^)]*\)")


def chapters(items: list[Any]) -> Iterator[dict[str, Any]]:
    for item in items:
        if isinstance(item, dict) and "Chapter" in item:
            yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


def replace_link(page: Path, link: re.Match[str]) -> str:
    target = (page.parent / link["file"]).resolve()
    if target.is_relative_to(DOCS):
        return link[0]
    if not target.exists():
        sys.exit(f"{page} links to {link['file']}, which does not exist")

    path = target.relative_to(DOCS.parent).as_posix()
    is_file_name = link["text"].strip("`/") in path
    return f"`{path}`" if is_file_name else f"{link['text']} (`{path}`)"


def main() -> None:
    _context, book = json.load(sys.stdin)
    unlisted = set(DOCS.rglob("*.md")) - {DOCS / "SUMMARY.md"}

    for chapter in chapters(book["items"]):
        page = DOCS / chapter["source_path"]
        unlisted.discard(page)
        chapter["content"] = UPWARD_LINK.sub(partial(replace_link, page), chapter["content"])

    if unlisted:
        sys.exit(f"add these pages to docs/SUMMARY.md: {', '.join(sorted(map(str, unlisted)))}")
    json.dump(book, sys.stdout)


# mdBook first asks with the arguments `supports RENDERER`, and takes exit status 0 for yes.
if __name__ == "__main__" and len(sys.argv) == 1:
    main()
