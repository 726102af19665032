#!/usr/bin/env python3
"""Runs the comparisons of report.toml, and writes the tables and the chart of docs/performance.md.

    IPFS_BIN=/path/to/ipfs benches/report.py [--resume] [NAME…]

With names of report.toml, the other sections and the chart stay as they are.
Each script's output stays in target/report; --resume runs only those without one.
"""

import math
import os
import re
import subprocess
import sys
import tomllib
from dataclasses import dataclass
from html import escape
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
OUTPUT = ROOT / "target/report"
PAGE = ROOT / "docs/performance.md"
BEGIN, END = "<!-- written by benches/report.py -->", "<!-- end of report -->"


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


def measure(name: str, run: dict[str, Any]) -> list[Result]:
    file = OUTPUT / f"{name}.md"
    if "--resume" not in sys.argv or not file.exists():
        print(run["command"], flush=True)
        file.write_text(shell(run["command"]))
    output, results = file.read_text(), []
    for own in run["rows"]:
        row = {"ours": 1, "theirs": 2, "peer": "Kubo", "unit": "ms", "chart": False} | run | own
        ours = figure(output, row["row"], row["ours"])
        theirs = figure(output, row.get("their_row", row["row"]), row["theirs"]) if row["peer"] else None
        results.append(Result(row["work"], row["unit"], ours, row["peer"], theirs, row["chart"]))
    return results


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
    OUTPUT.mkdir(parents=True, exist_ok=True)
    lines = [shell('. benches/lib.sh; echo "Measured on $(machine), beside Kubo $("$IPFS_BIN" version -n)."')]
    runs, named = tomllib.loads((ROOT / "benches/report.toml").read_text()), set(sys.argv[1:]) - {"--resume"}
    if unknown := named - set(runs):
        sys.exit(f"report.toml has no {', '.join(sorted(unknown))}")
    page, everything = PAGE.read_text(), []
    heading, *sections = page[page.index(BEGIN) + len(BEGIN) : page.index(END)].strip().split("\n\n## ")
    own_run = ""
    if named:
        own_run, lines = shell('. benches/lib.sh; echo "Measured on $(machine)."'), [heading]
    for name, run in runs.items():
        if named and name not in named:
            lines += [f"\n## {section}" for section in sections if section.startswith(run["title"] + "\n")]
            continue
        results = measure(name, run)
        lines += ["", f"## {run['title']}", "", "| work | ipfs-kit | peer | ratio |", "|---|--:|--:|--:|"]
        lines += [*(result.row() for result in results), "", f"Method: `{run['command']}`. {run['method']} {own_run}".rstrip()]
        everything += results
    PAGE.write_text("\n".join([page[: page.index(BEGIN)] + BEGIN, "", *lines, "", page[page.index(END) :]]))
    if not named:
        PAGE.with_suffix(".svg").write_text(chart(everything))


if __name__ == "__main__":
    main()
