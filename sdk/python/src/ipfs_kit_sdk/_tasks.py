"""Submits tasks and waits for them. Calls that overlap share one request, whose reply has a line for each."""

import json
import os
import threading
from collections.abc import Iterator
from concurrent.futures import Future, InvalidStateError
from contextlib import aclosing, contextmanager, suppress
from dataclasses import dataclass, field

from . import errors
from ._session import GRACE_SECONDS, KINDS, Json, Request, Session, decode, duration

# The limits of one request.
MAX_CALLS = 1_000
MAX_BYTES = 192 << 10


@dataclass
class Call:
    """A task to submit, or the ID of one to wait for. The answer `None` tells the caller to send a request of its own."""

    task: Json | str
    size: int
    answer: Future[Json | None] = field(default_factory=Future)

    def settle(self, answer: Json | errors.IPFSError | None) -> None:
        # The caller may have given up.
        with suppress(InvalidStateError):
            if isinstance(answer, errors.IPFSError):
                self.answer.set_exception(answer)
            else:
                self.answer.set_result(answer)


class TaskCalls:
    """The calls of one client in one process."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._lock = threading.Lock()
        self._running = 0
        self._queue: list[Call] = []

    @staticmethod
    def of(session: Session) -> TaskCalls:
        """A forked child has none of its parent's threads, and so needs its own."""
        calls = session.task_calls.get(os.getpid())
        return calls or session.task_calls.setdefault(os.getpid(), TaskCalls(session))

    async def submit(self, task: Json) -> Json:
        """The task, once a master has accepted it."""
        session = self._session
        with self._counted() as overlaps:
            try:
                if overlaps and (accepted := await self._share(task, session.timeout + GRACE_SECONDS)):
                    return accepted
            except TimeoutError:
                raise errors.TimedOutError(f"the node was silent for over {session.timeout} s; it may have accepted the task") from None

            return await session.call(Request("POST /api/v2/tasks", body=task | self._options()))

    async def wait(self, id: str, timeout: float) -> Json:
        """The task, once it has ended."""
        with self._counted() as overlaps:
            try:
                if overlaps and (ended := await self._share(id, timeout)):
                    return ended
            except TimeoutError:
                # The node's error says why the task is waiting.
                timeout = 0

            await self._session.call(Request("GET /api/v2/tasks/wait", {"id": id, "timeout": duration(timeout)}, unlimited=True))
            return await self._session.call(Request("GET /api/v2/tasks/status", {"id": id}))

    def _options(self) -> Json:
        return {"direct": True, "timeout_ms": round(self._session.timeout * 1000)}

    @contextmanager
    def _counted(self) -> Iterator[bool]:
        """Counts a call while it runs, and tells it whether others do."""
        with self._lock:
            self._running += 1
            overlaps = self._running > 1
        try:
            yield overlaps
        finally:
            with self._lock:
                self._running -= 1

    async def _share(self, task: Json | str, seconds: float) -> Json | None:
        """Sends a call with the others that are made before its request begins."""
        call = Call(task, len(json.dumps(task)))
        with self._lock:
            self._queue.append(call)
            is_first = len(self._queue) == 1
        if is_first:
            self._session.io.spawn(self._flush())

        try:
            return await self._session.io.result(call.answer, seconds)
        finally:
            call.answer.cancel()

    async def _flush(self) -> None:
        await self._session.io.sleep(0)
        with self._lock:
            calls, self._queue = self._queue, []

        *others, last = _divide([call for call in calls if not call.answer.done()])
        for group in others:
            self._session.io.spawn(self._send(group))
        await self._send(last)

    async def _send(self, calls: list[Call]) -> None:
        submissions = [call for call in calls if isinstance(call.task, dict)]
        waits = [call for call in calls if isinstance(call.task, str)]

        # Unless the node has refused the request, it may have accepted the tasks.
        failure: errors.IPFSError | None = errors.OfflineError("the reply broke off; the task may have been accepted")
        try:
            if calls:
                await self._exchange(submissions, waits)
        except errors.InvalidError, errors.DeniedError:
            # One wrong call must not fail the others, so each sends a request of its own.
            failure = None
        except errors.IPFSError as error:
            failure = error
        finally:
            for call in submissions:
                call.settle(failure and type(failure)(*failure.args))
            for call in waits:
                call.settle(None)

    async def _exchange(self, submissions: list[Call], waits: list[Call]) -> None:
        """Sends one request, and settles the calls as their lines arrive."""
        calls = submissions + waits
        body = {"tasks": [call.task for call in submissions], "follow": [call.task for call in waits]}
        request = Request("POST /api/v2/tasks/stream", body=body | self._options(), repeatable=not submissions, unlimited=bool(waits))

        rest = b""
        async with aclosing(self._session.stream(request)) as pieces:
            async for piece in pieces:
                *lines, rest = (rest + piece).split(b"\n")
                for line in map(decode, filter(None, lines)):
                    call = calls[line["index"]]
                    call.settle(_answer(call, line))

                # A silent reply has empty lines, so this notices when the last caller has given up.
                is_answered = all(call.answer.done() for call in calls)
                if is_answered and any(call.answer.cancelled() for call in calls):
                    return


def _answer(call: Call, line: Json) -> Json | errors.IPFSError | None:
    if task := line.get("accepted") or line.get("ended"):
        return dict(task)

    # A request of its own repeats a wait, also at another node.
    if isinstance(call.task, str):
        return None
    return KINDS.get(line["error"]["kind"], errors.IPFSError)(line["error"]["message"])


def _divide(calls: list[Call]) -> list[list[Call]]:
    groups: list[list[Call]] = [[]]
    size = 0
    for call in calls:
        size += call.size
        if groups[-1] and (len(groups[-1]) == MAX_CALLS or size > MAX_BYTES):
            groups.append([])
            size = call.size
        groups[-1].append(call)
    return groups
