"""Checks that the memory and the open files of long-lived daemons level off."""

import pathlib
import statistics

from .harness import Node, require

MEMORY = "MiB of memory"
FILES = "open files"
PERIODS = 6
# The last period may exceed the highest of the first four by this share, and by this amount.
MAX_GROWTH = 0.1
NOISE = {MEMORY: 2, FILES: 4}


def measure(node: Node) -> dict[str, float]:
    assert node.process
    process = pathlib.Path(f"/proc/{node.process.pid}")
    status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
    # Without the pages of the program, which the kernel loads and drops as it likes.
    memory_kib = int(status["RssAnon"].split()[0])
    return {MEMORY: memory_kib / 1024, FILES: len(list((process / "fd").iterdir()))}


class Levels:
    def __init__(self) -> None:
        self.watched: dict[str, Node] = {}
        self.samples: dict[tuple[str, str], list[float]] = {}

    def sample(self) -> None:
        for role, node in self.watched.items():
            for unit, value in measure(node).items():
                self.samples.setdefault((unit, role), []).append(value)

    def growing(self) -> list[str]:
        """Prints the median of each period, and returns what has not levelled off."""
        growing = []
        for (unit, role), values in sorted(self.samples.items()):
            length = len(values) // PERIODS
            require(length, "too few samples of memory and open files")
            medians = [statistics.median(values[period * length : (period + 1) * length]) for period in range(PERIODS)]
            print(f"{unit:>13}, {role:<7}", *(f"{median:6.1f}" for median in medians))

            if medians[-1] > max(medians[:-2]) * (1 + MAX_GROWTH) + NOISE[unit]:
                growing.append(f"{unit} of the {role}")
        return growing
