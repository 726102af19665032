"""Makes a program of a Python function, and reads its traceback when it has failed."""

import os
import sys
import tempfile
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from . import _function_host, _job_inputs
from ._session import Request, Session, words
from .errors import IPFSError

Requirements = Sequence[str] | os.PathLike[str]

# How much of the end of a failed task's log is shown.
MAX_LOG_BYTES = 16 << 10


@dataclass
class Function:
    function: Callable[..., Any]
    setup: Callable[..., Any] | None = None
    requirements: Requirements = ()
    inputs: Sequence[str] = ()
    suffix: str = ""
    _source_lines: dict[str, str] = field(default_factory=dict, init=False)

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
        from . import _pickling

        # The pickle has bytecode, which differs between Python's minor versions.
        metadata = f'# /// script\n# requires-python = "=={sys.version_info.major}.{sys.version_info.minor}.*"\n# ///\n\n'
        folder.mkdir()
        (folder / "main.py").write_bytes(metadata.encode() + Path(_function_host.__file__).read_bytes())

        call = {"function": self.function, "setup": self.setup, "inputs": sorted(self.inputs), "suffix": self.suffix}
        self._source_lines = _pickling.dump(call, folder / _function_host.CALL_FILE)

    def _with_source(self, log: str) -> str:
        """Adds the lines of the caller's own code, of which the worker has only bytecode."""
        lines = []
        for line in log.splitlines():
            lines.append(line)
            if source := self._source_lines.get(line.strip()):
                lines.append(f"    {source}")
        return "\n".join(lines)


async def _log_tail(session: Session, task: str) -> str:
    page = await session.call(Request("GET /api/v2/tasks/output", {"id": task}))
    if page["printed"] > MAX_LOG_BYTES:
        query = {"id": task, "attempt": page["attempt"], "offset": page["printed"] - MAX_LOG_BYTES}
        page = await session.call(Request("GET /api/v2/tasks/output", query))

    # A page ends where one of the daemon's log files does.
    text = str(page["text"])
    if page["next"] < page["printed"]:
        query = {"id": task, "attempt": page["attempt"], "offset": page["next"]}
        text += (await session.call(Request("GET /api/v2/tasks/output", query)))["text"]
    return text
