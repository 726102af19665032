"""The samples of a dataset by number: one for each file, or one for each row of its shards."""

import json
import re
from bisect import bisect_right
from collections.abc import Callable, Iterator
from fnmatch import fnmatchcase
from itertools import accumulate
from random import Random
from typing import Any, NamedTuple
from urllib.parse import unquote

from . import _content, _samples
from ._blocking import IPFSClient
from ._io import finish
from ._samples import File

SHARD_ENDINGS = (".jsonl", ".ndjson", ".parquet")
ABOUT = re.compile(r"(README|LICENSE|_SUCCESS)(\.\w+)?")
# The rows of so many bytes of shards are shuffled together.
WINDOW_BYTES = 32 << 20
NULL_PARTITION = "__HIVE_DEFAULT_PARTITION__"

Read = Callable[[list[int]], list[Any]]


def _json(text: bytes | str, path: str, line: int = 0) -> Any:
    try:
        return json.loads(text)
    except ValueError as error:
        raise ValueError(f"{path}{f', line {line},' if line else ''} is no JSON: {error}") from None


def _partitions(paths: list[str]) -> dict[str, dict[str, Any]]:
    """The columns that folders named `KEY=VALUE` give each file. As in Arrow, a column has integers if all its values fit 32 bits."""
    columns: dict[str, dict[str, Any]] = {}
    for path in paths:
        for folder in path.split("/")[:-1]:
            key, separator, value = map(unquote, folder.partition("="))
            if key and separator:
                columns.setdefault(key, {})[path] = None if value == NULL_PARTITION else value

    for values in columns.values():
        texts = {path: value for path, value in values.items() if value is not None}
        if all(re.fullmatch(r"-?[0-9]+", text) and -(2**31) <= int(text) < 2**31 for text in texts.values()):
            values.update({path: int(text) for path, text in texts.items()})
    return {path: {key: values.get(path) for key, values in columns.items()} for path in paths}


class Files:
    def __init__(self, client: IPFSClient, root: str, files: list[File]) -> None:
        self._client, self.root, self._files = client, root, files
        self.count, self.size = len(files), sum(size for _, _, size in files)

    def order(self, random: Random) -> Iterator[int]:
        numbers = list(range(self.count))
        random.shuffle(numbers)
        return iter(numbers)

    def reader(self) -> Read:
        return self._read

    def _read(self, numbers: list[int]) -> list[Any]:
        return [
            _json(data, path) if path.endswith(".json") else {"path": path, "data": data}
            for group in _samples.groups([self._files[number] for number in numbers])
            for (path, _, _), data in zip(group, finish(_samples.read(self._client._session, self.root, group)), strict=True)
        ]


class Shard(NamedTuple):
    path: str
    cid: str
    size: int
    rows: int
    row_group: int | None = None


class Rows:
    def __init__(self, client: IPFSClient, root: str, files: list[File]) -> None:
        self._client, self.root = client, root
        self._shards = [shard for file in files for shard in self._measure(*file) if shard.rows]
        if not self._shards:
            raise ValueError(f"{root} has no samples: its files are empty")
        self._partitions = _partitions([path for path, _, _ in files])
        self._starts = [0, *accumulate(shard.rows for shard in self._shards)]
        self.count, self.size = self._starts[-1], sum(shard.size for shard in self._shards)

    def _measure(self, path: str, cid: str, size: int) -> list[Shard]:
        if not path.endswith(".parquet"):
            return [Shard(path, cid, size, len(self._lines(cid)))]
        footer = self._parquet(cid).metadata
        groups = map(footer.row_group, range(footer.num_row_groups))
        return [Shard(path, cid, group.total_byte_size, group.num_rows, index) for index, group in enumerate(groups)]

    def _parquet(self, cid: str) -> Any:
        from pyarrow.parquet import ParquetFile

        return ParquetFile(self._client.open(cid))

    def _lines(self, cid: str) -> list[tuple[int, bytes]]:
        data = self._client.get(cid)
        if (encoding := json.detect_encoding(data)) != "utf-8":
            data = data.decode(encoding).encode()
        return [(number, line) for number, line in enumerate(data.splitlines(), 1) if line.strip()]

    def _load(self, shard: Shard) -> Callable[[int], Any]:
        if shard.row_group is not None:
            return list(self._parquet(shard.cid).read_row_group(shard.row_group, use_threads=False).to_pylist()).__getitem__
        lines = self._lines(shard.cid)
        return lambda row: _json(lines[row][1], shard.path, lines[row][0])

    def order(self, random: Random) -> Iterator[int]:
        window: list[int] = []
        size = 0
        for index in random.sample(range(len(self._shards)), len(self._shards)):
            if size + self._shards[index].size > WINDOW_BYTES:
                random.shuffle(window)
                yield from window
                window, size = [], 0
            window += range(self._starts[index], self._starts[index + 1])
            size += self._shards[index].size
        random.shuffle(window)
        yield from window

    def reader(self) -> Read:
        """Keeps the shards of one window."""
        loaded: dict[int, Callable[[int], Any]] = {}
        size = 0

        def row(number: int) -> Any:
            nonlocal size
            index = bisect_right(self._starts, number) - 1
            if index not in loaded:
                size += self._shards[index].size
                while loaded and size > WINDOW_BYTES:
                    oldest = next(iter(loaded))
                    size -= self._shards[oldest].size
                    del loaded[oldest]
                loaded[index] = self._load(self._shards[index])

            sample = loaded[index](number - self._starts[index])
            if isinstance(sample, dict):
                for key, value in self._partitions[self._shards[index].path].items():
                    sample.setdefault(key, value)
            return sample

        return lambda numbers: list(map(row, numbers))


def source(client: IPFSClient, path: str, pattern: str | None) -> Files | Rows:
    stat = finish(_content.stat(client._session, path))
    root = stat["cid"]
    if stat["type"] == "file":
        # A CID has no name that would tell its format.
        ending = ".parquet" if client.get(root, length=4) == b"PAR1" else ""
        return Rows(client, root, [(root + ending, root, stat["size"])])
    listed = finish(_samples.listing(client._session, root))
    files = [file for file in listed if (fnmatchcase(file[0], pattern) if pattern else not ABOUT.fullmatch(file[0]))]
    if not files:
        raise ValueError(f"{path} has no files" + (f" that match {pattern!r}" if pattern else ""))
    kinds = {name.endswith(SHARD_ENDINGS): name for name, _, _ in files}
    if len(kinds) > 1:
        raise ValueError(f"{path} has shards ({kinds[True]}) and other files ({kinds[False]}): choose with pattern=")
    return (Rows if True in kinds else Files)(client, root, files)
