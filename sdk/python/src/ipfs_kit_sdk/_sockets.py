"""The WebSockets of the two clients, behind one interface. They raise `OSError` or a `WebSocketException`."""

import asyncio
import ssl
from typing import Any

from websockets.asyncio import client as async_client
from websockets.sync import client as blocking_client

from ._address import Address

# The time limit for a node's answer to the frame that closes a WebSocket.
CLOSE_SECONDS = 1


def _options(node: Address, path: str, headers: dict[str, str], tls: ssl.SSLContext, seconds: float) -> dict[str, Any]:
    return {
        "uri": node.url.replace("http", "ws", 1) + path,
        "additional_headers": headers,
        "ssl": tls if node.url.startswith("https:") else None,
        "proxy": None,
        "compression": None,
        "max_size": None,
        "open_timeout": seconds,
        "close_timeout": CLOSE_SECONDS,
        # A node reads nothing, not even pings, while thousands of tasks wait for a leader.
        "ping_interval": None,
    }


class BlockingSocket:
    def __init__(self, node: Address, path: str, headers: dict[str, str], tls: ssl.SSLContext, seconds: float) -> None:
        options = _options(node, path, headers, tls, seconds)
        options["legacy"] = False
        opening = blocking_client.unix_connect(node.socket, **options) if node.socket else blocking_client.connect(**options)
        self._socket: blocking_client.ClientConnection = opening.__enter__()

    async def send(self, message: bytes) -> None:
        self._socket.send(message, text=True)

    async def receive(self, seconds: float) -> bytes:
        return self._socket.recv(seconds, decode=False)

    async def answers_within(self, seconds: float) -> bool:
        return self._socket.ping().wait(seconds)

    async def close(self) -> None:
        self._socket.close()


class AsyncSocket:
    def __init__(self, socket: async_client.ClientConnection) -> None:
        self._socket = socket

    @staticmethod
    async def open(node: Address, path: str, headers: dict[str, str], tls: ssl.SSLContext, seconds: float) -> AsyncSocket:
        options = _options(node, path, headers, tls, seconds)
        return AsyncSocket(await (async_client.unix_connect(node.socket, **options) if node.socket else async_client.connect(**options)))

    async def send(self, message: bytes) -> None:
        await self._socket.send(message, text=True)

    async def receive(self, seconds: float) -> bytes:
        async with asyncio.timeout(seconds):
            return await self._socket.recv(decode=False)

    async def answers_within(self, seconds: float) -> bool:
        try:
            async with asyncio.timeout(seconds):
                await (await self._socket.ping())
        except TimeoutError:
            return False
        return True

    async def close(self) -> None:
        await self._socket.close()


Socket = BlockingSocket | AsyncSocket
