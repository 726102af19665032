"""Builds each cluster, runs the cases on it, and prints their costs."""

import argparse
import importlib
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

from daemons import TARGET

from .cases import CASES, Case
from .coverage import uncovered
from .site import Clients, Site, Size

ROOT = Path(__file__).resolve().parents[3]
# Later ones use what earlier ones have made.
SUBJECTS = ["pins", "versions", "work", "access", "backups", "limits", "endings"]
# Shorter times are noise, and count as this one.
FLOOR_SECONDS = 0.05
SETTLING_SECONDS = 15


@dataclass(frozen=True)
class Cost:
    seconds: float
    cpu_seconds: float
    peak_mib: float

    def __str__(self) -> str:
        return f"{self.seconds:8.2f} {self.cpu_seconds:8.2f} {self.peak_mib:6.0f}"


def say(text: str) -> None:
    print(text, flush=True)


def prepare_clients(folder: Path) -> Clients:
    venv = TARGET / "ci-tools/python-sdk"
    subprocess.run(["bash", ROOT / "tests/interop/venv.sh", "../../sdk/python", venv], check=True)

    javascript = ROOT / "sdk/js"
    if not (javascript / "node_modules").exists():
        subprocess.run(["npm", "ci", "--no-audit", "--no-fund", "--loglevel=error"], cwd=javascript, check=True)
    subprocess.run([javascript / "node_modules/.bin/tsc", "--outDir", folder / "js"], cwd=javascript, check=True)
    return Clients(venv / "bin/python", ROOT / "sdk/python/src", folder / "js")


def wait_until_quiet(sites: list[Site]) -> None:
    """Lets the daemons end the work that earlier cases have left, such as copies. Some never ends."""
    deadline = time.monotonic() + SETTLING_SECONDS
    while time.monotonic() < deadline:
        before = sum(site.cpu_seconds() for site in sites)
        time.sleep(0.2)
        if sum(site.cpu_seconds() for site in sites) - before < 0.06:
            return


def measure(site: Site, case: Case, sites: list[Site]) -> Cost:
    if case.prepare:
        case.prepare(site)
    if len(sites) > 1:
        wait_until_quiet(sites)

    site.reset_peaks()
    began, cpu_before = time.monotonic(), site.cpu_seconds()
    case.run(site)
    return Cost(time.monotonic() - began, site.cpu_seconds() - cpu_before, site.memory_mib("VmHWM"))


def build(site: Site, failures: list[str]) -> None:
    say(str(site.size))
    site.found()
    failures += [f"{entry} has no case" for entry in uncovered(site)]
    site.fill(say)


def run_cases(sites: list[Site], cases: list[Case], failures: list[str]) -> list[dict[str, Cost]]:
    """Runs each case on one site right after the other, because a shared machine's speed drifts."""
    costs: list[dict[str, Cost]] = [{} for _ in sites]
    for case in cases:
        for site, of_site in zip(sites, costs, strict=True):
            try:
                of_site[case.name] = measure(site, case, sites)
                print(f"{of_site[case.name]}  {case.name}", file=sys.stderr, flush=True)
            except Exception as error:
                failures.append(f"{case.name}, with {site.size.pins} pins: {error!r:.1000}")
                print(f"FAIL  {failures[-1]}", file=sys.stderr, flush=True)

    for site in sites:
        for note in site.notes:
            say(f"with {site.size.pins} pins: {note}")
    return costs


def print_growth(large: dict[str, Cost], small: dict[str, Cost]) -> None:
    growth = {name: max(large[name].seconds, FLOOR_SECONDS) / max(small[name].seconds, FLOOR_SECONDS) for name in small.keys() & large}
    say("growth  a tenth: s      CPU    MiB   large: s      CPU    MiB")
    for name in sorted(growth, key=growth.__getitem__, reverse=True):
        say(f"{growth[name]:6.1f}    {small[name]}   {large[name]}  {name}")


def main() -> None:
    parser = argparse.ArgumentParser(description="Runs every interface on a large cluster.")
    parser.add_argument("--scale", type=float, default=1, help="the size of the larger cluster; 1 has 100,000 pins")
    parser.add_argument("--once", action="store_true", help="leave out the smaller cluster")
    parser.add_argument("--subjects", nargs="+", choices=SUBJECTS, default=SUBJECTS, help="run only these cases")
    args = parser.parse_args()

    cases = []
    for subject in SUBJECTS:
        known = len(CASES)
        importlib.import_module(f".{subject}", __package__)
        cases += CASES[known:] if subject in args.subjects else []

    failures: list[str] = []
    with ExitStack() as stack:
        clients = prepare_clients(Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="size-"))))
        sites = []
        for scale in [args.scale] if args.once else [args.scale, args.scale / 10]:
            folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="size-"))
            sites.append(stack.enter_context(closing(Site(Path(folder), Size.at(scale), clients))))
            build(sites[-1], failures)

        costs = run_cases(sites, cases, failures)
        if not args.once:
            print_growth(*costs)

    for failure in dict.fromkeys(failures):
        say(f"FAIL  {failure}")
    say(f"size: {len(costs[0])} cases passed, {len(failures)} failed")
    sys.exit(bool(failures))
