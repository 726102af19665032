"""Lists and reads many files with few requests."""

import tarfile
import tempfile
import warnings
from collections.abc import AsyncGenerator, Iterator, Sequence
from functools import partial
from itertools import accumulate, chain, pairwise
from typing import IO

from . import _content
from ._form import name_some
from ._session import Request, Session, duration
from .errors import IPFSError

# Path, CID and size.
File = tuple[str, str, int]

GROUP_FILES = 1024
GROUP_BYTES = 4 << 20


async def listing(session: Session, root: str) -> list[File]:
    """The files below a folder, sorted by path."""
    files, others, _ = await tree(session, root)
    if others:
        warnings.warn(f"left out symbolic links and other entries of {root} that are not files: {name_some(others)}", stacklevel=2)
    return files


async def tree(session: Session, root: str) -> tuple[list[File], list[str], list[str]]:
    """As `listing`, the paths of entries such as symbolic links, and those of empty folders."""
    files: list[File] = []
    others: list[str] = []
    empty_folders: list[str] = []
    async for page in session.lines(Request("GET /api/v2/samples", {"arg": root, "timeout": duration(session.timeout)})):
        files += zip(page["paths"], page["cids"], page["sizes"], strict=True)
        others += page.get("left_out", ())
        empty_folders += page.get("empty_folders", ())
    return sorted(files), others, empty_folders


def groups(files: Sequence[File]) -> Iterator[Sequence[File]]:
    """Runs of files that fit one request. A large file is alone in its run."""
    first = total = 0
    for index, (_, _, size) in enumerate(files):
        total += size
        if index > first and (total > GROUP_BYTES or index - first == GROUP_FILES):
            yield files[first:index]
            first, total = index, size
    if files:
        yield files[first:]


def has_replaced_names(files: Sequence[File], folders: Sequence[str] = ()) -> bool:
    names = chain((name for name, _, _ in files), folders)
    return any("\N{REPLACEMENT CHARACTER}" in name for name in names)


async def spool_archive(session: Session, root: str, spool: IO[bytes]) -> None:
    async for piece in session.stream(Request("POST /api/v0/get", {"arg": root}, repeatable=True)):
        await session.io.offload(partial(spool.write, piece))
    spool.seek(0)


async def read_archive(session: Session, root: str) -> AsyncGenerator[tuple[str, bytes]]:
    """A folder's files from its TAR archive, which unlike a listing keeps names that are not UTF-8."""
    with tempfile.TemporaryFile() as spool:
        await spool_archive(session, root, spool)

        with tarfile.open(fileobj=spool, mode="r:", encoding="utf-8") as archive:
            for member in sorted(archive, key=lambda member: member.name):
                if member.isfile() and (file := archive.extractfile(member)):
                    yield member.name.partition("/")[2], await session.io.offload(file.read)


async def read(session: Session, root: str, group: Sequence[File]) -> list[bytes]:
    if len(group) == 1:
        return [await _content.read(session, group[0][1], 0, None)]
    body = {"root": root, "cids": [cid for _, cid, _ in group]}
    request = Request("POST /api/v2/samples/read", {"timeout": duration(session.timeout)}, body, repeatable=True)
    data = b"".join([piece async for piece in session.stream(request, whole=True)])
    ends = [0, *accumulate(size for _, _, size in group)]
    if ends[-1] != len(data):
        raise IPFSError(f"the folder {root} states wrong sizes for its files")
    return [data[start:end] for start, end in pairwise(ends)]
