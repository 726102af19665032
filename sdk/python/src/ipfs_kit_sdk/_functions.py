"""Makes a program of a Python function."""

import os
import sys
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from . import _function_host, _job_inputs
from ._session import Session, words

Requirements = Sequence[str] | os.PathLike[str]


@dataclass
class Function:
    function: Callable[..., Any]
    setup: Callable[..., Any] | None = None
    requirements: Requirements = ()
    inputs: Sequence[str] = ()
    suffix: str = ""
    unstable: list[str] = field(default_factory=list, init=False)
    """After `pack`: why another run may get another bundle."""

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
        self.unstable = _pickling.dump(call, folder / _function_host.CALL_FILE)
