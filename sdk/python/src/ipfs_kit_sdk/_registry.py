"""The calls of `client.datasets` and `client.models`."""

import math
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import SupportsFloat

from . import _pull, _records
from ._form import Form, hidden_files_warning
from ._references import warned
from ._session import Json, Request, Session, words
from .errors import IPFSError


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
            form = Form(Path(path), hidden, as_data=True, as_folder=True)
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
            pushed.setdefault("warnings", []).append(hidden_files_warning(left_out))
        return warned(pushed)

    async def get(self, reference: str) -> Json:
        """One version, with the `cid` of its files."""
        return await self._call(Request("GET /api/v2/registry/version", {"kind": self._kind, "arg": reference}))

    async def pull(self, reference: str, to: str | os.PathLike[str] | None = None) -> Path:
        """Writes a version's files to a new or empty folder, by default in the user's cache, and returns that folder."""
        version = await self.get(reference)
        if to is None:
            return await _pull.into_cache(self._session, version)
        return await _pull.into_folder(self._session, version, Path(to).expanduser().resolve())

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
