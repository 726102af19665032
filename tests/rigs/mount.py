"""Programs read through a real mount, and `pull --update` meets a full disk. `mount.sh [CASE…]` runs it."""

import contextlib
import errno
import mmap
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Self

import duckdb
from daemons import KIT, Daemon

MIB = 1 << 20
CHUNK = 256 * 1024
WAIT_SECONDS = 90
DATA = random.Random(1).randbytes(12 * MIB + 5)
MOUNT = Path("mount")


def run(*command: Any) -> str:
    return subprocess.check_output(command, text=True, errors="replace", timeout=WAIT_SECONDS).strip()


def refused(why: str, *command: Any) -> None:
    done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS)
    assert done.returncode == 1 and why in done.stderr, done


def raises(number: int, call: Callable[[], object]) -> None:
    try:
        call()
    except OSError as error:
        assert error.errno == number, error
    else:
        raise AssertionError(f"no {errno.errorcode[number]}")


def eventually(what: str, ask: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not ask():
        assert time.monotonic() < deadline, f"never happened: {what}"
        time.sleep(0.05)


class Node(Daemon):
    """A daemon that keeps its ports over restarts: `port` for the API, and the next one for the swarm."""

    command_timeout = WAIT_SECONDS

    def __init__(self, port: int, **env: str):
        super().__init__(f"repo-{port}", env, inherit=os.environ)
        self.port = port
        self.command = [KIT, "--repo", self.repo]
        # `command` and `kit` have to share the records of pulls.
        self.env["XDG_CACHE_HOME"] = os.environ["XDG_CACHE_HOME"]
        self.start()

    def start(self, *flags: str | Path) -> Self:
        return super().start("--api", f"127.0.0.1:{self.port}", "--swarm", f"/ip4/127.0.0.1/tcp/{self.port + 1}", *flags)

    def add(self, files: dict[str, bytes]) -> str:
        folder = Path(tempfile.mkdtemp(dir="."))
        for name, data in files.items():
            (folder / name).write_bytes(data)
        return self.kit("add", "-r", "--pin=false", folder)["cid"]

    @contextlib.contextmanager
    def mount(self, reference: str, *options: str) -> Iterator[subprocess.Popen]:
        with open("mount.log", "w") as log:
            process = subprocess.Popen([*self.command, "mount", reference, MOUNT, *options], stderr=log)
        eventually("the mount", lambda: MOUNT.is_mount() or process.poll() is not None)
        assert process.poll() is None, Path("mount.log").read_text()

        yield process
        if process.returncode is None:
            process.terminate()
            assert process.wait(WAIT_SECONDS) == 0
        assert os.listdir(MOUNT) == []


def tree(node: Node) -> None:
    source = Path("source")
    for folder in ("empty", "sharded", "a b/%41ä ", os.fsdecode(b"\xff")):
        (source / folder).mkdir(parents=True)
    for name in ["a b/%41ä /x\n", os.fsdecode(b"\xff/\xfe"), *(f"sharded/{number}" for number in range(400))]:
        (source / name).write_bytes(os.fsencode(name))

    (source / "large").write_bytes(DATA)
    (source / "nothing").touch(0o600)
    (source / "link").symlink_to("sharded/7")
    (source / "broken").symlink_to("absent")
    (source / "program").write_text("#!/bin/sh\necho ran\n")
    (source / "program").chmod(0o750)
    cid = node.kit("add", "-r", "--preserve-mode", "--preserve-mtime", "--max-directory-links", "50", source)["cid"]

    with node.mount(cid):
        assert (MOUNT / "link").read_text() == "sharded/7"
        raises(errno.ENOENT, (MOUNT / "sharded/400").stat)
        with (MOUNT / "large").open("rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as mapped:
            assert mapped[-9:] == DATA[-9:] and mapped[5 * MIB - 3 : 6 * MIB] == DATA[5 * MIB - 3 : 6 * MIB]

        run("diff", "-r", "--no-dereference", source, MOUNT)
        ours, theirs = (sorted(run("find", root, "-printf", r"%P %y %m %T@ %l\0").split("\0")) for root in (MOUNT, source))
        assert ours == theirs
        assert run(MOUNT / "program") == "ran"
        assert run("du", "-sm", MOUNT).split()[0] == "13"
        assert run("df", "-BM", "--output=size,avail", MOUNT).split()[-2:] == ["13M", "0M"]

        raises(errno.EROFS, (MOUNT / "new").touch)
        raises(errno.EROFS, (MOUNT / "large").unlink)
    assert len(Path("mount.log").read_text().splitlines()) == 1


def parquet(node: Node) -> None:
    """Through an API with a token, whose node is smaller than the content and fetches it from another."""
    rows = "SELECT range AS n, range % 3 AS part, md5(range::text) AS text FROM range(300000)"
    duckdb.sql(f"COPY ({rows}) TO 'table' (FORMAT parquet, PARTITION_BY part, ROW_GROUP_SIZE 20000)")
    Path("table/large").write_bytes(DATA)
    cid = node.kit("add", "-r", "--cid-version", "1", "table")["cid"]

    remote = Node(5010, IPFS_KIT_API_AUTH="required", IPFS_KIT_STORAGE_MAX="8MiB")
    remote.kit("connect", f"/ip4/127.0.0.1/tcp/{node.port + 1}/p2p/{node.kit('id')['id']}")
    Path("token").write_text(run(*remote.command, "auth", "create", "reader", "--scope", "read"))

    query = "SELECT part, count(*), sum(n), max(text) FROM '{}/*/*.parquet' GROUP BY part ORDER BY part"
    with node.mount(cid, "--api-url", "127.0.0.1:5010", "--api-token-file", "token"):
        found = duckdb.sql(query.format(MOUNT)).fetchall()
        run("diff", "-r", "table", MOUNT)
    assert len(found) == 3 and found == duckdb.sql(query.format("table")).fetchall()
    remote.stop(signal.SIGKILL)


def references(node: Node) -> None:
    first = node.add({"note": b"first"})
    second = node.add({"note": b"second"})
    name = f"/ipns/{node.kit('id')['id']}"
    for reference, publish in [
        ("dataset:notes", ["dataset", "push", "notes"]),
        ("model:notes@best", ["model", "push", "--alias", "best", "notes"]),
        (name, ["name", "publish", "--allow-offline"]),
        (f"{name}/note", ["name", "publish", "--allow-offline"]),
    ]:
        node.kit(*publish, first)
        with node.mount(reference):
            node.kit(*publish, second)
            assert (MOUNT / "note").read_text() == "first" and os.listdir(MOUNT) == ["note"], reference

    refused("dataset:NAME", *node.command, "mount", "notes", MOUNT)
    refused("no such version", *node.command, "mount", "dataset:notes@9", MOUNT)
    refused("not empty", *node.command, "mount", first, ".")
    refused("above 0", *node.command, "mount", first, MOUNT, "--timeout", "0")


def access(node: Node) -> None:
    source = Path("tools")
    (source / "bin").mkdir(parents=True)
    (source / "bin/program").write_text("#!/bin/sh\necho ran\n")
    (source / "bin/program").chmod(0o755)
    node.kit("dataset", "push", "tools", source)

    def is_open_to_others() -> bool:
        # The other user could not enter the scratch folder by its path.
        folder = os.open(".", os.O_RDONLY)
        Path().chmod(0o755)
        path = f"/proc/self/fd/{folder}/{MOUNT.name}/program"
        return subprocess.run(["cat", path], user=65534, pass_fds=[folder], capture_output=True).returncode == 0

    with node.mount("dataset:tools/bin"):
        assert run(MOUNT / "program") == "ran" and not is_open_to_others()
    with node.mount("dataset:tools/bin", "--allow-other"):
        assert is_open_to_others()


def missing(node: Node) -> None:
    data = random.Random(2).randbytes(8 * CHUNK)
    cid = node.add({"holed": data, "lost": b"lost", "whole": b"whole"})
    chunks = run(*node.command, "refs", f"{cid}/holed").split()
    node.kit("block", "rm", chunks[3], node.kit("resolve", f"{cid}/lost")["path"].split("/")[-1])

    # Readers that wait delay no other. A signal ends them.
    with node.mount(cid, "--timeout", "1h"):
        for name, how in [("holed", signal.SIGKILL), ("lost", signal.SIGKILL), ("lost", signal.SIGTERM)]:
            reader = subprocess.Popen(["cat", MOUNT / name], stdout=subprocess.DEVNULL)
            cid_of_wait = chunks[3] if name == "holed" else node.kit("resolve", f"{cid}/lost")["path"].split("/")[-1]
            eventually("the read waits", lambda cid=cid_of_wait: cid in run("curl", "-s", f"127.0.0.1:{node.port}/api/v2/waits"))
            assert (MOUNT / "whole").read_text() == "whole"
            reader.send_signal(how)
            assert reader.wait(WAIT_SECONDS) == -how

    with node.mount(cid, "--timeout", "1s"), (MOUNT / "holed").open("rb", buffering=0) as file:
        raises(errno.EIO, file.readall)
        raises(errno.EIO, (MOUNT / "lost").stat)
        # Names cost only the folder's own block.
        assert sorted(os.listdir(MOUNT)) == ["holed", "lost", "whole"]
        assert os.pread(file.fileno(), 3 * CHUNK, 0) == data[: 3 * CHUNK]
        assert os.pread(file.fileno(), 4 * CHUNK, 4 * CHUNK) == data[4 * CHUNK :]
        assert chunks[3] in Path("mount.log").read_text()

        node.add({"holed": data, "lost": b"lost"})
        eventually("the file is whole", lambda: subprocess.run(["cmp", "-s", "-", file.name], input=data).returncode == 0)
        assert (MOUNT / "lost").read_bytes() == b"lost"


def restart(node: Node) -> None:
    cid = node.add({"SIGKILL": DATA, "SIGTERM": DATA})
    with node.mount(cid), ThreadPoolExecutor() as pool:
        for how in (signal.SIGKILL, signal.SIGTERM):
            with (MOUNT / how.name).open("rb") as file:
                start = file.read(CHUNK)
                node.stop(how)
                rest = pool.submit(file.read)
                node.start()
                assert start + rest.result(WAIT_SECONDS) == DATA

    with node.mount(cid, "--timeout", "1s"), (MOUNT / "SIGKILL").open("rb") as file:
        node.stop(signal.SIGKILL)
        raises(errno.EIO, file.read)
    node.start()


def dead_connections(node: Node) -> None:
    """As after a change of the machine's address, the packets of all open connections vanish."""
    files = {str(number): DATA[number:MIB] for number in range(16)}
    names = list(files)

    def read(name: str) -> bytes:
        return (MOUNT / name).read_bytes()

    with node.mount(node.add(files), "--api-url", f"http://127.0.0.1:{node.port}"), ThreadPoolExecutor(8) as pool:
        list(pool.map(read, names[:8]))
        sockets = run("ss", "-Htn", "state", "established", f"dport = :{node.port}").splitlines()
        ports = ", ".join(line.split()[2].rpartition(":")[2] for line in sockets)
        assert ports

        chain = f"type filter hook input priority 0; tcp sport {{ {ports} }} drop; tcp dport {{ {ports} }} drop;"
        run("nft", f"table ip dead {{ chain input {{ {chain} }}; }}")
        for name in names[8:]:
            assert read(name) == files[name]
        run("nft", "delete table ip dead")


def memory(node: Node) -> None:
    """Each open file would keep over 8 MiB of read-ahead."""
    folder = Path("copies")
    folder.mkdir()
    (folder / "0").write_bytes(DATA + DATA)
    cid = node.kit("add", folder / "0")["cid"]
    node.kit("files", "mkdir", "/copies")
    for number in range(40):
        node.kit("files", "cp", f"/ipfs/{cid}", f"/copies/{number}")

    with node.mount(run(*node.command, "files", "stat", "--hash", "/copies")) as process, contextlib.ExitStack() as stack:
        files = [stack.enter_context(path.open("rb")) for path in MOUNT.iterdir()]
        with ThreadPoolExecutor(8) as pool:
            assert all(pool.map(lambda file: file.read(6 * MIB) == DATA[: 6 * MIB], files))

        peak = int(Path(f"/proc/{process.pid}/status").read_text().split("VmHWM:")[1].split()[0]) // 1024
        assert peak < 300, f"{peak} MiB"


def unmount(node: Node) -> None:
    cid = node.add({"large": DATA})
    with node.mount(cid) as process:
        run("umount", MOUNT)
        assert process.wait(WAIT_SECONDS) == 0

    with node.mount(cid):
        descriptor = os.open(MOUNT / "large", os.O_RDONLY)
    raises(errno.ENOTCONN, lambda: os.read(descriptor, 1))

    with node.mount(cid) as process:
        process.kill()
        process.wait()
        refused("a stale mount", *node.command, "mount", cid, MOUNT)
        run("umount", MOUNT)


def full_disk(node: Node) -> None:
    disk = Path("disk")
    disk.mkdir()
    run("mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", disk)
    update = ["dataset", "pull", "growing", "-o", disk, "--update"]

    def files() -> dict[str, bytes]:
        return {path.name: path.read_bytes() for path in disk.iterdir()}

    first = {"edit": b"1", "gone": b"1"}
    node.kit("dataset", "push", "growing", node.add(first))
    node.kit(*update)

    second = {"edit": b"2", "large": DATA[: 2 * MIB]}
    node.kit("dataset", "push", "growing", node.add(second))
    refused("No space left", *node.command, *update)
    assert files() == first

    run("mount", "-o", "remount,size=4m", disk)
    node.kit(*update)
    assert files() == second


def main() -> None:
    every_case = (tree, parquet, references, access, missing, restart, dead_connections, memory, unmount, full_disk)
    cases = {case.__name__: case for case in every_case}
    names = sys.argv[1:] or list(cases)
    node = Node(5001)
    for name in names:
        began = time.monotonic()
        cases[name](node)
        print(f"ok    {name:12} {time.monotonic() - began:.1f} s", flush=True)
    print(f"mount: {len(names)} cases passed")


if __name__ == "__main__":
    main()
