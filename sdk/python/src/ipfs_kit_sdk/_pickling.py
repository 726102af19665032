"""Pickles functions together with the caller's own code that they use."""

import json
import linecache
import os
import re
import shutil
import sys
import threading
from collections.abc import Iterable
from contextlib import ExitStack
from importlib.machinery import EXTENSION_SUFFIXES
from operator import methodcaller
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import IO, Any

import cloudpickle

from ._function_host import SOURCE_FILE
from ._stable_pickle import StablePickler

# cloudpickle's list of modules is global.
_registering = threading.Lock()


class _Pickler(StablePickler):
    """Keeps the names of source files, which cloudpickle drops. Their folders would make equal functions differ."""

    def __init__(self, file: IO[bytes]) -> None:
        super().__init__(file)
        self.source_lines: dict[str, str] = {}
        self.script_definitions: dict[str, object] = {}

    def reducer_override(self, value: object) -> Any:
        if isinstance(value, FunctionType | type) and vars(sys.modules["__main__"]).get(name := value.__qualname__) is value:
            self.script_definitions[name] = value

        if not (isinstance(value, CodeType) and value.co_filename):
            return super().reducer_override(value)

        # The brackets keep the worker from quoting a file of its own that has this name.
        name = f"<{os.path.basename(value.co_filename).strip('<>')}>"
        for number, line in _source_lines(value).items():
            self.source_lines[f'File "{name}", line {number}, in {value.co_name}'] = line
        return methodcaller("replace", co_filename=name), (value.replace(co_filename=""),)


def _source_lines(code: CodeType) -> dict[int, str]:
    """The code's lines by number. A lambda shares its lines with the caller's other arguments, which are cut off."""
    columns: dict[int, list[int]] = {}
    for number, end_number, start, end in code.co_positions():
        if number and start is not None and end:
            columns.setdefault(number, []).extend([start, end if end_number == number else sys.maxsize])

    lines = {}
    for number, bounds in columns.items():
        line = linecache.getline(code.co_filename, number)
        if code.co_name.startswith("<"):
            line = line.encode()[min(bounds) : max(bounds)].decode(errors="replace")
        lines[number] = line.strip()
    return lines


def dump(value: object, path: Path) -> list[str]:
    """Writes a pickle, the library that reads it, and the lines of its code. Returns why another run may write other bytes."""
    # Only the same version reads it. Sending that also spares a function without requirements the need for uv.
    shutil.copytree(Path(cloudpickle.__file__).parent, path.with_name("cloudpickle"), ignore=shutil.ignore_patterns("__pycache__"))

    with _registering, ExitStack() as registered, path.open("wb") as file:
        for module in _own_modules():
            if module.__name__ not in cloudpickle.list_registry_pickle_by_value():
                cloudpickle.register_pickle_by_value(module)
                registered.callback(cloudpickle.unregister_pickle_by_value, module)

        pickler = _Pickler(file)
        try:
            pickler.dump(value)
            # This second pickle refers to the objects of the first.
            pickler.dump(pickler.script_definitions.copy())
        except Exception as error:
            raise TypeError(f"the function uses a value that cannot be sent: {error}; create that in setup=") from error

    path.with_name(SOURCE_FILE).write_text(json.dumps(pickler.source_lines))
    return sorted(pickler.unstable)


def _own_modules() -> Iterable[ModuleType]:
    """The loaded modules that no worker can have: those in pure Python outside the standard library and `site-packages`."""
    files = {
        module: file
        for name, module in sys.modules.copy().items()
        # Reading an attribute of a lazy module, which has another type, would load it.
        if type(module) is ModuleType and module.__name__ == name and (file := vars(module).get("__file__"))
    }

    libraries = {*sys.stdlib_module_names, "cloudpickle"}
    for module, file in files.items():
        if re.search("(site|dist)-packages", file) or file.endswith(tuple(EXTENSION_SUFFIXES)):
            libraries.add(module.__name__.partition(".")[0])
    return [module for module in files if module.__name__.partition(".")[0] not in libraries]
