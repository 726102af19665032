"""Makes a program of a Python function, and reads its traceback when it has failed."""

import linecache
import os
import re
import shutil
import sys
import tempfile
import threading
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path
from types import ModuleType
from typing import Any

from . import _function_host, _job_inputs
from ._session import Request, Session, words
from .errors import IPFSError

Requirements = Sequence[str] | os.PathLike[str]

# How much of the end of a failed task's log is shown.
MAX_LOG_BYTES = 16 << 10
# A frame that is not followed by its line of source.
_BARE_FRAME = re.compile(r'^  File "(.+)", line (\d+), in .+\n(?!    )', re.MULTILINE)
# cloudpickle's list of modules is global.
_pickling = threading.Lock()


@dataclass
class Function:
    function: Callable[..., Any]
    setup: Callable[..., Any] | None = None
    requirements: Requirements = ()
    inputs: Sequence[str] = ()
    suffix: str = ""

    def __post_init__(self) -> None:
        if not callable(self.function) or not (self.setup is None or callable(self.setup)):
            raise TypeError("pass the function and its setup themselves, without calling them")
        if "/" in self.suffix:
            raise ValueError("suffix is the end of a file's name, such as '.json'")

    async def pack(self, session: Session, parallel: int | None = None) -> str:
        """The CID of its bundle."""
        with tempfile.TemporaryDirectory(prefix="ipfs-kit-") as scratch:
            program = Path(scratch, "program")
            await session.io.offload(partial(self._write_program, program))
            return await _job_inputs.pack(session, program, parallel, self._requirements_file(Path(scratch)))

    async def traceback(self, session: Session, task: str | None) -> str:
        """The end of what a task has printed; empty if its worker no longer answers."""
        with suppress(IPFSError):
            return self._with_source(await _log_tail(session, task)) if task else ""
        return ""

    def _requirements_file(self, scratch: Path) -> Path | None:
        if isinstance(self.requirements, os.PathLike):
            return Path(self.requirements)
        if not self.requirements:
            return None

        file = scratch / "requirements.txt"
        file.write_text("\n".join(words(self.requirements)), encoding="utf-8")
        return file

    def _write_program(self, folder: Path) -> None:
        import cloudpickle

        # A pickle is read by the version that wrote it. Sending that also spares a function without requirements the need for uv.
        shutil.copytree(Path(cloudpickle.__file__).parent, folder / "cloudpickle", ignore=shutil.ignore_patterns("__pycache__"))
        # The pickle has bytecode, which differs between Python's minor versions.
        metadata = f'# /// script\n# requires-python = "=={sys.version_info.major}.{sys.version_info.minor}.*"\n# ///\n\n'
        (folder / "main.py").write_bytes(metadata.encode() + Path(_function_host.__file__).read_bytes())

        call = {"function": self.function, "setup": self.setup, "inputs": sorted(self.inputs), "suffix": self.suffix}
        with _pickling, ExitStack() as registered:
            for module in _own_modules():
                if module.__name__ not in cloudpickle.list_registry_pickle_by_value():
                    cloudpickle.register_pickle_by_value(module)
                    registered.callback(cloudpickle.unregister_pickle_by_value, module)
            try:
                pickled = cloudpickle.dumps(call)
            except Exception as error:
                raise TypeError(f"the function uses a value that cannot be sent: {error}; create that in setup=") from error
        (folder / _function_host.CALL_FILE).write_bytes(pickled)

    def _with_source(self, log: str) -> str:
        """Adds the lines of the caller's own code, of which the worker has only bytecode."""
        own = {getattr(module, "__file__", None) for module in _own_modules()}
        # These may be in a notebook's cells.
        own |= {code.co_filename for one in (self.function, self.setup) if (code := getattr(one, "__code__", None))}

        def complete(frame: re.Match[str]) -> str:
            line = linecache.getline(frame[1], int(frame[2])).strip() if frame[1] in own else ""
            return f"{frame[0]}    {line}\n" if line else frame[0]

        return _BARE_FRAME.sub(complete, log)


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


async def _log_tail(session: Session, task: str) -> str:
    page = await session.call(Request("GET /api/v2/tasks/output", {"id": task}))
    if page["printed"] > MAX_LOG_BYTES:
        query = {"id": task, "attempt": page["attempt"], "offset": page["printed"] - MAX_LOG_BYTES}
        page = await session.call(Request("GET /api/v2/tasks/output", query))
    return str(page["text"])
