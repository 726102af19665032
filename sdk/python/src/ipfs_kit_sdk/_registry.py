"""The calls of `client.datasets` and `client.models`."""

import math
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import SupportsFloat

from . import _pull, _push, _records
from ._origin import Origin
from ._references import warned
from ._session import Json, Request, Session, words
from .errors import InvalidError, IPFSError, NotFoundError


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
        ignore: Sequence[str] = (),
        chunker: str | None = None,
        force: bool = False,
        copies: int | None = None,
    ) -> Json:
        """Makes a local folder or file, or stored content, the next version, once it has its copies. Symbolic links are followed.

        A folder that would undo the changes of others raises `ConflictError`, unless you `force` it. `ignore` has rules as in
        .gitignore, which beat the folder's .ipfsignore files. The name remembers a `chunker`, such as "buzhash",
        and the number of `copies` in the cluster.
        """
        if (path is None) == (cid is None):
            raise ValueError("pass either a local path or cid=")
        numbers = {key: float(value) for key, value in (metrics or {}).items()}
        if not all(map(math.isfinite, numbers.values())):
            raise ValueError(f"metrics are finite numbers: {numbers}")

        version: Json = {"name": name, "message": message, "metrics": numbers, "params": _records.texts(params)}
        version |= {"sources": words(sources), "aliases": words(aliases), "chunker": chunker or None, "copies": copies}
        body: Json = {"kind": self._kind, "content": cid, "version": version, "no_wait": not wait}

        if path is None:
            return warned(await _push.commit(self._session, body))
        rules = [ignore] if isinstance(ignore, str) else ignore
        return warned(await _push.local_path(self._session, body, Path(path), hidden=hidden, ignore=rules, force=force))

    async def get(self, reference: str) -> Json:
        """One version, with the `cid` of its files."""
        return await self._call(Request("GET /api/v2/registry/version", {"kind": self._kind, "arg": reference}))

    async def pull(self, reference: str, to: str | os.PathLike[str] | None = None) -> Path:
        """Writes a version, or its folder `NAME@VERSION/PATH`, to a new or empty folder, by default in the user's cache, and returns that.

        The folder remembers the version for its next push.
        """
        version, part = await self._locate(reference)
        if to is None:
            folder = await _pull.into_cache(self._session, version, part)
        else:
            folder = await _pull.into_folder(self._session, version, part, Path(to).expanduser().resolve())

        await self._session.io.offload(lambda: Origin(folder, is_new=True).save(version, path=part))
        return folder

    async def _locate(self, reference: str) -> tuple[Json, str]:
        """The version that a reference begins with, and the path after it."""
        try:
            return await self.get(reference), ""
        except NotFoundError, InvalidError:
            if "/" not in reference:
                raise

        text = f"{self._kind}:{reference.removeprefix(f'{self._kind}:')}"
        located = await self._session.call(Request("GET /api/v2/registry/locate", {"arg": text}))
        return warned(located["version"]), located["path"]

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
        return list((await self._call(Request("POST /api/v2/registry/rm", body=body, unlimited=all)))["removed"])

    async def removed(self) -> list[Json]:
        """The removed versions, the last removed first. Their files may be gone."""
        return list((await self._call(Request("GET /api/v2/registry/removed", {"kind": self._kind})))["removed"])

    async def restore(self, reference: str) -> list[Json]:
        """Brings back `NAME@VERSION`, or all that the last `rm` of a name has removed, and returns those versions."""
        body = {"kind": self._kind, "reference": reference}
        reply = await self._call(Request("POST /api/v2/registry/restore", body=body, unlimited=True))

        if reply["failures"]:
            raise IPFSError("only some versions are back: " + "; ".join(reply["failures"]))
        return [warned(version) for version in reply["restored"]]

    async def _call(self, request: Request) -> Json:
        return warned(await self._session.call(request))
