"""A loader's batches for TensorFlow."""

from typing import Any

import tensorflow as tf

from ._collate import FLOAT32_EXACT, check_float32, collate
from .loader import IPFSDataLoader


def _stack(name: str, values: list[Any]) -> Any:
    # JSON may write 1.0 as 1.
    tensor = tf.convert_to_tensor(values, dtype_hint=tf.float32 if name == "features" else None)
    if tensor.dtype == tf.float32 and (abs(tensor.numpy()) >= FLOAT32_EXACT).any():
        check_float32(name, values)
    return tensor


def dataset(loader: IPFSDataLoader) -> Any:
    first = next(loader._batches(loader.epoch, 0), None)
    if first is None:
        raise ValueError("the dataset has no batch, so the types of its tensors are unknown")
    signature = tf.nest.map_structure(lambda tensor: tf.TensorSpec([None, *tensor.shape[1:]], tensor.dtype), collate(first, _stack))
    batches = tf.data.Dataset.from_generator(lambda: (collate(batch, _stack) for batch in loader), output_signature=signature)
    # Batches that TensorFlow reads ahead would count as handed out.
    options = tf.data.Options()
    options.experimental_optimization.inject_prefetch = False
    return batches.with_options(options)
