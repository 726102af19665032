"""Runs the function that the task's parameter names, for programs.rs."""

import errno
import fcntl
import json
import multiprocessing
import os
import signal
import socket
import struct
import subprocess
import termios
import threading
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from multiprocessing.pool import ThreadPool
from multiprocessing.shared_memory import SharedMemory
from pathlib import Path

MARKS = Path("DIR/marks")
NAME = f"test{MARKS.parent.name}"


def error_of(function: Callable[..., object], *arguments: object) -> object:
    try:
        function(*arguments)
    except OSError as error:
        return error.errno
    return None


def signals() -> None:
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
    signal.raise_signal(signal.SIGUSR1)
    assert signal.SIGUSR1 in signal.sigpending()
    assert subprocess.call(["timeout", "0.1", "sleep", "600"]) == 124

    child = subprocess.Popen(["sleep", "600"], start_new_session=True)
    os.sched_setaffinity(child.pid, os.sched_getaffinity(0))
    os.killpg(child.pid, signal.SIGTERM)
    assert child.wait() == -signal.SIGTERM
    assert error_of(os.kill, child.pid, 0) == errno.ESRCH

    # A process group whose leader has ended. The pipe ends with its last member.
    leader = subprocess.Popen(["sh", "-c", "sleep 600 &"], start_new_session=True, stdout=subprocess.PIPE)
    leader.wait()
    os.killpg(leader.pid, signal.SIGTERM)
    leader.communicate()

    # The end of the first process must not interrupt the signal to the second.
    pairs = "for n in $(seq 30); do sleep 600 & a=$!; sleep 600 & sleep 0.01; kill -9 $a $!; wait; done"
    subprocess.check_call(["sh", "-ec", pairs])


def pools() -> None:
    for make in ThreadPool, *(multiprocessing.get_context(method).Pool for method in ("fork", "spawn", "forkserver")):
        with make(2) as pool:
            assert pool.map(abs, [-1, -2]) == [1, 2]

    context = multiprocessing.get_context("fork")
    with ProcessPoolExecutor(2, context) as executor:
        assert executor.submit(abs, -1).result() == 1

    started = context.Event()
    pool = context.Pool(1, lambda: (started.set(), time.sleep(600)))
    started.wait()
    pool.terminate()
    assert not multiprocessing.active_children()


def shared_memory() -> None:
    assert multiprocessing.get_context("fork").Value("i", 7).value == 7

    memory = SharedMemory(NAME, True, 1)
    memory.buf[0] = 7
    again = SharedMemory(NAME)
    assert again.buf[0] == 7
    assert error_of(SharedMemory, NAME, True, 1) == errno.EEXIST
    memory.unlink()
    assert error_of(SharedMemory, NAME) == errno.ENOENT

    for number in range(512):
        os.close(os.open(f"/dev/shm/{NAME}{number}", os.O_CREAT | os.O_EXCL))
    assert error_of(SharedMemory, NAME, True, 1) == errno.ENOSPC


def sockets() -> None:
    with multiprocessing.get_context("fork").Manager() as manager:
        assert manager.list([7])[0] == 7

    server = socket.socket(socket.AF_UNIX)
    server.setblocking(False)
    server.bind("tmp/socket")
    server.listen()
    assert not os.get_blocking(server.fileno()) and not server.get_inheritable()
    assert error_of(socket.socket(socket.AF_UNIX).connect, "tmp/socket") is None


def touch() -> None:
    for _ in range(2):
        Path("output/_SUCCESS").touch()
        assert Path("output/_SUCCESS").exists()
    os.utime("output/_SUCCESS")


def rename() -> None:
    os.rename("params.json", "output/params.json")


def no_owner_of_signals() -> None:
    f_setown_ex, fiosetown, siocspgrp = 15, 0x8901, 0x8902
    end, _ = socket.socketpair()
    assert error_of(fcntl.fcntl, end, fcntl.F_SETOWN, os.getpid()) == errno.EPERM
    assert error_of(fcntl.fcntl, end, f_setown_ex, struct.pack("ii", 1, os.getpid())) == errno.EPERM
    for request in fiosetown, siocspgrp:
        assert error_of(fcntl.ioctl, end, request, struct.pack("i", os.getpid())) == errno.EPERM


def first_attempt() -> None:
    memory = SharedMemory(NAME, True, 1)
    memory.buf[0] = 1
    server = socket.create_server(os.path.abspath("socket"), family=socket.AF_UNIX)
    (MARKS / "address").write_text(server.getsockname())
    (MARKS / "pid").write_text(str(os.getpid()))
    (MARKS / "first").touch()

    while not (MARKS / "second").exists():
        time.sleep(0.05)
    again = SharedMemory(NAME)
    assert again.buf[0] == 1


def second_attempt() -> None:
    assert error_of(socket.socket(socket.AF_UNIX).connect, (MARKS / "address").read_text()) == errno.EPERM
    assert error_of(os.kill, int((MARKS / "pid").read_text()), 0) == errno.EPERM
    assert error_of(SharedMemory, NAME) == errno.ENOENT

    memory = SharedMemory(NAME, True, 1)
    memory.buf[0] = 2
    memory.unlink()
    (MARKS / "second").touch()


def device() -> None:
    fcntl.ioctl(os.open("/dev/ptmx", os.O_RDWR | os.O_NOCTTY), termios.TIOCGWINSZ, bytes(8))

    Path(f"/proc/self/task/{threading.get_native_id()}/comm").write_text("cuda")
    assert "python" in Path("/proc/self/maps").read_text()
    assert error_of(open, "/proc/self/oom_score_adj", "w") == errno.EACCES
    assert error_of(open, f"/proc/self/../{os.getppid()}/status") == errno.EACCES


if __name__ == "__main__":
    name = json.loads(Path("params.json").read_text())["function"]
    globals()[name]()
    Path("output/passed").write_text(name)
