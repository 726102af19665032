"""The measurements of benches/python.sh. Each prints a Markdown table."""

import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from importlib import import_module
from pathlib import Path
from random import Random
from statistics import median
from typing import Any

from daemons import Daemon
from ipfs_kit_sdk import IPFSClient

COLUMNS, ROW_GROUPS = 50, 5
cleanup = ExitStack()
scratch = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
os.environ.update(IPFS_KIT_CONFIG=os.devnull, IPFS_KIT_STORAGE_MAX="1TiB", IPFS_PATH=str(scratch / "kubo"), IPFS_TELEMETRY="off")


def start_kubo(*command: str) -> None:
    process = cleanup.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL))
    cleanup.callback(process.kill)
    next(line for line in process.stdout or [] if line.startswith(b"Daemon is ready"))


def node() -> tuple[str, subprocess.Popen[str]]:
    daemon = Daemon(tempfile.mkdtemp(dir=scratch), inherit=os.environ, log_file=os.devnull)
    cleanup.enter_context(daemon.start())
    return daemon.ready.api, daemon.process


def seconds(work: Callable[[], object]) -> float:
    began = time.perf_counter()
    work()
    return time.perf_counter() - began


def table(head: str, *rows: str) -> None:
    print(f"| {head} |", "|---" * (head.count("|") + 1) + "|", *(f"| {row} |" for row in rows), sep="\n")


def parquet(megabytes: int = 500) -> None:
    import pyarrow as pa
    import pyarrow.parquet as pq

    file, rows, kubo = scratch / "table.parquet", megabytes * 10**6 // (8 * COLUMNS), os.environ["IPFS_BIN"]
    data = {f"c{n}": pa.Array.from_buffers(pa.int64(), rows, [None, pa.py_buffer(os.urandom(8 * rows))]) for n in range(COLUMNS)}
    pq.write_table(pa.table(data), file, row_group_size=rows // ROW_GROUPS, use_dictionary=False)
    client = IPFSClient(node()[0])
    cid = client.add(file)["cid"]
    for command in (["init", "--profile=test"], ["add", str(file)]):
        subprocess.run([kubo, *command], check=True, capture_output=True)
    start_kubo(kubo, "daemon", "--offline")
    os.environ["IPFS_GATEWAY"] = (scratch / "kubo/gateway").read_text().strip()
    ours, theirs = client.get_filesystem(), import_module("ipfsspec").AsyncIPFSFileSystem()
    os.sync()

    def read(fs: Any) -> None:
        with fs.open(cid, "rb") as source:
            assert pq.ParquetFile(source).read(["c7"])["c7"].combine_chunks().equals(data["c7"])

    rounds = [(seconds(lambda: read(ours)), seconds(lambda: read(theirs))) for _ in range(3)]
    our_ms, their_ms = (1000 * median(side) for side in zip(*rounds, strict=True))
    [counts] = ours.metrics.analyze_metrics()["connections"].values()
    table(
        f"{megabytes} MB, {COLUMNS} columns | ipfs-kit, ms | ipfsspec with Kubo, ms | ratio | MB moved | MB of the column",
        f"one column | {our_ms:.1f} | {their_ms:.1f} | {their_ms / our_ms:.1f} | {counts['received_bytes'] / 3e6:.2f} | {rows * 8e-6:.2f}",
    )


def loader(samples: int = 50_000) -> None:
    folder, random, client = scratch / "samples", Random(1), IPFSClient(node()[0])
    folder.mkdir()
    for n in range(samples):
        (folder / f"{n}.json").write_text(json.dumps({"features": [round(random.random(), 4) for _ in range(16)], "labels": n}))
    client.datasets.push("samples", folder)
    os.sync()

    def ours() -> None:
        with client.get_data_loader(batch_size=64) as batches:
            batches.load_dataset("samples")
            assert sum(sample["labels"] for batch in batches for sample in batch) == sum(range(samples))

    def load(path: str) -> Any:
        with open(path, "rb", buffering=0) as file:
            return json.loads(file.read())

    def plain() -> None:
        paths = sorted(entry.path for entry in os.scandir(folder))
        random.shuffle(paths)
        assert sum(load(path)["labels"] for path in paths) == sum(range(samples))

    our_rate, plain_rate = (samples / median(side) for side in zip(*[(seconds(ours), seconds(plain)) for _ in range(5)], strict=True))
    table(
        f"{samples} JSON files | ipfs-kit, samples/s | plain files | ratio",
        f"a shuffled epoch | {our_rate:.0f} | {plain_rate:.0f} | {our_rate / plain_rate:.2f}",
    )


def memory(mebibytes: int = 5120) -> None:
    client, file = IPFSClient(node()[0]), scratch / "zeros"
    with file.open("wb") as out:
        out.truncate(mebibytes << 20)

    def peak() -> int:
        # Not ru_maxrss, which includes the peak of the process that started this one.
        with open("/proc/self/status") as status:
            return next(int(line.split()[1]) for line in status if line.startswith("VmHWM:")) >> 10

    cid, uploading = client.add(file)["cid"], peak()
    assert sum(map(len, client.stream(cid))) == mebibytes << 20
    table(f"{mebibytes} MiB | peak of the client, MiB", f"upload | {uploading}", f"download | {peak()}")


def failover() -> None:
    second, _ = node()

    def pause(how: signal.Signals, *call: Any) -> str:
        first, process = node()
        client = IPFSClient([first, second])
        client.status()
        process.send_signal(how)
        os.waitid(os.P_PID, process.pid, os.WEXITED | os.WSTOPPED | os.WNOWAIT)
        return f"{1000 * seconds(lambda: client(*call)):.0f}"

    ways = {"is killed": signal.SIGKILL, "freezes": signal.SIGSTOP}
    rows = (f"{name} | {pause(how, 'status')} | {pause(how, 'add', b'data')}" for name, how in ways.items())
    table("the first node | a read, ms | a write, ms", *rows)


if __name__ == "__main__":
    measurements: dict[str, Callable[..., None]] = {"parquet": parquet, "loader": loader, "memory": memory, "failover": failover}
    with cleanup:
        measurements[sys.argv[1]](*map(int, sys.argv[2:]))
