"""S3 servers on loopback beside plain Garage: MinIO, both with TLS, and a front that counts and refuses requests."""

import os
import shutil
import ssl
import subprocess
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from garage import KEY_ID, SCOPES, SECRET, Bucket, Garage, eventually, free_ports, installed, request, spawn
from garage import VERSION as GARAGE_VERSION

MINIO_VERSION = "2025.01.20"
Answer = tuple[int, dict[str, str], bytes] | None


def new_authority() -> Path:
    """Returns its certificate. Beside it are `public.crt` and `private.key` for 127.0.0.1, as MinIO names them."""
    folder = Path("certs").absolute()
    folder.mkdir()
    new_certificate = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
    for options in [
        "-subj /CN=authority -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign",
        "-subj /CN=server -keyout private.key -out public.crt -CA ca.crt -CAkey ca.key"
        " -addext subjectAltName=IP:127.0.0.1,DNS:bucket.localhost -addext basicConstraints=CA:FALSE",
    ]:
        subprocess.run(f"{new_certificate} {options}".split(), cwd=folder, check=True, capture_output=True)
    return folder / "ca.crt"


def status(server: Bucket, path: str) -> int | None:
    try:
        return request(server.address, "GET", path, ca_file=server.ca_file).status
    except ConnectionError:
        return None


class Minio(Bucket):
    def __init__(self, has_tls: bool = False, host: str = "127.0.0.1", **more_settings: str) -> None:
        program = installed("minio", "minio-server", MINIO_VERSION)
        self.ca_file = new_authority() if has_tls else None
        self.address = f"{host}:{free_ports(1)[0]}"
        settings = {
            "HOME": os.getcwd(),
            "MINIO_ROOT_USER": KEY_ID,
            "MINIO_ROOT_PASSWORD": SECRET,
            "MINIO_SITE_REGION": "garage",
            "MINIO_UPDATE": "off",
            "MINIO_BROWSER": "off",
        }
        spawn([program, "server", "--quiet", "--address", self.address, "--certs-dir", "certs", "minio"], env=settings | more_settings)

        eventually("MinIO starts", lambda: status(self, "/minio/health/cluster") == 200)
        self.call("PUT", "")


class GarageWithTls(Bucket):
    """Garage has no TLS of its own; its manual puts nginx before it."""

    def __init__(self) -> None:
        garage = Garage()
        self.ca_file = new_authority()
        self.address = f"127.0.0.1:{free_ports(1)[0]}"
        temporary = " ".join(f"{kind}_temp_path nginx-{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        Path("nginx.conf").write_text(f"""
            daemon off;
            master_process off;
            pid nginx.pid;
            events {{}}
            http {{
                access_log off;
                client_max_body_size 0;
                {temporary}
                server {{
                    listen {self.address} ssl;
                    ssl_certificate certs/public.crt;
                    ssl_certificate_key certs/private.key;
                    location / {{
                        proxy_pass {garage.endpoint};
                        proxy_http_version 1.1;
                        proxy_set_header Host $http_host;
                    }}
                }}
            }}
        """)
        spawn([shutil.which("nginx") or "/usr/sbin/nginx", "-p", os.getcwd(), "-c", "nginx.conf", "-e", "stderr"])
        eventually("nginx starts", lambda: status(self, "/"))


class Handler(BaseHTTPRequestHandler):
    server: "Front"

    def serve(self) -> None:
        front = self.server
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        front.requests.append(f"{self.command} {self.path}")

        def forward() -> Answer:
            if code := front.refusal(self.command, self.path):
                error = f"<Error><Code>{code}</Code></Error>".encode()
                return 403, {"content-length": str(len(error))}, error

            response = request(front.behind.address, self.command, self.path, body, dict(self.headers), front.behind.ca_file)
            headers = {name.lower(): value for name, value in response.getheaders() if name.lower() != "transfer-encoding"}
            data = response.read()
            if self.command == "GET" and self.path.endswith(".car"):
                front.pack_bytes += len(data)
            return response.status, {"content-length": str(len(data))} | headers, data

        if answer := front.answer(forward):
            self.send_response_only(answer[0])
            for header in answer[1].items():
                self.send_header(*header)
            self.end_headers()
            self.wfile.write(answer[2])

    do_GET = do_PUT = do_HEAD = do_DELETE = serve


class Front(ThreadingHTTPServer, Bucket):
    """Stands before a server, with TLS if that has it, and lists the requests.

    `answer` may replace a response; None closes the connection. `refusal` may give the code of a 403 for a method and a path.
    """

    request_queue_size = 128

    def __init__(self, behind: Bucket) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.behind = behind
        self.address = f"127.0.0.1:{self.server_port}"
        self.requests: list[str] = []
        # The bytes of packs that were downloaded.
        self.pack_bytes = 0
        self.heal()

        self.ca_file = behind.ca_file
        if self.ca_file:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(self.ca_file.with_name("public.crt"), self.ca_file.with_name("private.key"))
            self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)

        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()
        SCOPES[-1].callback(self.shutdown)

    def heal(self) -> None:
        self.answer: Callable[[Callable[[], Answer]], Answer] = lambda forward: forward()
        self.refusal: Callable[[str, str], str | None] = lambda _method, _path: None

    def handle_error(self, *_: object) -> None:
        """Killed clients break their connections."""


if __name__ == "__main__":
    # Installs the servers, for rigs that then run without a network.
    installed("garage", "garage", GARAGE_VERSION)
    installed("minio", "minio-server", MINIO_VERSION)
