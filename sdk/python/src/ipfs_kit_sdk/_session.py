"""Sends requests: chooses the node, repeats what is safe to repeat, and turns failures into errors."""

import json
import os
import time
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

import httpx
from websockets import InvalidStatus, WebSocketException

from . import _trailers, errors
from ._address import Address
from ._form import Form
from ._io import AsyncIO, BlockingIO
from ._metrics import Metrics
from ._sockets import Socket

if TYPE_CHECKING:
    from ._tasks import TaskCalls

Json = dict[str, Any]

DEFAULT_REPO = "~/.ipfs_kit"

# Seconds before each round over the nodes.
PAUSES = (0, 0.2, 1)
CONNECT_SECONDS = 10
# In the first round, if there are other nodes to try.
QUICK_CONNECT_SECONDS = 0.75
# The silence after which such a node is asked whether it is alive, and its time for the answer.
SUSPECT_SECONDS = 0.4
# Lets the node's time limit pass first, because its error names the cause.
GRACE_SECONDS = 5

KINDS = {
    "invalid": errors.InvalidError,
    "denied": errors.DeniedError,
    "not_found": errors.NotFoundError,
    "conflict": errors.ConflictError,
    "busy": errors.BusyError,
    "offline": errors.OfflineError,
    "timeout": errors.TimedOutError,
}
# For the replies of proxies, which have no kind.
STATUSES = {401: "denied", 403: "denied", 413: "invalid", 429: "busy", 502: "offline", 503: "offline", 504: "timeout"}
# The revision of the API that this client is written for.
API_REVISION = 1
# The statuses for a route, a method or a key that a daemon does not know.
_UNKNOWN_STATUSES = (400, 404, 405)


@dataclass
class Request:
    route: str
    query: Json = field(default_factory=dict)
    body: Json | None = None
    form: Form | None = None
    repeatable: bool = False
    """Whether a POST may be sent again after a node has received it. A GET always may."""
    first_node: bool = False
    """Whether it concerns state that other nodes do not share."""
    unlimited: bool = False
    """Whether the node may be silent for any time."""


def duration(seconds: float) -> str:
    return f"{max(1, round(seconds * 1000))}ms"


def words(given: Sequence[str]) -> list[str]:
    return [given] if isinstance(given, str) else list(given)


class Session:
    def __init__(
        self,
        io: AsyncIO | BlockingIO,
        nodes: list[Address] | Callable[[], Address],
        tokens: str | dict[Address, str],
        timeout: float,
        repo: Path | None,
    ) -> None:
        """`repo` is that of a client without an address."""
        self._repo = repo
        self.own_repo = None if tokens else repo
        """The repo of a client that has neither an address nor a token."""
        self.io, self.timeout = io, timeout
        self._nodes = nodes
        self._current: Address | None = None
        self._tokens = tokens
        self.has_token = bool(tokens)
        self.metrics = Metrics()
        self.task_calls: dict[int, TaskCalls] = {}
        """By process ID."""

    async def call(self, request: Request) -> Json:
        """The reply's object; `{"items": …}` for a list."""
        body = b"".join([piece async for piece in self.stream(request, whole=True)])
        reply = decode(body or b"{}")
        return reply if isinstance(reply, dict) else {"items": reply}

    async def open_socket(self, path: str) -> Socket:
        """A WebSocket to a node that answers."""
        node = await self._live_node()
        # That request may have used up the token's rate.
        for pause in PAUSES[1:]:
            with suppress(errors.BusyError):
                return await self._open_socket_at(node, path)
            await self.io.sleep(pause)
        return await self._open_socket_at(node, path)

    async def _open_socket_at(self, node: Address, path: str) -> Socket:
        try:
            return await self.io.open_socket(node, path, self._authorization(node), CONNECT_SECONDS)
        except InvalidStatus as refused:
            raise _refusal(refused.response.status_code, refused.response.headers, bytes(refused.response.body)) from None
        except (OSError, WebSocketException) as error:
            raise errors.OfflineError(f"cannot connect to {node}: {error}") from None

    async def seems_frozen(self, socket: Socket, silent_seconds: float) -> bool:
        """Whether another node should take over from that of a WebSocket."""
        has_others = isinstance(self._nodes, list) and len(self._nodes) > 1
        return has_others and silent_seconds > SUSPECT_SECONDS and not await socket.answers_within(QUICK_CONNECT_SECONDS)

    async def _live_node(self) -> Address:
        await self.call(Request("GET /health"))
        node, *_ = await self._candidates(Request("GET /health"), again=False)
        return node

    async def command_variables(self) -> dict[str, str]:
        """The environment with which the command line reaches a node of this session that answers."""
        node = await self._live_node()
        return {
            "IPFS_KIT_API_URL": _api_url(node),
            "IPFS_KIT_API_TOKEN": self._token(node),
            "IPFS_KIT_API_TOKEN_FILE": "",
            "IPFS_KIT_API_CA_FILE": self.io.ca_file or "",
        }

    def command_flags(self) -> list[str]:
        """The flags with which a pasted command reaches the node that answered last. They have no token."""
        if self._repo:
            is_redirected = os.environ.get("IPFS_KIT_API_URL") or os.environ.get("IPFS_KIT_PATH")
            return [] if self._repo == Path(DEFAULT_REPO).expanduser() and not is_redirected else ["--repo", str(self._repo)]
        return ["--api-url", _api_url(self._current)] if self._current else []

    async def pages(self, request: Request, key: str) -> AsyncGenerator[Json]:
        while True:
            page = await self.call(request)
            for item in page[key]:
                yield item
            if not page.get("next"):
                return
            request.query["after"] = page["next"]

    async def lines(self, request: Request) -> AsyncGenerator[Json]:
        rest = b""
        async with aclosing(self.stream(request)) as pieces:
            async for piece in pieces:
                *lines, rest = (rest + piece).split(b"\n")
                for line in filter(None, lines):
                    yield decode(line)

    async def stream(self, request: Request, whole: bool = False) -> AsyncGenerator[bytes]:
        """The reply's body. Nothing is repeated after the first piece, which with `whole` is the only one."""
        repeatable = request.repeatable or request.route.startswith("GET ")
        failures: dict[Address, errors.IPFSError] = {}
        for pause in PAUSES:
            if pause:
                await self.io.sleep(pause)
            nodes = await self._candidates(request, again=bool(pause))
            for node in nodes:
                if isinstance(failures.get(node), errors.TimedOutError):
                    continue
                counts, began = self.metrics.of(node), time.monotonic()
                counts.requests += 1
                try:
                    if len(nodes) > 1 and not pause:
                        response = await self._send_if_alive(node, request)
                    else:
                        response = await self.io.send(node, self._build(node, request, CONNECT_SECONDS))
                    counts.replies += 1
                    counts.waited_seconds += time.monotonic() - began
                    async with aclosing(self._body(response)) as pieces:
                        if not response.is_success:
                            raise _refusal(response.status_code, response.headers, b"".join([piece async for piece in pieces]))
                        if not request.first_node:
                            self._current = node
                        if whole:
                            body = b"".join([piece async for piece in pieces])
                            counts.received_bytes += len(body)
                            yield body
                        else:
                            async for piece in pieces:
                                repeatable = False
                                counts.received_bytes += len(piece)
                                yield piece
                    return
                except (httpx.ConnectError, httpx.ConnectTimeout) as error:
                    failures[node] = errors.OfflineError(f"cannot connect to {node}: {error}")
                    continue
                except httpx.TimeoutException:
                    failures[node] = errors.TimedOutError(f"{node} was silent for over {self.timeout} s")
                except httpx.TransportError as error:
                    failures[node] = errors.OfflineError(f"the reply of {node} broke off; the request may have taken effect: {error}")
                except (errors.BusyError, errors.OfflineError) as error:
                    failures[node] = error
                if not repeatable:
                    raise failures[node]
        kinds = {type(failure) for failure in failures.values()}
        raise (kinds.pop() if len(kinds) == 1 else errors.OfflineError)("; ".join(map(str, failures.values())))

    async def _body(self, response: httpx.Response) -> AsyncGenerator[bytes]:
        """The pieces of a reply, and then the error that has ended it, if any."""
        trailers = _trailers.watch(response)
        async with aclosing(self.io.download(response)) as pieces:
            async for piece in pieces:
                yield piece

        if "x-stream-error" in trailers:
            kind = trailers.get("x-stream-error-kind", "").strip('"')
            raise KINDS.get(kind, errors.IPFSError)(trailers["x-stream-error"])

    async def _send_if_alive(self, node: Address, request: Request) -> httpx.Response:
        """A frozen or unplugged node closes no connection, and only a second request tells it from one that is working."""
        probe_seconds = QUICK_CONNECT_SECONDS
        if request.route.startswith("GET "):
            with suppress(httpx.ReadTimeout):
                return await self._send_within(node, request, SUSPECT_SECONDS)
            probe_seconds = SUSPECT_SECONDS
        try:
            async for _ in self.io.download(await self._send_within(node, Request("GET /ready"), probe_seconds)):
                pass
        except httpx.TimeoutException:
            raise httpx.ConnectTimeout("it does not answer") from None
        except httpx.TransportError:
            # The request itself will report it.
            pass
        return await self.io.send(node, self._build(node, request, QUICK_CONNECT_SECONDS))

    async def _send_within(self, node: Address, request: Request, seconds: float) -> httpx.Response:
        """The limit is for the start of the reply; its body has the usual one.

        httpx has one limit for both. httpcore 1, which pyproject.toml requires for this reason, reads it again for the body.
        """
        built = self._build(node, request, seconds)
        limits = built.extensions["timeout"]
        usual, limits["read"] = limits["read"], seconds
        response = await self.io.send(node, built)
        limits["read"] = usual
        return response

    async def _candidates(self, request: Request, again: bool) -> list[Address]:
        if isinstance(self._nodes, list):
            return self._nodes[:1] if request.first_node else sorted(self._nodes, key=lambda node: node != self._current)
        # A local daemon may have restarted on another port.
        if again or self._current is None:
            self._current = await self.io.offload(self._nodes)
        return [self._current]

    def _token(self, node: Address) -> str:
        return self._tokens if isinstance(self._tokens, str) else self._tokens[node]

    def _authorization(self, node: Address) -> dict[str, str]:
        token = self._token(node)
        return {"Authorization": f"Bearer {token}"} if token else {}

    def _build(self, node: Address, request: Request, connect_seconds: float) -> httpx.Request:
        method, path = request.route.split()
        query = {name: value for name, value in request.query.items() if value is not None}
        if path.startswith("/api/v0/"):
            query["block-timeout"] = duration(self.timeout)
        headers = _trailers.REQUEST_HEADERS | self._authorization(node)
        silence = None if request.unlimited else self.timeout + GRACE_SECONDS
        return httpx.Request(
            method,
            node.url + path,
            params=query,
            headers=headers | ({"Content-Type": request.form.media_type} if request.form else {}),
            content=self.io.upload(iter(request.form)) if request.form else None,
            json=request.body,
            extensions={"timeout": httpx.Timeout(silence, connect=connect_seconds, pool=None).as_dict()},
        )


def _api_url(node: Address) -> str:
    return f"unix:{node.socket}" if node.socket else node.url


def decode(body: bytes) -> Any:
    try:
        return json.loads(body)
    except ValueError:
        raise errors.IPFSError(f"the reply is not that of an ipfs-kit API: {body[:200]!r}") from None


def _refusal(status: int, headers: Mapping[str, str], body: bytes) -> errors.IPFSError:
    try:
        reply = json.loads(body)
        kind, message = reply["Kind"], reply["Message"]
    except ValueError, KeyError, TypeError:
        kind, message = STATUSES.get(status), f"status {status}: {body[:200].decode(errors='replace')}"
    else:
        if status in _UNKNOWN_STATUSES and int(headers.get("x-api-revision", 0)) < API_REVISION:
            message += "; the daemon is of an earlier release than this client: upgrade it"
    return KINDS.get(kind, errors.IPFSError)(message)
