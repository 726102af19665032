"""The executable and the private files of a version. Its manifest lists both as paths of files, and of folders with only such files."""

import json
import os
import stat
from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple
from urllib.parse import quote, unquote_to_bytes

from ._form import name_some
from ._session import Json, Request, Session

MAX_LIST_BYTES = 128 << 10
# The characters that a manifest does not escape.
PLAIN = bytes(code for code in range(32, 127) if code != ord("%"))


def unescape(text: str) -> str:
    return os.fsdecode(unquote_to_bytes(text))


def _prefixes(path: str) -> Iterator[str]:
    """The root, the folders above a path, and the path itself."""
    names = path.split("/")
    return ("/".join(names[:depth]) for depth in range(len(names) + 1))


def _shortest_list(modes: Mapping[str, int], has_mode: Callable[[int], object]) -> list[str]:
    chosen = [path for path, mode in modes.items() if has_mode(mode)]
    if not chosen:
        return []

    mixed = {prefix for path, mode in modes.items() if not has_mode(mode) for prefix in _prefixes(path)}
    shortest = {next(prefix for prefix in _prefixes(path) if prefix not in mixed) for path in chosen}
    return sorted(quote(os.fsencode(path), safe=PLAIN) for path in shortest)


def _is_private(mode: int) -> bool:
    return not mode & (stat.S_IRGRP | stat.S_IROTH)


def for_manifest(modes: Mapping[str, int], notes: list[str]) -> Json:
    """The lists for these paths and modes. Adds to `notes` what a version does not keep of them."""
    executables = _shortest_list(modes, lambda mode: mode & stat.S_IXUSR)
    if len(json.dumps(executables)) > MAX_LIST_BYTES:
        notes.append(f"the version keeps no run bits: the paths of its executable files have more than {MAX_LIST_BYTES} bytes")
        executables = []

    private = _shortest_list(modes, _is_private)
    if private:
        named = name_some([path for path, mode in modes.items() if _is_private(mode)])
        notes.append(f"everyone who can read the version can read these files, which only their owner may read here: {named}")
    if len(json.dumps(private)) > MAX_LIST_BYTES:
        notes.append(f"a pull makes all files of the version private: the paths of its private files have more than {MAX_LIST_BYTES} bytes")
        private = [""]

    return {key: paths for key, paths in (("executables", executables), ("private", private)) if paths}


class Modes(NamedTuple):
    executables: frozenset[str] = frozenset()
    private: frozenset[str] = frozenset()

    def of(self, path: str) -> int:
        """The mode, before the umask, of the file at a path within the version."""
        prefixes = list(_prefixes(path.lstrip("/")))
        mode = 0o666 if self.executables.isdisjoint(prefixes) else 0o777
        return mode if self.private.isdisjoint(prefixes) else mode & stat.S_IRWXU


async def of_version(session: Session, version: Json) -> Modes:
    # It is true for a manifest with either list.
    if not version["has_executables"]:
        return Modes()

    manifest = await session.call(Request("POST /api/v0/dag/get", {"arg": version["id"]}, repeatable=True))
    return Modes(*(frozenset(map(unescape, manifest.get(key, ()))) for key in Modes._fields))
