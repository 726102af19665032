"""The open files of the file systems."""

import dis
import io
import sys
import tempfile
from collections.abc import Buffer, Callable
from functools import partial
from typing import IO, Any

from fsspec.caching import BaseCache, register_cache
from fsspec.spec import AbstractBufferedFile

MIN_FETCH_BYTES = 16 << 10
MAX_AHEAD_BYTES = 4 << 20


class GrowingCache(BaseCache):  # type: ignore[misc]
    """Reads ahead by as much as was read since the last jump: a scan takes few requests, and a column few bytes."""

    name = "ipfs-kit"
    _run_start = 0
    _start = 0
    _data = b""

    def _fetch(self, start: int, stop: int) -> bytes:
        stop = min(stop, self.size)
        if start >= stop:
            return b""
        if not self._start <= start <= self._start + len(self._data):
            self._run_start, self._start, self._data = start, start, b""
        end = self._start + len(self._data)
        if stop > end:
            ahead = min(start - self._run_start, MAX_AHEAD_BYTES)
            more = self.fetcher(end, max(stop + ahead, end + self.blocksize))
            self._start, self._data = start, self._data[start - self._start :] + more
        return self._data[start - self._start : stop - self._start]


register_cache(GrowingCache, clobber=True)


class Reader(AbstractBufferedFile):  # type: ignore[misc]
    """Reads by CID, so that it keeps the version that was opened."""

    DEFAULT_BLOCK_SIZE = MIN_FETCH_BYTES

    def __init__(self, fs: Any, info: dict[str, Any], cache_type: str = GrowingCache.name, **options: Any) -> None:
        self.details = info
        super().__init__(fs, info["name"], cache_type=cache_type, **options)

    def __reduce__(self) -> tuple[Any, ...]:
        # fsspec would open the path again, where another version may be by now.
        reopen = partial(Reader, self.fs, self.details, self.cache.name, block_size=self.blocksize)
        return reopen, (), {"loc": self.loc}

    def _fetch_range(self, start: int, end: int) -> bytes:
        return bytes(self.fs.client.get(self.details["cid"], offset=start, length=end - start))


def _failure_of_exiting_block() -> BaseException | None:
    """The exception for which a `with` statement of this thread is calling `__exit__` now.

    `sys.exception()` alone is also set in an `except` clause, where a file may be closed in order to keep it.
    """
    failure = sys.exception()
    if failure is None or failure.__traceback__ is None:
        return None

    handler = failure.__traceback__.tb_frame
    instruction = dis.opname[handler.f_code.co_code[handler.f_lasti]]
    return failure if instruction == "WITH_EXCEPT_START" else None


class Writer(AbstractBufferedFile):  # type: ignore[misc]
    """Collects the bytes in a temporary file, so that the node's file changes at once or not at all."""

    def __init__(self, fs: Any, path: str, mode: str, store: Callable[[IO[bytes]], None], **options: Any) -> None:
        self._failure_at_open = _failure_of_exiting_block()
        super().__init__(fs, path, mode, **options)
        self._store = store
        self._spool = tempfile.SpooledTemporaryFile(self.blocksize)

    def __exit__(self, failure: object, *details: object) -> None:
        if failure:
            self.discard()
        self.close()

    def close(self) -> None:
        # The wrappers of text mode, `fsspec.open` and pandas close the file without passing on the failure of their block.
        failure = _failure_of_exiting_block()
        if not self.closed and failure is not None and failure is not self._failure_at_open:
            self.discard()
        super().close()

    def _upload_chunk(self, final: bool = False) -> None:
        self._spool.write(self.buffer.getvalue())
        if final and self.autocommit:
            self.commit()

    def commit(self) -> None:
        if not self._spool.closed:
            with self._spool:
                self._spool.seek(0)
                self._store(self._spool)

    def discard(self) -> None:
        self._spool.close()
        self.closed = True


class Compressor(io.BufferedIOBase):
    """Closes a file with its codec. fsspec leaves that to the garbage collector, which stores the file late and hides errors."""

    def __init__(self, file: Writer, codec: IO[bytes]) -> None:
        self._file = file
        self._codec = codec

    def writable(self) -> bool:
        return True

    def write(self, data: Buffer) -> int:
        return self._codec.write(data)

    def tell(self) -> int:
        return self._codec.tell()

    def close(self) -> None:
        if not self.closed:
            super().close()
            with self._file:
                self._codec.close()
