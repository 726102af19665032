"""The calls of `client.datasets` and `client.models`."""

import math
import os
import tempfile
import warnings
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import SupportsFloat

from . import _content, _records, _samples
from ._form import Form
from ._session import Json, Request, Session, words
from .errors import InvalidError

# The most hidden files that a warning names.
MAX_NAMED = 5


class AsyncRegistry:
    """Named versions. A reference is `NAME` for the latest, `NAME@NUMBER`, `NAME@ALIAS` or `NAME@ID`."""

    def __init__(self, session: Session, kind: str) -> None:
        self._session, self._kind = session, kind

    async def push(
        self,
        name: str,
        path: str | os.PathLike[str] | None = None,
        *,
        cid: str | None = None,
        message: str | None = None,
        metrics: Mapping[str, SupportsFloat] | None = None,
        params: Mapping[str, object] | None = None,
        sources: Sequence[str] = (),
        aliases: Sequence[str] = (),
        hidden: bool = False,
        wait: bool = True,
    ) -> Json:
        """Makes a local folder or file, or stored content, the next version, once it has its copies. Symbolic links are followed."""
        if (path is None) == (cid is None):
            raise ValueError("pass either a local path or cid=")
        numbers = {key: float(value) for key, value in (metrics or {}).items()}
        if not all(map(math.isfinite, numbers.values())):
            raise ValueError(f"metrics are finite numbers: {numbers}")

        left_out: list[str] = []
        if path is not None:
            form = Form(Path(path), hidden, as_version=True)
            query = {"pin": False, "roots-only": True, "for-push": True}
            added = await self._session.call(Request("POST /api/v0/add", query, form=form, repeatable=True))
            cid = added["Hash"]
            left_out = sorted(form.left_out)

        version: Json = {"name": name, "message": message, "metrics": numbers, "params": _records.texts(params)}
        version |= {"sources": words(sources), "aliases": words(aliases)}
        body: Json = {"kind": self._kind, "content": cid, "version": version}
        if not wait:
            body["no_wait"] = True
        pushed = await self._session.call(Request("POST /api/v2/registry/push", body=body, unlimited=True))

        if left_out:
            pushed.setdefault("warnings", []).append(_hidden_files_warning(left_out))
        return _warned(pushed)

    async def get(self, reference: str) -> Json:
        """One version, with the `cid` of its files."""
        return await self._call(Request("GET /api/v2/registry/version", {"kind": self._kind, "arg": reference}))

    async def pull(self, reference: str, to: str | os.PathLike[str] | None = None) -> Path:
        """Writes a version's files to a new or empty folder, by default in the user's cache, and returns that folder."""
        version = await self.get(reference)
        cache = Path(os.environ.get("XDG_CACHE_HOME") or "~/.cache", "ipfs_kit")
        folder = (_below(cache, version["cid"]) if to is None else Path(to)).expanduser().resolve()
        if _is_filled(folder):
            if to is None:
                return folder
            raise FileExistsError(f"{folder} is not empty, and versions must not mix")
        folder.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=".partial-", dir=folder.parent) as scratch:
            staged = Path(scratch, "files")
            staged.mkdir()
            await self._download(version, staged)
            try:
                staged.rename(folder)
            except OSError:
                # Another process may have filled the cache meanwhile.
                if to is not None or not _is_filled(folder):
                    raise
        return folder

    async def _download(self, version: Json, folder: Path) -> None:
        session, root = self._session, version["cid"]
        stat = await _content.stat(session, root)
        files = [(Path(version["name"]).name, root, stat["size"])] if stat["type"] == "file" else await _samples.listing(session, root)
        for group in _samples.groups(files):
            paths = [_below(folder, name) for name, _, _ in group]
            for parent in {path.parent for path in paths}:
                parent.mkdir(parents=True, exist_ok=True)
            if len(group) > 1:
                for path, data in zip(paths, await _samples.read(session, root, group), strict=True):
                    await session.io.offload(partial(path.write_bytes, data))
                continue
            with paths[0].open("xb") as file:
                async for piece in _content.stream(session, group[0][1], 0, None):
                    await session.io.offload(partial(file.write, piece))

    async def ls(self) -> list[Json]:
        """The latest version of each name."""
        return list((await self._call(Request("GET /api/v2/registry", {"kind": self._kind})))["versions"])

    async def log(self, name: str) -> Json:
        """The `versions` of a name and the `moves` of its aliases, the newest first."""
        return await self._call(Request("GET /api/v2/registry/log", {"kind": self._kind, "arg": name}))

    async def tag(self, reference: str, alias: str, *, remove: bool = False) -> Json:
        """Points an alias to a version, or removes it; returns that version."""
        body = {"kind": self._kind, "reference": reference, "alias": alias, "remove": remove}
        return await self._call(Request("POST /api/v2/registry/tag", body=body))

    async def diff(self, first: str, second: str) -> Json:
        """The `files`, `metrics` and `params` in which two versions differ."""
        return await self._call(Request("GET /api/v2/registry/diff", {"kind": self._kind, "from": first, "to": second}, unlimited=True))

    async def rm(self, reference: str, *, all: bool = False, force: bool = False) -> list[Json]:
        """Removes `NAME@VERSION`, or `all` versions of a name, and returns them. Only `force` removes one that has an alias."""
        body = {"kind": self._kind, "reference": reference, "all": all, "force": force}
        return list((await self._call(Request("POST /api/v2/registry/rm", body=body)))["removed"])

    async def _call(self, request: Request) -> Json:
        return _warned(await self._session.call(request))


def _warned(reply: Json) -> Json:
    for warning in reply.get("warnings", ()):
        warnings.warn(warning, stacklevel=2)
    return reply


def _hidden_files_warning(paths: list[str]) -> str:
    rest = f" and {len(paths) - MAX_NAMED} more" if len(paths) > MAX_NAMED else ""
    return f"left out hidden files: {', '.join(paths[:MAX_NAMED])}{rest}; pass hidden=True to include them"


def _is_filled(folder: Path) -> bool:
    return folder.exists() and any(folder.iterdir())


def _below(folder: Path, name: str) -> Path:
    path = Path(name)
    if path.anchor or ".." in path.parts or not path.parts:
        raise InvalidError(f"{name!r} is no name of a file inside the folder")
    return folder / path
