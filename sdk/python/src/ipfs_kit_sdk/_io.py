"""All that differs between the two clients.

The rest is written once, as coroutines. Over `BlockingIO` they never suspend, so `finish` runs them without an event loop.
"""

import asyncio
import os
import ssl
import threading
import time
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator
from concurrent.futures import Future
from typing import Any, cast

import httpx

from ._address import Address
from ._sockets import AsyncSocket, BlockingSocket


def finish[T](coroutine: Coroutine[Any, Any, T]) -> T:
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return cast(T, stop.value)
    raise RuntimeError("a blocking call was suspended")


def _tls(node: Address, ca_file: str | None) -> ssl.SSLContext:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if node.url.startswith("https:"):
        tls.load_default_certs()
        if ca_file:
            tls.load_verify_locations(ca_file)
    return tls


class Pools[T]:
    """Connections by node and by process: a forked child must not use its parent's."""

    def __init__(self, transport: Callable[..., T], ca_file: str | None) -> None:
        self._transport, self._ca_file = transport, ca_file
        self._pools: dict[int, dict[Address, T]] = {}

    def get(self, node: Address) -> T:
        pools = self._pools.setdefault(os.getpid(), {})
        if node not in pools:
            pools.setdefault(node, self._transport(uds=node.socket, verify=_tls(node, self._ca_file)))
        return pools[node]

    def take(self) -> list[T]:
        return list(self._pools.pop(os.getpid(), {}).values())


class BlockingIO:
    def __init__(self, ca_file: str | None) -> None:
        self.ca_file = ca_file
        self._pools = Pools(httpx.HTTPTransport, ca_file)

    async def send(self, node: Address, request: httpx.Request) -> httpx.Response:
        return self._pools.get(node).handle_request(request)

    async def open_socket(self, node: Address, path: str, headers: dict[str, str], seconds: float) -> BlockingSocket:
        return BlockingSocket(node, path, headers, _tls(node, self.ca_file), seconds)

    def upload(self, pieces: Iterator[bytes]) -> Iterator[bytes]:
        return pieces

    async def download(self, response: httpx.Response) -> AsyncGenerator[bytes]:
        try:
            for piece in response.iter_bytes():
                yield piece
        finally:
            response.close()

    async def offload[T](self, work: Callable[[], T]) -> T:
        return work()

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        threading.Thread(target=finish, args=[work], daemon=True).start()

    async def result[T](self, future: Future[T], seconds: float) -> T:
        return future.result(min(seconds, threading.TIMEOUT_MAX))

    async def close(self) -> None:
        for pool in self._pools.take():
            pool.close()


class AsyncIO:
    def __init__(self, ca_file: str | None) -> None:
        self.ca_file = ca_file
        self._pools = Pools(httpx.AsyncHTTPTransport, ca_file)
        self._spawned: set[asyncio.Task[None]] = set()

    async def send(self, node: Address, request: httpx.Request) -> httpx.Response:
        return await self._pools.get(node).handle_async_request(request)

    async def open_socket(self, node: Address, path: str, headers: dict[str, str], seconds: float) -> AsyncSocket:
        return await AsyncSocket.open(node, path, headers, _tls(node, self.ca_file), seconds)

    async def upload(self, pieces: Iterator[bytes]) -> AsyncGenerator[bytes]:
        while (piece := await self.offload(lambda: next(pieces, None))) is not None:
            yield piece

    async def download(self, response: httpx.Response) -> AsyncGenerator[bytes]:
        try:
            async for piece in response.aiter_bytes():
                yield piece
        finally:
            await response.aclose()

    async def offload[T](self, work: Callable[[], T]) -> T:
        return await asyncio.to_thread(work)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._spawned.add(task)
        task.add_done_callback(self._spawned.discard)

    async def result[T](self, future: Future[T], seconds: float) -> T:
        return await asyncio.wait_for(asyncio.wrap_future(future), seconds)

    async def close(self) -> None:
        for task in self._spawned:
            task.cancel()
        await asyncio.gather(*self._spawned, return_exceptions=True)

        for pool in self._pools.take():
            await pool.aclose()
