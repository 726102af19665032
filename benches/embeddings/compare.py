"""Embeds the same texts in turns by a job, a process pool and Ray Data, and compares their vectors. Run by embeddings.sh."""

import contextlib
import itertools
import math
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from statistics import median

import numpy as np
import prepare
from check import TOLERANCE
from cluster import Node
from daemons import THIS_PYTHON

HERE = Path(__file__).resolve().parent
PROGRAM = HERE.parents[1] / "examples/embeddings/embed.py"
WORKERS = 2
STARTS = 5
ONLY_LOOPBACK = ["unshare", "-rn", "--pid", "--kill-child", "--mount-proc", "sh", "-ec", 'ip link set lo up; "$@"; exit', "-"]


def write_inputs(scratch: Path, count: int) -> None:
    """Repeats the example's texts, with numbers so that no two are one block."""
    prepare.download_model(scratch / "model")
    prepare.write_texts(scratch / "paragraphs")
    paragraphs = itertools.cycle(sorted((scratch / "paragraphs").iterdir()))

    (scratch / "texts").mkdir()
    for number in range(count):
        (scratch / f"texts/{number}.txt").write_bytes(b"%d. %s" % (number, next(paragraphs).read_bytes()))
    (scratch / "one").mkdir()
    shutil.copy(scratch / "texts/0.txt", scratch / "one")


@contextlib.contextmanager
def running_cluster(scratch: Path) -> Iterator[Node]:
    """The master, which runs no programs; each worker runs one at a time."""
    os.environ["IPFS_KIT_DISCOVERY_MDNS"] = "false"
    # The job gets the same Python as the pool and Ray.
    os.environ.update(THIS_PYTHON, PATH=f"{sys.base_prefix}/bin:{os.environ['PATH']}")
    settings = scratch / "worker.yaml"
    settings.write_text("tasks: {parallel: 1, program_authors: [any]}\n")

    master = Node(scratch / "master", "--gateway", "off")
    nodes = [master]
    try:
        master.kit("cluster", "init")
        for number in range(WORKERS):
            token = master.kit("cluster", "token", "create", "--role", "worker")["token"]
            options = ["--gateway", "off", "--join", master.address, "--token", token, "--config", settings]
            nodes.append(Node(scratch / f"worker{number}", *options))
        yield master
    finally:
        for node in nodes:
            node.process.kill()
            node.process.wait()


class Bench:
    """Each `by_…` embeds all texts into a folder, and returns its seconds."""

    def __init__(self, scratch: Path, master: Node, count: int):
        self.scratch = scratch
        self.master = master
        self.count = count
        self.expected: np.ndarray | None = None

        master.kit("dataset", "push", "texts", scratch / "texts")
        master.kit("dataset", "push", "one", scratch / "one")
        master.kit("model", "push", "minilm", scratch / "model")
        master.kit("model", "tag", "minilm@1", "production")

    def job(self, program: Path, *options: str | Path) -> None:
        done = self.master.kit("job", "run", "--program", program, "--with", "model=model:minilm@production", *options)
        assert not done["failed"] and not done["reused"], done

    def by_job(self, output: Path) -> float:
        chunk = math.ceil(self.count / WORKERS)
        began = time.monotonic()
        self.job(PROGRAM, "--over", "dataset:texts", "--chunk", str(chunk), "--push", "dataset:vectors", "-o", output)
        return time.monotonic() - began

    def command(self, script: str, output: Path) -> list[str | Path]:
        return [sys.executable, HERE / script, str(WORKERS), self.scratch / "model", self.scratch / "texts", output]

    def by_pool(self, output: Path) -> float:
        output.mkdir()
        began = time.monotonic()
        subprocess.run(self.command("with_pool.py", output), check=True, capture_output=True, text=True)
        return time.monotonic() - began

    def by_ray(self, output: Path) -> float:
        output.mkdir()
        done = subprocess.run([*ONLY_LOOPBACK, *self.command("with_ray.py", output)], check=True, capture_output=True, text=True)
        return float(re.findall(r"seconds: ([\d.]+)", done.stdout)[0])

    def measure(self, embed: Callable[[Path], float]) -> float:
        """Fails unless the vectors are those of the first run."""
        output = self.scratch / "vectors"
        seconds = embed(output)

        vectors = np.stack([np.load(output / f"{number}.txt.npy") for number in range(self.count)])
        if self.expected is None:
            self.expected = vectors
        np.testing.assert_allclose(vectors, self.expected, rtol=0, atol=TOLERANCE, equal_nan=False)
        shutil.rmtree(output)
        return seconds

    def start(self, number: int) -> float:
        """Seconds from the command to the first line of a new program with the example's libraries and model."""
        header = PROGRAM.read_text().split('"""')[0]
        program = self.scratch / f"clock{number}.py"
        program.write_text(f"{header}import time\nprint(time.time(), file=open('output/{number}', 'w'), flush=True)\n")
        program.chmod(0o755)

        output = self.scratch / f"clock{number}"
        began = time.time()
        self.job(program, "--over", "dataset:one", "-o", output)
        return float((output / str(number)).read_text()) - began


def main(count: int, rounds: int) -> None:
    with tempfile.TemporaryDirectory() as folder, running_cluster(Path(folder)) as master:
        write_inputs(Path(folder), count)
        bench = Bench(Path(folder), master, count)
        first = bench.measure(bench.by_job)
        start = median(map(bench.start, range(STARTS)))
        times = [[bench.measure(embed) for embed in (bench.by_job, bench.by_pool, bench.by_ray)] for _ in range(rounds)]

    job, pool, ray = map(median, zip(*times, strict=True))
    print(f"| {count} texts on {WORKERS} workers, s | ipfs-kit | process pool | Ray Data |\n|---|---|---|---|")
    print(f"| embedding, median of {rounds} | {job:.2f} | {pool:.2f} | {ray:.2f} |")
    print(f"| the first job, which sends the libraries | {first:.2f} | | |")
    print(f"| start of a later job, median of {STARTS} | {start:.2f} | | |")


if __name__ == "__main__":
    try:
        main(*map(int, sys.argv[1:]))
    except subprocess.CalledProcessError as error:
        sys.exit(f"{error}\n{error.stdout}{error.stderr}")
