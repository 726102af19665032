"""Batches of a dataset. Their order follows from dataset, seed and epoch alone, so two numbers say where to resume."""

import os
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from dataclasses import KW_ONLY, dataclass, field
from itertools import chain, count, islice
from random import Random
from typing import Any, Self
from weakref import WeakSet

from . import _sources
from ._blocking import IPFSClient
from ._references import is_stored
from ._samples import GROUP_BYTES, GROUP_FILES
from ._session import Json

__all__ = ["IPFSDataLoader"]


@dataclass(eq=False)
class IPFSDataLoader:
    """Each iteration is one epoch, in lists of samples."""

    client: IPFSClient
    _: KW_ONLY
    batch_size: int = 32
    shuffle: bool = True
    seed: int = 0
    prefetch: int = 2
    drop_last: bool = False
    rank: int = field(default_factory=lambda: int(os.environ.get("RANK", 0)))
    world_size: int = field(default_factory=lambda: int(os.environ.get("WORLD_SIZE", 1)))
    transform: Callable[[Any], Any] | None = None

    def __post_init__(self) -> None:
        if self.batch_size < 1 or self.prefetch < 0 or not 0 <= self.rank < self.world_size:
            raise ValueError("batch_size is at least 1, prefetch at least 0, and rank from 0 to world_size - 1")
        self._loaded: _sources.Files | _sources.Rows | None = None
        self._pattern: str | None = None
        self._iterations: WeakSet[Generator[Any]] = WeakSet()
        self._move(0, 0)

    def __getstate__(self) -> Json:
        return vars(self) | {"_iterations": None}

    def __setstate__(self, state: Json) -> None:
        vars(self).update(state, _iterations=WeakSet())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends open iterations and their prefetching."""
        for iteration in list(self._iterations):
            iteration.close()

    def load_dataset(self, dataset: str, *, pattern: str | None = None) -> Json:
        """Takes a version such as `NAME@3`, a CID or a path; `pattern` chooses among its files."""
        path = dataset if is_stored(dataset) else f"dataset:{dataset}"
        self._loaded, self._pattern = _sources.source(self.client, path, pattern), pattern
        self._move(0, 0)
        return {"cid": self._source.root, "samples": self._source.count}

    @property
    def _source(self) -> _sources.Files | _sources.Rows:
        if self._loaded is None:
            raise ValueError("call load_dataset first")
        return self._loaded

    def _divide(self, total: int, by: int) -> int:
        return total // by if self.drop_last else -(-total // by)

    def __len__(self) -> int:
        """The batches of an epoch: as many on every rank, or one would wait for the others for ever."""
        return self._divide(self._divide(self._source.count, self.world_size), self.batch_size)

    def __iter__(self) -> Iterator[list[Any]]:
        return self._iterate(self._batches)

    def set_epoch(self, epoch: int) -> None:
        """Chooses the next iteration's order. A complete iteration advances `epoch` by itself."""
        if epoch != self.epoch:
            self._move(epoch, 0)

    def state_dict(self) -> Json:
        """The position after the last batch that was handed out, as plain JSON. It is the same on every rank."""
        return self._plan() | {"epoch": self.epoch, "batch": self._handed_out}

    def load_state_dict(self, state: Mapping[str, Any]) -> None:
        """Makes the next iteration continue at a saved position."""
        for key, value in self._plan().items():
            if state[key] != value:
                raise ValueError(f"the state was saved with {key}={state[key]!r}, and this loader has {value!r}")
        self._move(state["epoch"], state["batch"])

    def to_pytorch(self, **options: Any) -> Any:
        """A `torch.utils.data.DataLoader` of these batches, with options such as `num_workers`."""
        from ._pytorch import Loader

        return Loader(self, **options)

    def to_tensorflow(self) -> Any:
        """A `tf.data.Dataset` of these batches."""
        from ._tensorflow import dataset

        return dataset(self)

    def _plan(self) -> Json:
        options = {key: getattr(self, key) for key in ("batch_size", "shuffle", "seed", "drop_last", "world_size")}
        return options | {"cid": self._source.root, "pattern": self._pattern}

    def _move(self, epoch: int, batch: int) -> None:
        self.epoch, self._handed_out, self._resume_at = epoch, batch, batch

    def _iterate[T](self, batches: Callable[[int, int], Iterable[T]]) -> Iterator[T]:
        """Counts batches as the caller gets them, however many were read ahead."""

        def counted() -> Generator[T]:
            epoch, first, self._resume_at = self.epoch, self._resume_at, 0
            for number, batch in enumerate(batches(epoch, first), first + 1):
                self._handed_out = number
                yield batch
            self._move(epoch + 1, 0)

        iteration = counted()
        self._iterations.add(iteration)
        return iteration

    def _numbers(self, epoch: int) -> Iterator[list[int]]:
        """This rank's batches. Its share is one stretch of the epoch's order, so it needs only some of the shards."""
        source, share = self._source, self._divide(self._source.count, self.world_size)
        orders = (source.order(Random(f"{self.seed} {epoch}")) if self.shuffle else range(source.count) for _ in count())
        own = islice(chain.from_iterable(orders), self.rank * share, (self.rank + 1) * share)
        return (list(islice(own, self.batch_size)) for _ in range(len(self)))

    def _batches(self, epoch: int, first: int, step: int = 1) -> Generator[list[Any]]:
        read, batches = self._source.reader(), islice(self._numbers(epoch), first, None, step)
        samples_a_read = min(GROUP_FILES, GROUP_BYTES * self._source.count // max(1, self._source.size))
        batches_a_read = max(1, samples_a_read // self.batch_size)
        reads = iter(lambda: list(chain.from_iterable(islice(batches, batches_a_read))), [])
        with closing(_ahead(read, reads, self.prefetch)) as results:
            for samples in results:
                for start in range(0, len(samples), self.batch_size):
                    batch = samples[start : start + self.batch_size]
                    yield list(map(self.transform, batch)) if self.transform else batch


def _ahead(read: _sources.Read, reads: Iterator[list[int]], depth: int) -> Generator[list[Any]]:
    thread = ThreadPoolExecutor(1, "ipfs-kit-loader")
    pending: deque[Future[list[Any]]] = deque()
    try:
        for numbers in reads:
            pending.append(thread.submit(read, numbers))
            if len(pending) > depth:
                yield pending.popleft().result()
        while pending:
            yield pending.popleft().result()
    finally:
        thread.shutdown(wait=False, cancel_futures=True)
