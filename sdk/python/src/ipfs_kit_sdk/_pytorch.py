"""A loader's batches for PyTorch. Workers take turns, so their number does not change the order."""

from collections.abc import Iterator
from functools import partial
from typing import Any

import torch
from torch.utils.data import DataLoader, IterableDataset, default_collate, get_worker_info

from ._collate import FLOAT32_EXACT, check_float32, collate
from .loader import IPFSDataLoader


def _stack(name: str, values: list[Any]) -> Any:
    if not isinstance(values[0], list | int | float):
        return default_collate(values)

    # JSON may write 1.0 as 1.
    tensor = torch.tensor(values, dtype=torch.float32 if name == "features" else None)
    if tensor.dtype == torch.float32 and (tensor.abs() >= FLOAT32_EXACT).any():
        check_float32(name, values)
    return tensor


class _Batches(IterableDataset):  # type: ignore[misc]
    def __init__(self, loader: IPFSDataLoader) -> None:
        self.loader = loader
        # Epoch and first batch; shared, because persistent workers keep their first copy of this object.
        self.start = torch.zeros(2, dtype=torch.int64).share_memory_()

    def __len__(self) -> int:
        return len(self.loader)

    def __iter__(self) -> Iterator[list[Any]]:
        epoch, first = self.start.tolist()
        worker = get_worker_info()
        return self.loader._batches(epoch, first + worker.id, worker.num_workers) if worker else self.loader._batches(epoch, first)


class Loader(DataLoader):  # type: ignore[misc]
    def __init__(self, loader: IPFSDataLoader, **options: Any) -> None:
        options.setdefault("collate_fn", partial(collate, stack=_stack))
        super().__init__(_Batches(loader), batch_size=None, **options)
        self._loader = loader

    def __iter__(self) -> Iterator[Any]:
        return self._loader._iterate(self._from)

    def _from(self, epoch: int, first: int) -> Any:
        self.dataset.start.copy_(torch.tensor([epoch, first]))
        return super().__iter__()
