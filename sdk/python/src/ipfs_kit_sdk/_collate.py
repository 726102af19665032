"""Turns a list of samples into columns, for both frameworks."""

from collections.abc import Callable, Mapping
from typing import Any


def collate(batch: list[Any], stack: Callable[[str, list[Any]], Any], name: str = "") -> Any:
    """Samples with `features` and `labels` give that pair; other dicts and tuples keep their shape."""
    first = batch[0]
    if isinstance(first, Mapping):
        if name or not {"features", "labels"} <= first.keys():
            return {key: collate([sample[key] for sample in batch], stack, key) for key in first}
        return tuple(collate([sample[key] for sample in batch], stack, key) for key in ("features", "labels"))
    if isinstance(first, tuple):
        return tuple(collate(list(column), stack, str(index)) for index, column in enumerate(zip(*batch, strict=True)))
    return stack(name, batch)
