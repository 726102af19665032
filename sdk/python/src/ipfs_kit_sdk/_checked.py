"""Reads a local file, and fails if it was written meanwhile. The command line has the same rules."""

import io
import os
import stat
import sys
import time
import zlib
from collections.abc import Iterator
from functools import partial
from typing import IO

from .errors import ConflictError

PIECE_BYTES = 1 << 20
# A write to a dirty mapped page leaves the file's times as they are. Linux writes such a page back after about 30 s.
DIRTY_SECONDS = 600
# Linux's number. The module `fcntl` lacks it in Pythons that were built for old systems.
F_GET_SEALS = 1034
# The second read ends after this time, because the node closes an upload that pauses for long.
REREAD_SECONDS = 5


def read_pieces(file: IO[bytes]) -> Iterator[bytes]:
    """The rest of any file object. Only a regular file is checked."""
    pieces = iter(partial(file.read, PIECE_BYTES), b"")
    if not _is_regular(file):
        yield from pieces
        return

    # The caller's own buffered writes are no change.
    file.flush()
    before = os.fstat(file.fileno())
    start = file.tell()
    checksums = []
    for piece in pieces:
        checksums.append((len(piece), zlib.crc32(piece)))
        yield piece

    after = os.fstat(file.fileno())
    has_changed = (after.st_size, after.st_mtime_ns) != (before.st_size, before.st_mtime_ns)
    if has_changed or (len(checksums) > 1 and _may_hide_writes(file, after) and not _reads_the_same(file, start, checksums)):
        raise ConflictError(f"{file.name}: the file has changed during the upload; try again when nothing is writing to it")


def _is_regular(file: IO[bytes]) -> bool:
    # A wrapper such as `GzipFile` has a descriptor too, but gives other bytes.
    return isinstance(getattr(file, "raw", file), io.FileIO) and stat.S_ISREG(os.fstat(file.fileno()).st_mode)


def _may_hide_writes(file: IO[bytes], status: os.stat_result) -> bool:
    # Files in /proc differ at every read, and have other sizes than they state.
    return file.tell() == status.st_size and (status.st_ctime > time.time() - DIRTY_SECONDS or _is_in_memory(file))


def _is_in_memory(file: IO[bytes]) -> bool:
    """Python cannot ask for the type of a file system, but only those in memory have seals."""
    if sys.platform != "linux":
        return False

    import fcntl

    try:
        fcntl.fcntl(file, F_GET_SEALS)
    except OSError:
        return False
    return True


def _reads_the_same(file: IO[bytes], start: int, checksums: list[tuple[int, int]]) -> bool:
    deadline = time.monotonic() + REREAD_SECONDS
    end = file.tell()
    file.seek(start)

    for length, checksum in checksums:
        if zlib.crc32(file.read(length)) != checksum:
            return False
        if time.monotonic() > deadline:
            break

    file.seek(end)
    return True
