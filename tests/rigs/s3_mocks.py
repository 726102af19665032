"""Mocks on loopback for tier_providers.py: a server whose answers a check writes, and a proxy."""

import select
import socket
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from garage import MIB, SCOPES, Bucket, request


class Exchange(BaseHTTPRequestHandler):
    """One request, and the ways to answer it."""

    server: Mock

    def serve(self) -> None:
        self.unread = int(self.headers.get("content-length", 0))
        self.server.seen.append(self)
        self.server.answer(self)

    do_GET = do_PUT = do_HEAD = do_DELETE = do_POST = do_CONNECT = serve

    def read(self, pause_per_mib: float = 0) -> bytes:
        pieces = []
        while piece := self.rfile.read(min(self.unread, MIB)):
            pieces.append(piece)
            self.unread -= len(piece)
            time.sleep(pause_per_mib)
        return b"".join(pieces)

    def reply(self, status: int, body: bytes, headers: dict[str, str] | None = None) -> None:
        self.read()
        self.send_response_only(status)
        for header in ({"content-length": str(len(body))} | (headers or {})).items():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(body)

    def refuse(self, status: int, code: str, message: str = "", headers: dict[str, str] | None = None) -> None:
        self.reply(status, f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode(), headers)

    def forward(self, share: float = 1) -> None:
        """Passes on the real server's answer, with this share of its body."""
        response = request(self.server.behind.address, self.command, self.path, self.read(), dict(self.headers))
        headers = {name.lower(): value for name, value in response.getheaders() if name.lower() != "transfer-encoding"}
        body = response.read()
        self.reply(response.status, body[: int(len(body) * share)], {"content-length": str(len(body))} | headers)

    def stall(self) -> None:
        """Stays silent until the client closes the connection."""
        self.rfile.read()

    def stall_in_body(self) -> None:
        self.forward(0.5)
        self.stall()

    def fail_late(self) -> None:
        time.sleep(16)
        self.refuse(500, "InternalError")

    def time_out_slowly(self) -> None:
        self.read(pause_per_mib=0.4)
        self.refuse(400, "RequestTimeout")

    def tunnel(self) -> None:
        """Connects to the real server, whatever host the client names."""
        host, port = self.server.behind.address.split(":")
        with socket.create_connection((host, int(port))) as behind:
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            other = {behind: self.connection, self.connection: behind}
            while True:
                for source in select.select(list(other), [], [])[0]:
                    if not (data := source.recv(MIB)):
                        return
                    other[source].sendall(data)


Answer = Callable[[Exchange], None]
Filter = Callable[[Exchange], bool]


class Mock(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, behind: Bucket, answer: Answer = Exchange.forward) -> None:
        super().__init__(("127.0.0.1", 0), Exchange)
        self.behind = behind
        self.answer = answer
        self.address = f"127.0.0.1:{self.server_port}"
        self.endpoint = f"http://{self.address}"
        self.seen: list[Exchange] = []
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()
        SCOPES[-1].callback(self.shutdown)

    def intercept(self, matches: Filter, fault: Answer, once: bool = False) -> list[Exchange]:
        """Answers matching requests with the fault, and forwards the others. The list gets those that match."""
        matched: list[Exchange] = []

        def answer(exchange: Exchange) -> None:
            if matches(exchange):
                matched.append(exchange)
                if not once or matched[0] is exchange:
                    return fault(exchange)
            return exchange.forward()

        self.answer = answer
        return matched

    def handle_error(self, *_: object) -> None:
        """Clients that give up break their connections."""
