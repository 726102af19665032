#!/usr/bin/env python3
"""Runs the comparisons of report.toml, and writes the tables and the chart of docs/performance.md.

    IPFS_BIN=/path/to/ipfs benches/report.py [--resume] [NAME…]

Each comparison runs three times unless it is marked `once`, each time on an idle machine, and the page gets the medians.
With names of report.toml, those tables are printed and the page stays as it is. Each round's output stays in target/report;
--resume continues an interrupted run of the same binary.

What the comparisons need is checked before the first one starts. The run stops at the first round that fails or lacks a
figure, and --resume repeats that round.
"""

import hashlib
import math
import os
import re
import shutil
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
CHART = PAGE.with_suffix(".svg")
BEGIN, END = "<!-- written by benches/report.py -->", "<!-- end of report -->"
ROUNDS = 3
# The share of all cores' time that other processes may use in the second before a round.
MAX_BUSY_SHARE = 0.1
IDLE_TIMEOUT_SECONDS = 120
ROW_DEFAULTS = {"their_row": "", "ours": 1, "theirs": 2, "peer": "Kubo", "unit": "ms", "digits": 2, "chart": False, "question": ""}

# A table of report.toml, and one of its rows.
Run = dict[str, Any]
Row = dict[str, Any]


class MissingFigure(Exception):
    """A command's output has no number where report.toml expects one."""


@dataclass
class Result:
    work: str
    unit: str
    ours: float
    peer: str
    theirs: float | None
    digits: int
    in_chart: bool
    question: str

    @property
    def ratio(self) -> float | None:
        """Above 1, ipfs-kit is ahead."""
        if not self.ours or not self.theirs:
            return None
        return self.ours / self.theirs if self.unit == "/s" else self.theirs / self.ours

    def row(self, label: str) -> str:
        theirs = f"{self.peer} {rounded(self.theirs, self.digits)} {self.unit}" if self.theirs is not None else ""
        ratio = rounded(self.ratio) if self.ratio else ""
        return f"| {label} | {rounded(self.ours, self.digits)} {self.unit} | {theirs} | {ratio} |"


def rounded(number: float, digits: int = 2) -> str:
    return f"{number:,.0f}" if number >= 10 else f"{number:.{digits}g}"


def shell(command: str) -> str:
    return subprocess.check_output(["bash", "-c", command], cwd=ROOT, text=True).strip()


def rows_of(run: Run) -> list[Row]:
    return [ROW_DEFAULTS | run | row for row in run["rows"]]


def figure(output: str, row: str, column: int) -> float:
    """The first number in a cell of a Markdown table; `row` is a pattern for the row's first cell."""
    line = re.search(rf"^\| {row}.*", output, re.MULTILINE)
    if not line:
        raise MissingFigure(f"no row matches '{row}'")

    cells = line[0].split("|")[1:]
    number = column < len(cells) and re.match(r"-?\d+(\.\d+)?", cells[column].strip())
    if not number:
        raise MissingFigure(f"the row '{row}' has no number in column {column}")
    return float(number[0])


def summarise(run: Run, outputs: list[str]) -> list[Result]:
    """The median of each row's rounds. A row marked `worst` counts failures, which a median would hide: it gets the maximum."""

    def figures(row: str, column: int) -> list[float]:
        return [figure(output, row, column) for output in outputs]

    results = []
    for row in rows_of(run):
        rounds = figures(row["row"], row["ours"])
        ours = max(rounds) if row.get("worst") else statistics.median(rounds)
        theirs = statistics.median(figures(row["their_row"] or row["row"], row["theirs"])) if row["peer"] else None
        results.append(Result(row["work"], row["unit"], ours, row["peer"], theirs, row["digits"], row["chart"], row["question"]))
    return results


def check_needs(runs: dict[str, Run], binary: Path) -> None:
    """Exits with a list of the programs that are missing."""

    def is_present(need: str) -> bool:
        if need == "tools":
            return (binary.parent / "examples/tools").exists()
        if need.endswith("_BIN"):
            # The scripts change their working folder.
            program = os.environ.get(need, "")
            return os.path.isabs(program) and shutil.which(program) is not None
        return shutil.which(need, path=f"{os.environ['PATH']}:/usr/sbin") is not None

    def remedy(need: str) -> str:
        if need == "tools":
            return "run `cargo build --release --example tools`"
        return f"set {need} to the program's absolute path" if need.endswith("_BIN") else f"install {need}"

    needed_by = {"IPFS_BIN": ["Kubo's figures"], "jq": ["the shell scripts"], "curl": ["the shell scripts"]}
    for name, run in runs.items():
        for need in run.get("needs", []):
            needed_by.setdefault(need, []).append(name)

    if missing := [f"  {remedy(need)}, for {', '.join(names)}" for need, names in needed_by.items() if not is_present(need)]:
        sys.exit("\n".join(["programs are missing:", *missing]))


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


def measured_binary() -> Path:
    found = subprocess.run(["bash", "-c", '. benches/lib.sh; echo "$BIN"'], cwd=ROOT, text=True, stdout=subprocess.PIPE)
    if found.returncode != 0:
        sys.exit(found.stdout.strip())
    return ROOT / found.stdout.strip()


def output_folder(binary: Path) -> Path:
    """A folder for each binary, so that a resumed run cannot mix the figures of two builds."""
    folder = OUTPUT / hashlib.sha256(binary.read_bytes()).hexdigest()[:12]
    folder.mkdir(parents=True, exist_ok=True)
    return folder


def missing_figure(run: Run, output: str) -> str | None:
    try:
        summarise(run, [output])
    except MissingFigure as error:
        return str(error)
    return None


def run_round(run: Run, file: Path) -> str:
    """The output of one round. It is stored in `file` only if the command has succeeded and printed every figure."""
    if "--resume" in sys.argv and file.exists() and not missing_figure(run, file.read_text()):
        return file.read_text()

    file.unlink(missing_ok=True)
    wait_until_idle()

    print(f"{file.stem}: {run['command']}", file=sys.stderr)
    began = time.monotonic()
    done = subprocess.run(["bash", "-c", run["command"]], cwd=ROOT, text=True, stdout=subprocess.PIPE)
    print(f"{file.stem}: {time.monotonic() - began:.0f} s", file=sys.stderr)

    problem = f"the command exited with {done.returncode}" if done.returncode != 0 else missing_figure(run, done.stdout)
    if problem:
        sys.exit(f"{done.stdout}\n{file.stem} failed: {problem}. Correct that, and continue with --resume")

    file.write_text(done.stdout)
    return done.stdout


def table(heading: str, rows: list[str]) -> str:
    return "\n".join([f"| {heading} | ipfs-kit | peer | ratio |", "|---|--:|--:|--:|", *rows])


def anchor(title: str) -> str:
    """The name that GitHub and mdBook give to a heading."""
    return re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-")


def overview(runs: dict[str, Run], results: dict[str, list[Result]]) -> str:
    """The rows that have a question, each with a link to its section, and then the chart."""
    rows = [
        result.row(f"[{result.question}](#{anchor(run['title'])})")
        for name, run in runs.items()
        for result in results[name]
        if result.question
    ]
    return f"{table('question', rows)}\n\n![The main ratios as bars]({CHART.name})"


def section(run: Run, results: list[Result]) -> str:
    rows = [result.row(result.work) for result in results]
    rounds = ", run once" if run.get("once") else ""
    return "\n\n".join([f"## {run['title']}", table("work", rows), f"Method: `{run['command']}`{rounds}. {run['method']}"])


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

    runs = {name: runs[name] for name in named or runs}
    binary = measured_binary()
    check_needs(runs, binary)

    # A round runs all comparisons, so that a slow spell of the machine affects only one round of each.
    folder = output_folder(binary)
    outputs: dict[str, list[str]] = {name: [] for name in runs}
    for number in range(1, ROUNDS + 1):
        for name, rounds in outputs.items():
            if number == 1 or not runs[name].get("once"):
                rounds.append(run_round(runs[name], folder / f"{name}-{number}.md"))

    results = {name: summarise(runs[name], rounds) for name, rounds in outputs.items()}
    machine = shell('. benches/lib.sh; echo "Measured on $(machine), beside Kubo $("$IPFS_BIN" version -n)."')
    report = "\n\n".join([machine, *(section(runs[name], rows) for name, rows in results.items())])
    if named:
        print(report)
        return

    page = PAGE.read_text()
    PAGE.write_text(f"{page[: page.index(BEGIN)]}{BEGIN}\n\n{overview(runs, results)}\n\n{report}\n\n{page[page.index(END) :]}")
    CHART.write_text(chart([result for rows in results.values() for result in rows]))


if __name__ == "__main__":
    main()
