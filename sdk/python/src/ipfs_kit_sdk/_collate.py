"""Turns a list of samples into columns, for both frameworks."""

from collections.abc import Callable, Mapping
from ctypes import c_float
from typing import Any

# From here on, float32 lacks some whole numbers.
FLOAT32_EXACT = 2**24


def check_float32(name: str, values: Any) -> None:
    """Refuses a number that would lose more than the end of its fraction, as IDs and timestamps do."""
    if hasattr(values, "tolist"):
        values = values.tolist()

    if isinstance(values, list | tuple):
        for value in values:
            check_float32(name, value)
    elif isinstance(values, int | float) and abs(values) > FLOAT32_EXACT and (rounded := c_float(values).value) != values:
        raise ValueError(
            f"{values} in {name or 'a sample'} would become {rounded:.0f} as float32; scale it with transform=,"
            " or move it to a key that has only whole numbers"
        )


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
