"""The run bits of a version, which its manifest lists as paths of files, and of folders whose files all have one."""

import json
import os
import stat
from collections.abc import Iterator, Mapping
from pathlib import Path
from urllib.parse import quote, unquote_to_bytes

from ._form import name_some
from ._session import Json, Request, Session

MAX_LIST_BYTES = 128 << 10
# The characters that a manifest does not escape.
PLAIN = bytes(code for code in range(32, 127) if code != ord("%"))


def _prefixes(path: str) -> Iterator[str]:
    """The root, the folders above a path, and the path itself."""
    names = path.split("/")
    return ("/".join(names[:depth]) for depth in range(len(names) + 1))


def executables(modes: Mapping[str, int], notes: list[str]) -> list[str]:
    """The shortest list for these paths and modes. Adds to `notes` what a version does not keep of them."""
    if private := [path for path, mode in modes.items() if not mode & (stat.S_IRGRP | stat.S_IROTH)]:
        notes.append(f"everyone who can read the version can read these files, which only their owner may read here: {name_some(private)}")

    runnable = [path for path, mode in modes.items() if mode & stat.S_IXUSR]
    if not runnable:
        return []
    mixed = {prefix for path, mode in modes.items() if not mode & stat.S_IXUSR for prefix in _prefixes(path)}
    shortest = {next(prefix for prefix in _prefixes(path) if prefix not in mixed) for path in runnable}

    listed = sorted(quote(os.fsencode(path), safe=PLAIN) for path in shortest)
    if len(json.dumps(listed)) > MAX_LIST_BYTES:
        notes.append(f"the version keeps no run bits: the paths of its executable files have more than {MAX_LIST_BYTES} bytes")
        return []
    return listed


async def listed_in(session: Session, version: Json) -> set[str]:
    if not version.get("has_executables"):
        return set()
    request = Request("POST /api/v0/dag/get", {"arg": f"{version['id']}/executables"}, repeatable=True)
    data = b"".join([piece async for piece in session.stream(request, whole=True)])
    return {os.fsdecode(unquote_to_bytes(text)) for text in json.loads(data)}


def set_run_bits(folder: Path, listed: set[str], part: str) -> None:
    """Lets those who may read a listed file run it. `part` is the folder's path within the version."""
    if not listed:
        return
    for path in folder.rglob("*"):
        in_version = f"{part}/{path.relative_to(folder).as_posix()}".lstrip("/")
        if path.is_file() and not listed.isdisjoint(_prefixes(in_version)):
            mode = path.stat().st_mode
            path.chmod(mode | (mode & 0o444) >> 2)
