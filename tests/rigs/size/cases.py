"""The registry of cases. A case is named by the entry of an interface that it runs, such as `ipfs-kit task ls`,
`GET /api/v2/tasks`, `python tasks`, `js waitTask` or `mcp list_jobs`. Text after a colon tells cases of one entry apart."""

from collections.abc import Callable
from dataclasses import dataclass

from .site import Site

type Run = Callable[[Site], object]


@dataclass(frozen=True)
class Case:
    name: str
    run: Run
    # Runs before the measurement.
    prepare: Run | None

    @property
    def entry(self) -> str:
        return self.name.split(":")[0]


CASES: list[Case] = []


def case(name: str, run: Run, prepare: Run | None = None) -> None:
    CASES.append(Case(name, run, prepare))


def measured(name: str, prepare: Run | None = None) -> Callable[[Run], Run]:
    """As `case`, for a function."""

    def register(run: Run) -> Run:
        case(name, run, prepare)
        return run

    return register


def has_all(found: int, expected: int) -> None:
    """Earlier cases may have added some."""
    assert found >= expected, f"only {found} of {expected} are listed"
