"""The default names of the jobs of `map`. A name is also the message of a pushed version, so it is the same in every run."""

import os
from collections.abc import Callable
from functools import partial
from typing import Any

MAX_NAME_BYTES = 128
_CUT_MARK = "…"


def of_function(function: Callable[..., Any]) -> str:
    while isinstance(function, partial):
        function = function.func

    name = getattr(function, "__name__", None)
    if name == "<lambda>":
        # A notebook's cell has a made-up file name.
        file = function.__code__.co_filename if hasattr(function, "__code__") else ""
        name = f"lambda in {os.path.basename(file)}" if os.path.isfile(file) else "lambda"
    return _fitted(name if isinstance(name, str) else type(function).__name__)


def _fitted(name: str) -> str:
    """One line that the daemon accepts."""
    line = "".join(character if character.isprintable() else " " for character in name)
    if len(line.encode()) <= MAX_NAME_BYTES:
        return line
    return line.encode()[: MAX_NAME_BYTES - len(_CUT_MARK.encode())].decode(errors="ignore") + _CUT_MARK
