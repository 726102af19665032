"""Wheels that are made on the spot, and package indexes (PEP 691) that serve them on loopback."""

import base64
import hashlib
import io
import json
import threading
import zipfile
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


def build_wheel(name: str, version: int, word: str, tag: str) -> bytes:
    """A package whose function `main`, and command `greet`, print `word` and its version."""
    info = f"{name}-{version}.dist-info"
    files = {
        f"{name}.py": f"from importlib.metadata import version\ndef main(): print('{word}', version('{name}'))\n",
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n",
        f"{info}/WHEEL": f"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: {tag}\n",
        f"{info}/entry_points.txt": f"[console_scripts]\ngreet = {name}:main\n",
    }
    files[f"{info}/RECORD"] = "".join(f"{path},,\n" for path in [*files, f"{info}/RECORD"])

    wheel = io.BytesIO()
    with zipfile.ZipFile(wheel, "w") as archive:
        for path, text in files.items():
            archive.writestr(path, text)
    return wheel.getvalue()


class Index(ThreadingHTTPServer):
    """An index whose packages print `word`. Version N was uploaded in the year 2000 + N."""

    def __init__(self, word: str, login: str = "") -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.word = word
        self.authorization = f"Basic {base64.b64encode(login.encode()).decode()}" if login else None
        self.url = f"http://127.0.0.1:{self.server_port}/simple"
        self.wheels: dict[str, bytes] = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def publish(self, *versions: int, name: str = "greeting", tag: str = "py3-none-any") -> None:
        for version in versions:
            self.wheels[f"{name}-{version}-{tag}.whl"] = build_wheel(name, version, self.word, tag)

    def page(self, name: str) -> bytes | None:
        files = [
            {
                "filename": file,
                "url": f"/files/{file}",
                "hashes": {"sha256": hashlib.sha256(wheel).hexdigest()},
                "upload-time": f"{2000 + int(file.split('-')[1])}-01-01T00:00:00Z",
            }
            for file, wheel in self.wheels.items()
            if file.startswith(f"{name}-")
        ]
        return json.dumps({"meta": {"api-version": "1.0"}, "name": name, "files": files}).encode() if files else None


class Handler(BaseHTTPRequestHandler):
    server: Index

    def do_GET(self) -> None:
        if self.headers["Authorization"] != self.server.authorization:
            return self.send_error(401)

        name = self.path.rstrip("/").rpartition("/")[2]
        if not (body := self.server.wheels.get(name) or self.server.page(name)):
            return self.send_error(404)

        self.send_response(200)
        self.send_header("Content-Type", "application/vnd.pypi.simple.v1+json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)

    do_HEAD = do_GET

    def log_message(self, format: str, *args: object) -> None:
        pass
