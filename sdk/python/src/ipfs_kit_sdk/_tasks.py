"""Submits tasks and waits for them, over one WebSocket. Calls that overlap share its messages."""

import itertools
import json
import os
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress
from dataclasses import dataclass, field

from websockets import WebSocketException

from . import errors
from ._session import GRACE_SECONDS, KINDS, Json, Request, Session, decode, duration
from ._sockets import Socket

# The limit of one message.
MAX_BYTES = 192 << 10
# A connection that has had no call for so long is closed.
IDLE_SECONDS = 2


@dataclass
class Call:
    index: int
    line: bytes
    answer: Future[Json] = field(default_factory=Future)

    def settle(self, answer: Json | errors.IPFSError) -> None:
        # The caller may have given up.
        with suppress(InvalidStateError):
            if isinstance(answer, errors.IPFSError):
                self.answer.set_exception(type(answer)(*answer.args))
            else:
                self.answer.set_result(answer)


class Connection:
    """A WebSocket, and the calls that were sent over it."""

    def __init__(self, socket: Socket) -> None:
        self.socket = socket
        self.heard_at = time.monotonic()
        self._lock = threading.Lock()
        self._is_open = True
        self._calls: dict[int, Call] = {}

    def adopt(self, calls: list[Call]) -> bool:
        """Takes calls that are about to be sent, unless it has ended."""
        with self._lock:
            if self._is_open:
                self._calls.update((call.index, call) for call in calls)
            return self._is_open

    async def read(self) -> None:
        """Answers the calls until the connection ends or is idle."""
        cause = "the client was closed"
        try:
            while await self._read_message():
                pass
        except (OSError, WebSocketException) as error:
            cause = str(error)
        finally:
            await self.end(cause)

    async def end(self, cause: str) -> None:
        with self._lock:
            self._is_open = False
            calls, self._calls = self._calls, {}
        for call in calls.values():
            call.settle(errors.OfflineError(f"the connection broke off ({cause}); the task may have been accepted"))
        await self.socket.close()

    async def _read_message(self) -> bool:
        """False if the connection is idle, and so takes no further call."""
        try:
            message = await self.socket.receive(IDLE_SECONDS)
        except TimeoutError:
            with self._lock:
                self._is_open = self._is_open and bool(self._calls)
                return self._is_open

        self.heard_at = time.monotonic()
        for line in map(decode, message.splitlines()):
            if call := self.drop(line["index"]):
                call.settle(line)
        return True

    def drop(self, index: int) -> Call | None:
        with self._lock:
            return self._calls.pop(index, None)


class TaskCalls:
    """The calls of one client in one process."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._indexes = itertools.count()
        self._lock = threading.Lock()
        self._queue: list[Call] = []
        self._abandoned: list[int] = []
        self._is_sending = False
        self._connection: Connection | None = None

    @staticmethod
    def of(session: Session) -> TaskCalls:
        """A forked child has none of its parent's threads, and so needs its own."""
        calls = session.task_calls.get(os.getpid())
        return calls or session.task_calls.setdefault(os.getpid(), TaskCalls(session))

    async def submit(self, task: Json, direct: bool) -> Json:
        """The task, once a master has accepted it."""
        timeout = self._session.timeout
        try:
            line = await self._call({"submit": task, "direct": direct, "timeout_ms": round(timeout * 1000)}, timeout + GRACE_SECONDS)
        except TimeoutError:
            raise errors.TimedOutError(f"the node was silent for over {timeout} s; it may have accepted the task") from None

        if error := line.get("error"):
            raise KINDS.get(error["kind"], errors.IPFSError)(error["message"])
        return dict(line["accepted"])

    async def wait(self, id: str, timeout: float) -> Json:
        """The task, once it has ended."""
        deadline = time.monotonic() + timeout
        with suppress(TimeoutError, errors.OfflineError, errors.BusyError):
            if ended := (await self._call({"follow": id}, timeout)).get("ended"):
                return dict(ended)

        # A request of its own repeats the wait, also at another node. Its error says why the task is waiting.
        query = {"id": id, "timeout": duration(deadline - time.monotonic())}
        await self._session.call(Request("GET /api/v2/tasks/wait", query, unlimited=True))
        return await self._session.call(Request("GET /api/v2/tasks/status", {"id": id}))

    async def close(self) -> None:
        if self._connection:
            await self._connection.end("the client was closed")

    async def _call(self, keys: Json, seconds: float) -> Json:
        index = next(self._indexes)
        call = Call(index, _line(index, keys))
        if len(call.line) > MAX_BYTES:
            raise errors.InvalidError("the task is too large; pass its data as content")

        with self._lock:
            self._queue.append(call)
            self._start_sending()
        try:
            return await self._session.io.result(call.answer, seconds)
        finally:
            if call.answer.cancel():
                with self._lock:
                    self._abandoned.append(index)
                    self._start_sending()

    def _start_sending(self) -> None:
        """Needs the lock. The sender runs apart from the callers, since any of them may be interrupted."""
        if not self._is_sending:
            self._is_sending = True
            self._session.io.spawn(self._send_queued())

    async def _send_queued(self) -> None:
        try:
            while True:
                with self._lock:
                    calls, self._queue = self._queue, []
                    abandoned, self._abandoned = self._abandoned, []
                    if not calls and not abandoned:
                        self._is_sending = False
                        return
                await self._forget(abandoned)
                await self._submit([call for call in calls if not call.answer.done()])
        except BaseException:
            self._is_sending = False
            raise

    async def _forget(self, indexes: list[int]) -> None:
        if connection := self._connection:
            await _send(connection, [_line(index, {"forget": True}) for index in indexes if connection.drop(index)])

    async def _submit(self, calls: list[Call]) -> None:
        if not calls:
            return
        try:
            await _send(await self._connection_for(calls), [call.line for call in calls])
        except errors.IPFSError as error:
            for call in calls:
                call.settle(error)

    async def _connection_for(self, calls: list[Call]) -> Connection:
        """An open connection that has adopted the calls."""
        if connection := self._connection:
            with suppress(OSError, WebSocketException):
                if await self._session.seems_frozen(connection.socket, time.monotonic() - connection.heard_at):
                    self._session.io.spawn(connection.end("the node does not answer"))
                elif connection.adopt(calls):
                    return connection

        self._connection = connection = Connection(await self._session.open_socket("/api/v2/tasks/connection"))
        connection.adopt(calls)
        self._session.io.spawn(connection.read())
        return connection


def _line(index: int, keys: Json) -> bytes:
    """As short as JSON can be, since the limit of arguments is for their text."""
    return json.dumps({"index": index} | keys, allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode()


async def _send(connection: Connection, lines: list[bytes]) -> None:
    try:
        for message in _messages(lines):
            await connection.socket.send(message)
    except (OSError, WebSocketException) as error:
        await connection.end(str(error))


def _messages(lines: list[bytes]) -> Iterator[bytes]:
    first, size = 0, 0
    for number, line in enumerate(lines):
        if size and size + len(line) > MAX_BYTES:
            yield b"\n".join(lines[first:number])
            first, size = number, 0
        size += len(line) + 1
    if lines:
        yield b"\n".join(lines[first:])
