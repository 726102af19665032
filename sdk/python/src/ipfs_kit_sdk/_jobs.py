"""The calls about jobs."""

import math
import time
import warnings
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing
from typing import TypedDict, Unpack

from . import _records
from ._failures import job_error
from ._job_inputs import Source, send_all
from ._owner import owner_proof
from ._session import Json, Request, Session, words
from .errors import OfflineError, TimedOutError

POLL_SECONDS = 20
PROGRESS_SECONDS = 0.5


class JobOptions(TypedDict, total=False):
    """The flags of `job run`; `inputs` is `--with`, and `stages` those of a job file."""

    params: Mapping[str, object] | None
    needs: Sequence[str]
    inputs: Mapping[str, str] | Mapping[str, Source] | None
    then: Sequence[str]
    glob: Sequence[str]
    only: str
    chunk: int | None
    parallel: int | None
    name: str
    reduce: str
    reuse: bool
    refresh: bool
    push: str
    sources: Sequence[str]
    each: bool
    program: Source
    retries: int
    priority: int
    stages: Sequence[Json]


def task_params(params: Mapping[str, object] | None, needs: Sequence[str]) -> dict[str, str]:
    """`None` means that a parameter is absent, as `null` does for `task batch`."""
    given = {name: value for name, value in (params or {}).items() if value is not None}
    return _records.texts(given) | ({"ipfs-kit.needs": " ".join(words(needs))} if needs else {})


def _job(kind: str | None, over: Source | None, options: JobOptions) -> Json:
    if unknown := options.keys() - JobOptions.__optional_keys__:
        raise TypeError(f"a job has no option {min(unknown)!r}")
    job: Json = {"kind": kind, "over": over, **options}
    job["params"] = task_params(job.get("params"), job.pop("needs", ()))
    job["with"] = dict(job.pop("inputs", None) or {})
    job |= {key: words(job[key]) for key in ("then", "glob", "sources") if key in job}
    return {key: value for key, value in job.items() if value is not None}


def _warn_of_notes(job: Json) -> None:
    for note in job.get("notes", ()):
        warnings.warn(note, stacklevel=2)


class JobCalls:
    _session: Session

    async def run_job(
        self,
        kind: str | None = None,
        over: Source | None = None,
        *,
        hidden: bool = False,
        progress: Callable[[Json], object] | None = None,
        **options: Unpack[JobOptions],
    ) -> Json:
        """Runs tasks over a folder or a list; `cid` of the reply has their results. A failed task raises `TaskError`."""
        job = await send_all(self._session, _job(kind, over, options), hidden)

        async with (
            owner_proof(self._session) as owner,
            aclosing(self._session.lines(Request("POST /api/v2/jobs", {"owner": owner}, job))) as lines,
        ):
            async for line in lines:
                if done := line.get("done"):
                    _warn_of_notes(done)
                    if failed := done["failed"]:
                        summary = f"{len(failed)} of {done['tasks']} tasks failed, the first with: {failed[0]['error']}"
                        raise job_error(self._session, summary, done)
                    return dict(done)
                if progress and "progress" in line:
                    progress(line["progress"])
        raise OfflineError("the job's reply ended without a result")

    async def submit_job(
        self,
        kind: str | None = None,
        over: Source | None = None,
        *,
        key: str | None = None,
        hidden: bool = False,
        **options: Unpack[JobOptions],
    ) -> Json:
        """Hands a job to the cluster, and returns it with its `id`. The same `key` gives the same job."""
        job = await send_all(self._session, _job(kind, over, options), hidden)
        return await self._session.call(Request("POST /api/v2/jobs/submit", {"key": key}, job, unlimited=True))

    async def job_status(self, id: str) -> Json:
        """A submitted job as it is now."""
        return await self._session.call(Request("GET /api/v2/jobs/status", {"id": id}))

    async def wait_job(self, id: str, *, timeout: float = math.inf, progress: Callable[[Json], object] | None = None) -> Json:
        """The completed job, with its result as `cid`. Any other end raises `TaskError`."""
        deadline = time.monotonic() + timeout
        while True:
            wait = min(PROGRESS_SECONDS if progress else POLL_SECONDS, self._session.timeout, max(0, deadline - time.monotonic()))
            job = await self._session.call(Request("GET /api/v2/jobs/status", {"id": id, "wait_ms": round(wait * 1000)}))
            if job["state"] == "completed":
                _warn_of_notes(job)
                return job
            if job["state"] in ("failed", "cancelled"):
                raise job_error(self._session, f"job {id} did not complete: {job['error'] or job['state']}", job)
            if progress:
                progress(job)
            if time.monotonic() >= deadline:
                raise TimedOutError(f"job {id} is still {job['state']}")

    async def cancel_job(self, id: str) -> Json:
        """Ends a job and its tasks."""
        return await self._session.call(Request("POST /api/v2/jobs/cancel", {"id": id}))

    async def retry_job(self, id: str, *, from_scratch: bool = False) -> Json:
        """Continues a failed or cancelled job; `from_scratch` discards its results so far."""
        return await self._session.call(Request("POST /api/v2/jobs/retry", {"id": id, "from_scratch": from_scratch}))

    async def remove_job(self, id: str) -> None:
        """Removes an ended job, and releases its input and results."""
        await self._session.call(Request("POST /api/v2/jobs/rm", {"id": id}))

    def jobs(self, state: str | None = None, *, foreground: bool = False) -> AsyncGenerator[Json]:
        """The submitted jobs, the newest first. `foreground` adds the node's latest jobs of `run_job`, `map` and `job run`."""
        return self._session.pages(Request("GET /api/v2/jobs", {"state": state, "foreground": foreground}), "jobs")

    def job_tasks(self, id: str, state: str | None = None) -> AsyncGenerator[Json]:
        """A job's tasks, in the order of their submission."""
        return self._session.pages(Request("GET /api/v2/jobs/tasks", {"id": id, "state": state}), "tasks")

    async def job_logs(self, id: str, *, follow: bool = False) -> AsyncGenerator[Json]:
        """What a job's tasks have printed, as `text`. If some logs cannot be read, `OfflineError` follows the others."""
        request = Request("GET /api/v2/jobs/logs", {"id": id, "follow": follow}, unlimited=follow)
        unread = []
        async with aclosing(self._session.lines(request)) as lines:
            async for line in lines:
                if line.get("error"):
                    unread.append(line["error"])
                else:
                    yield line

        if unread:
            raise OfflineError(f"failed to read {len(unread)} of the logs of job {id}, the first with: {unread[0]}")
