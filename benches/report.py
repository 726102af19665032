#!/usr/bin/env python3
"""Runs the comparisons of report.toml, and writes the tables and the chart of docs/performance.md.

    IPFS_BIN=/path/to/ipfs benches/report.py [--resume] [NAME…]

Each comparison runs three times, each time on an idle machine, and the page gets the medians. With names of report.toml,
those tables are printed and the page stays as it is. Each round's output stays in target/report; --resume continues
an interrupted run of the same binary.
"""

import hashlib
import math
import os
import re
import statistics
import subprocess
import sys
import time
import tomllib
from dataclasses import dataclass
from html import escape
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
OUTPUT = ROOT / "target/report"
PAGE = ROOT / "docs/performance.md"
BEGIN, END = "<!-- written by benches/report.py -->", "<!-- end of report -->"
ROUNDS = 3
# The share of all cores' time that other processes may use in the second before a round.
MAX_BUSY_SHARE = 0.1
IDLE_TIMEOUT_SECONDS = 120


@dataclass
class Result:
    work: str
    unit: str
    ours: float
    peer: str
    theirs: float | None
    in_chart: bool

    @property
    def ratio(self) -> float | None:
        """Above 1, ipfs-kit is ahead."""
        if not self.ours or not self.theirs:
            return None
        return self.ours / self.theirs if self.unit == "/s" else self.theirs / self.ours

    def row(self) -> str:
        theirs = f"{self.peer} {rounded(self.theirs)} {self.unit}" if self.theirs is not None else ""
        ratio = rounded(self.ratio) if self.ratio else ""
        return f"| {self.work} | {rounded(self.ours)} {self.unit} | {theirs} | {ratio} |"


def rounded(number: float) -> str:
    return f"{number:,.0f}" if number >= 10 else f"{number:.2g}"


def shell(command: str) -> str:
    return subprocess.check_output(["bash", "-c", command], cwd=ROOT, text=True).strip()


def figure(output: str, row: str, column: int) -> float:
    """The first number in a cell of a Markdown table; `row` is a pattern for the row's first cell."""
    line = re.search(rf"^\| {row}.*", output, re.MULTILINE)
    number = line and re.match(r"-?[\d.]+", line[0].split("|")[column + 1].strip())
    if not number:
        sys.exit(f"no number in column {column} of the row '{row}':\n{output}")
    return float(number[0])


def cpu_ticks() -> tuple[int, int]:
    """The ticks since boot that all cores have spent idle, and in total."""
    ticks = [int(field) for field in Path("/proc/stat").read_text().split()[1:8]]
    return ticks[3], sum(ticks)


def wait_until_idle() -> None:
    os.sync()
    for _ in range(IDLE_TIMEOUT_SECONDS):
        idle_before, total_before = cpu_ticks()
        time.sleep(1)
        idle, total = cpu_ticks()
        if 1 - (idle - idle_before) / (total - total_before) <= MAX_BUSY_SHARE:
            return
    sys.exit("the machine is busy; end its other work and continue with --resume")


def output_folder() -> Path:
    """A folder for each binary, so that a resumed run cannot mix the figures of two builds."""
    binary = Path(shell('. benches/lib.sh; echo "$BIN"'))
    folder = OUTPUT / hashlib.sha256(binary.read_bytes()).hexdigest()[:12]
    folder.mkdir(parents=True, exist_ok=True)
    return folder


def run_round(command: str, file: Path) -> str:
    if "--resume" not in sys.argv or not file.exists():
        wait_until_idle()
        print(f"{file.stem}: {command}", file=sys.stderr)
        file.write_text(shell(command))
    return file.read_text()


def summarise(run: dict[str, Any], outputs: list[str]) -> list[Result]:
    """The median of each row's rounds. A row marked `worst` counts failures, which a median would hide: it gets the maximum."""

    def figures(row: str, column: int) -> list[float]:
        return [figure(output, row, column) for output in outputs]

    results = []
    for own in run["rows"]:
        row = {"ours": 1, "theirs": 2, "peer": "Kubo", "unit": "ms", "chart": False} | run | own
        rounds = figures(row["row"], row["ours"])
        ours = max(rounds) if row.get("worst") else statistics.median(rounds)
        theirs = statistics.median(figures(row.get("their_row", row["row"]), row["theirs"])) if row["peer"] else None
        results.append(Result(row["work"], row["unit"], ours, row["peer"], theirs, row["chart"]))
    return results


def section(run: dict[str, Any], results: list[Result]) -> str:
    table = ["| work | ipfs-kit | peer | ratio |", "|---|--:|--:|--:|", *(result.row() for result in results)]
    return "\n\n".join([f"## {run['title']}", "\n".join(table), f"Method: `{run['command']}`. {run['method']}"])


def chart(results: list[Result]) -> str:
    """Bars of the ratios on a logarithmic axis."""

    def x(ratio: float) -> int:
        return round(560 + 110 * math.log10(min(max(ratio, 0.1), 400)))

    bars = sorted(((r.ratio, f"{r.work} ({r.peer})") for r in results if r.in_chart and r.ratio), reverse=True)
    bottom = 44 + 24 * len(bars)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 900 {bottom + 30}" font-family="sans-serif" font-size="13">',
        '<rect width="100%" height="100%" fill="#fff"/>',
        f'<text x="{x(1) - 8}" y="24" text-anchor="end" fill="#b45309">the peer is ahead</text>',
        f'<text x="{x(1) + 8}" y="24" fill="#0f766e">ipfs-kit is ahead</text>',
    ]
    for tick in (0.1, 1, 10, 100):
        parts.append(f'<path d="M{x(tick)} 34V{bottom}" stroke="#d4d4d8"/>')
        parts.append(f'<text x="{x(tick)}" y="{bottom + 18}" text-anchor="middle">{tick}×</text>')
    for index, (ratio, label) in enumerate(bars):
        y, colour = 52 + 24 * index, "#0f766e" if ratio >= 1 else "#b45309"
        parts.append(f'<text x="440" y="{y + 4}" text-anchor="end">{escape(label.replace("`", ""))}</text>')
        parts.append(f'<path d="M{x(1)} {y}H{x(ratio)}" stroke="{colour}" stroke-width="15"/>')
        parts.append(f'<text x="{x(max(ratio, 1)) + 6}" y="{y + 4}">{rounded(ratio)}×</text>')
    return "\n".join([*parts, "</svg>\n"])


def main() -> None:
    if "IPFS_BIN" not in os.environ:
        sys.exit(__doc__)

    runs = tomllib.loads((ROOT / "benches/report.toml").read_text())
    named = [name for name in sys.argv[1:] if name != "--resume"]
    if unknown := set(named) - set(runs):
        sys.exit(f"report.toml has no {', '.join(sorted(unknown))}")

    # A round runs all comparisons, so that a slow spell of the machine affects only one round of each.
    folder = output_folder()
    outputs: dict[str, list[str]] = {name: [] for name in named or runs}
    for number in range(1, ROUNDS + 1):
        for name, rounds in outputs.items():
            rounds.append(run_round(runs[name]["command"], folder / f"{name}-{number}.md"))

    results = {name: summarise(runs[name], rounds) for name, rounds in outputs.items()}
    machine = shell('. benches/lib.sh; echo "Measured on $(machine), beside Kubo $("$IPFS_BIN" version -n)."')
    report = "\n\n".join([machine, *(section(runs[name], rows) for name, rows in results.items())])
    if named:
        print(report)
        return

    page = PAGE.read_text()
    PAGE.write_text(f"{page[: page.index(BEGIN)]}{BEGIN}\n\n{report}\n\n{page[page.index(END) :]}")
    PAGE.with_suffix(".svg").write_text(chart([result for rows in results.values() for result in rows]))


if __name__ == "__main__":
    main()
