"""Keeps a daemon that a client has started for as long as any Python process uses it.

Each process has a shared `flock` on the repo's folder. If the starter is not the last to exit, it leaves this file running
as a program, which stops the daemon once it gets the lock alone. So this file imports only the standard library.
"""

import fcntl
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

POLL_SECONDS = 0.2
STOP_SECONDS = 40

# Descriptors by device and inode, because a repo may have several paths.
_joined: dict[tuple[int, int], int] = {}


def join(repo: Path) -> None:
    """Counts this process as a user until it ends. Waits while the last user stops the daemon."""
    # The repo may not exist yet, or be on a file system without locks.
    with suppress(OSError):
        folder = os.open(repo, os.O_RDONLY)
        kept = _joined.setdefault(_identity(folder), folder)
        if kept != folder:
            os.close(folder)
        fcntl.flock(kept, fcntl.LOCK_SH)


def leave(repo: Path, pid: int, stop: Callable[[], None]) -> None:
    """Calls `stop` if no other process uses the daemon `pid`, and otherwise has it stopped after the last one."""
    try:
        folder = os.open(repo, os.O_RDONLY)
    except OSError:
        stop()
        return

    if (joined := _joined.pop(_identity(folder), None)) is not None:
        os.close(joined)

    if _try_lock(folder, fcntl.LOCK_EX):
        stop()
    else:
        command = [sys.executable, "-I", "-S", __file__, str(repo), str(pid)]
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True)
    os.close(folder)


def _identity(folder: int) -> tuple[int, int]:
    status = os.fstat(folder)
    return status.st_dev, status.st_ino


def _try_lock(descriptor: int, kind: int) -> bool:
    """False only if another process has a conflicting lock."""
    try:
        fcntl.flock(descriptor, kind | fcntl.LOCK_NB)
    except OSError as error:
        return not isinstance(error, BlockingIOError)
    return True


def _is_running(repo: Path, pid: int) -> bool:
    """Whether `pid` holds the repo, and so is still that daemon."""
    try:
        with (repo / "lock").open() as lock:
            return lock.read() == str(pid) and not _try_lock(lock.fileno(), fcntl.LOCK_SH)
    except FileNotFoundError:
        return False


def _stop_after_last_user(repo: Path, pid: int) -> None:
    fcntl.flock(os.open(repo, os.O_RDONLY), fcntl.LOCK_EX)
    if _is_running(repo, pid):
        os.kill(pid, signal.SIGTERM)

    deadline = time.monotonic() + STOP_SECONDS
    while _is_running(repo, pid) and time.monotonic() < deadline:
        time.sleep(POLL_SECONDS)


if __name__ == "__main__":
    _stop_after_last_user(Path(sys.argv[1]), int(sys.argv[2]))
