"""Reads of content that the clients and the file systems share."""

import os
from collections.abc import AsyncGenerator
from contextlib import aclosing

from ._references import Resolver
from ._session import Json, Request, Session, duration
from .errors import OfflineError, TimedOutError

ENTRY_TYPES = {1: "directory", 2: "file", 4: "symlink"}


async def stat(session: Session, path: str, timeout: float | None = None) -> Json:
    path = await Resolver().resolve(session, path)
    limit = duration(session.timeout if timeout is None else timeout)
    return await session.call(Request("GET /api/v2/stat", {"arg": path, "timeout": limit}))


async def entries(session: Session, cid: str) -> list[Json]:
    reply = await session.call(Request("GET /api/v0/ls", {"arg": cid}))
    links = reply["Objects"][0]["Links"]
    return [{"name": e["Name"], "cid": e["Hash"], "size": e["Size"], "type": ENTRY_TYPES.get(e["Type"], "unknown")} for e in links]


async def describe(session: Session, path: str, select: str) -> list[Json]:
    """The node at a path ("itself"), or its "links". Names are percent-encoded."""
    request = Request("POST /api/v2/entries", {"timeout": duration(session.timeout)}, {"path": path, "select": select}, repeatable=True)
    return [entry async for entry in session.lines(request)]


async def stream(session: Session, path: str, offset: int, length: int | None) -> AsyncGenerator[bytes]:
    path = await Resolver().resolve(session, path)
    if path.startswith(("/ipns/", "ipns://")):
        # A resumed read must not continue in another version.
        path = (await stat(session, path))["cid"]
    done = 0
    while True:
        before = done
        query = {"arg": path, "offset": offset + done, "length": None if length is None else length - done}
        try:
            async with aclosing(session.stream(Request("GET /api/v0/cat", query))) as pieces:
                async for piece in pieces:
                    done += len(piece)
                    yield piece
            return
        except OfflineError, TimedOutError:
            if done == before:
                raise


async def read(session: Session, path: str, offset: int, length: int | None) -> bytes:
    return b"".join([piece async for piece in stream(session, path, offset, length)])


class AsyncFile:
    """A file whose every `read` is one request for that range."""

    def __init__(self, session: Session, cid: str, size: int) -> None:
        self._session, self._cid, self._position = session, cid, 0
        self.size = size

    async def read(self, size: int = -1) -> bytes:
        data = await read(self._session, self._cid, self._position, None if size < 0 else size)
        self._position += len(data)
        return data

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        position = offset + (0, self._position, self.size)[whence]
        if position < 0:
            raise ValueError("seek before the start of the file")
        self._position = position
        return position

    def tell(self) -> int:
        return self._position
