"""The open files of the file systems."""

import tempfile
from collections.abc import Callable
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


class Writer(AbstractBufferedFile):  # type: ignore[misc]
    """Collects the bytes in a temporary file, so that the node's file changes at once or not at all."""

    def __init__(self, fs: Any, path: str, mode: str, store: Callable[[IO[bytes]], None], **options: Any) -> None:
        super().__init__(fs, path, mode, **options)
        self._store = store
        self._spool = tempfile.SpooledTemporaryFile(self.blocksize)

    def __exit__(self, failure: object, *details: object) -> None:
        if failure:
            self.discard()
        self.close()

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
