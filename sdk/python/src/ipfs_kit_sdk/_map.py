"""`map`: a job that calls a Python function for each file."""

import math
import os
import warnings
from collections.abc import Callable, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from typing import Any, Unpack

from . import _content, _job_inputs, _job_names
from ._functions import Function, Requirements
from ._job_inputs import Source
from ._jobs import JobCalls, JobOptions
from ._session import Json, Request, Session, duration, words
from .errors import InvalidError, IPFSError

Progress = Callable[[Json], object]

# Each task repeats the set-up, so they are few; a second round lets fast workers take more.
TASKS_PER_CORE = 2
MAX_TASK_FILES = 1024
MAX_TASK_BYTES = 256 << 20
_OPTIONS = JobOptions.__optional_keys__ - {"program", "each", "stages"}


class MapCalls(JobCalls):
    async def map(
        self,
        function: Callable[..., Any],
        over: Source,
        *,
        setup: Callable[..., Any] | None = None,
        requirements: Requirements = (),
        suffix: str = "",
        hidden: bool = False,
        progress: bool | Progress = True,
        **options: Unpack[JobOptions],
    ) -> Json:
        """Calls `function(path, **inputs)` on the workers for each file below `over`, and returns the job as `run_job` does.

        With `setup`, each task calls `state = setup(**inputs)` once, and then `function(path, state)`.
        A result is stored under its file's path and `suffix`: bytes and text as they are, `None` not at all, others as JSON.
        """
        if unknown := options.keys() - _OPTIONS:
            raise TypeError(f"map has no option {min(unknown)!r}")

        session = self._session
        program = Function(function, setup, requirements, list(options.get("inputs") or {}), suffix)
        options["program"] = await program.pack(session, options.get("parallel"))
        options["glob"] = options.get("glob") or ["**"]
        options["name"] = options.get("name") or _job_names.of_function(function)

        if options.get("reuse") or options.get("refresh") or options.get("push"):
            for reason in program.unstable:
                warnings.warn(f"results may not be reused, and each run may push a version: {reason}", stacklevel=2)

        stored = await _job_inputs.send(session, over, hidden)
        folder = await _content.stat(session, stored)
        if folder["type"] != "directory":
            raise InvalidError(f"map runs over the files of a folder, and {over} is a {folder['type']}")
        if setup and options.get("chunk") is None:
            options["chunk"] = await _files_per_task(session, folder["cid"], words(options["glob"]))

        if progress is True:
            return await self._run_with_bar(stored, hidden, options)
        return await self.run_job(over=stored, hidden=hidden, progress=progress or None, **options)

    async def _run_with_bar(self, over: str, hidden: bool, options: JobOptions) -> Json:
        from tqdm import tqdm

        def draw(stage: Json) -> None:
            bar.total = stage["tasks"]
            bar.n = stage["ended"]
            bar.set_postfix_str(stage.get("waiting") or "")

        with tqdm(desc=options["name"], unit="task") as bar:
            done = await self.run_job(over=over, hidden=hidden, progress=draw, **options)
            draw({"tasks": done["tasks"], "ended": done["tasks"]})
        return done


async def _files_per_task(session: Session, root: str, patterns: Sequence[str]) -> int:
    """An estimate: the daemon's patterns differ in details."""
    loose = [pattern.replace("**/", "*") for pattern in patterns]
    count = 0
    total_bytes = 0
    async for page in session.lines(Request("GET /api/v2/samples", {"arg": root, "timeout": duration(session.timeout)})):
        for path, size in zip(page["paths"], page["sizes"], strict=True):
            if any("{" in pattern or fnmatchcase(path, f"*{pattern}") for pattern in loose):
                count += 1
                total_bytes += size

    tasks = max(TASKS_PER_CORE * await _cores(session), count / MAX_TASK_FILES, total_bytes / MAX_TASK_BYTES)
    return max(1, math.ceil(count / tasks))


async def _cores(session: Session) -> int:
    members = []
    # The node may be in no cluster.
    with suppress(IPFSError):
        members = (await session.call(Request("GET /api/v2/cluster/resources")))["members"]
    return sum(member["cores"] for member in members) or os.cpu_count() or 1
