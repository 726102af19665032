"""Finds the daemon of a repo, or starts one that ends with the last process that uses it."""

import atexit
import os
import shutil
import ssl
import subprocess
import tempfile
import threading
import time
import warnings
from functools import partial
from importlib import metadata
from pathlib import Path

import httpx

from ._address import Address, parse
from .errors import OfflineError

START_SECONDS = 60
STOP_SECONDS = 40
# A start also fails when another process has just started the repo's daemon, which gets this long to answer.
RIVAL_SECONDS = 5

# By process, because a fork may copy a lock that is held.
_starting: dict[int, threading.Lock] = {}
_started: dict[Path, dict[str, str]] = {}


def locate(repo: Path, start: bool, settings: dict[str, str]) -> Address:
    # It needs Unix, as a local daemon does; a client of remote nodes does not.
    from . import _sharing

    _sharing.join(repo)
    if address := _find(repo):
        if _started.get(repo) != settings:
            warn_unused(settings)
        return address
    if not start:
        raise OfflineError(f"no daemon runs on {repo}: start 'ipfs-kit daemon', or pass api_url")

    program = find_program()
    if not program:
        raise OfflineError(f"no daemon runs on {repo}, and the program ipfs-kit was not found: set PATH or IPFS_KIT_BIN, or pass api_url")
    with _starting.setdefault(os.getpid(), threading.Lock()):
        address = _find(repo) or _start(program, repo, settings)

    # The daemon may have only now created the repo.
    _sharing.join(repo)
    return address


def find_program() -> str | None:
    return shutil.which(os.environ.get("IPFS_KIT_BIN") or _program_of_wheel() or "ipfs-kit")


def warn_unused(settings: dict[str, str]) -> None:
    if settings:
        warnings.warn(f"the daemon runs already and keeps its settings; start it with {', '.join(settings)} to change them", stacklevel=2)


def _program_of_wheel() -> str | None:
    """The binary of the wheel ipfs-kit-bin, which is not on PATH in a venv that is not activated."""
    try:
        files = metadata.files("ipfs-kit-bin") or []
    except metadata.PackageNotFoundError:
        return None
    return next((shutil.which(str(file.locate())) for file in files if file.name == "ipfs-kit"), None)


def _find(repo: Path) -> Address | None:
    socket = repo / "api.sock"
    try:
        address = parse(f"unix:{socket}" if socket.exists() else (repo / "api").read_text())
        # A daemon with TLS has a socket, so no certificates are loaded.
        with httpx.Client(transport=httpx.HTTPTransport(uds=address.socket, verify=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))) as http:
            # A killed daemon leaves its files behind, and its port may be another's by now.
            return address if repo.samefile(http.get(f"{address.url}/health").json()["repo"]) else None
    except OSError, ValueError, KeyError, TypeError, httpx.TransportError:
        return None


def _start(program: str, repo: Path, settings: dict[str, str]) -> Address:
    _started[repo] = settings
    command = [program, "--repo", str(repo), "daemon", "--api", "127.0.0.1:0", "--gateway", "off"]
    env = {name: value for name, value in os.environ.items() if name != "IPFS_KIT_API_URL"} | settings
    with tempfile.TemporaryFile() as log:
        # In its own session, so that interrupting a notebook's cell does not stop it.
        daemon = subprocess.Popen(command, env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
        atexit.register(_leave, repo, daemon, os.getpid())
        deadline = time.monotonic() + START_SECONDS
        while time.monotonic() < deadline:
            if address := _find(repo):
                return address
            if daemon.poll() is not None:
                deadline = min(deadline, time.monotonic() + RIVAL_SECONDS)
            time.sleep(0.05)
        _stop(daemon)
        log.seek(0)
        raise OfflineError(f"the daemon of {repo} did not start: {log.read()[-2000:].decode(errors='replace').strip()}")


def _leave(repo: Path, daemon: subprocess.Popen[bytes], owner: int) -> None:
    from . import _sharing

    if os.getpid() == owner and daemon.poll() is None:
        _sharing.leave(repo, daemon.pid, partial(_stop, daemon))


def _stop(daemon: subprocess.Popen[bytes]) -> None:
    daemon.terminate()
    try:
        daemon.wait(STOP_SECONDS)
    except subprocess.TimeoutExpired:
        daemon.kill()
        daemon.wait()
