"""What all workloads have in common."""

import collections
import contextlib
import itertools
import random
from collections.abc import Callable, Iterator
from typing import Any

from ..checks import Checks
from ..content import Content, Files, in_files_tree, overlapping_files
from ..harness import Failed, Node, expect, history, until
from ..model import Hold

Action = Callable[[], None]


class Unacknowledged(Exception):
    """An action has ended without its effect, as a fault can explain. A run fails if that happens every time."""


class Workload:
    """A client with a thread of its own. It tells the model what it was promised, and the checks do the rest."""

    # Seconds between two actions.
    PAUSE = 2.0

    def __init__(self, checks: Checks, choice: random.Random):
        self.checks = checks
        self.cluster = checks.cluster
        self.model = checks.model
        self.random = choice
        self.numbers = itertools.count(1)
        # How often each action was acknowledged.
        self.done: collections.Counter[str] = collections.Counter()
        # The actions that were tried and never acknowledged, each with its last obstacle.
        self.unproven: dict[str, str] = {}

    def prepare(self) -> None:
        """Runs before the first fault."""

    def actions(self) -> list[Action]:
        """What the client can do next."""
        raise NotImplementedError

    def check(self) -> None:
        """Compares the feature's own lists with what was acknowledged, after the last fault."""

    def remove_all(self) -> None:
        """Removes all that the client has stored, also by calls with an unknown outcome."""

    def step(self) -> None:
        actions = self.actions()
        # Even a short run tries everything.
        untried = [action for action in actions if action.__name__ not in self.done]
        action = self.random.choice(untried or actions)

        history.info("action: %s", action.__name__)
        try:
            action()
        except Unacknowledged as obstacle:
            history.info("unacknowledged: %s", obstacle)
            if action.__name__ not in self.done:
                self.unproven[action.__name__] = str(obstacle)
            return

        self.done[action.__name__] += 1
        self.unproven.pop(action.__name__, None)

    def has_proven_its_actions(self) -> None:
        expect(not self.unproven, dict(self.unproven))
        expect(self.done, "it has completed no action")

    def member(self, among: list[Node] | None = None) -> Node:
        """Any member that runs, which may be cut off. It is not drawn by the seed, because timing decides how often it is."""
        running = [node for node in among or self.cluster.members if node.is_running]
        expect(running, "no member runs")
        return random.choice(running)

    def master(self) -> Node:
        return self.member(self.cluster.masters)

    def read(self, path: str) -> Any:
        return until(path, lambda: self.member().get(path))

    def insist(self, subjects: list[str], call: Callable[[], Any], done_if: int | None = None) -> Any:
        """Repeats a change until it is acknowledged. A failed attempt makes its subjects doubtful.

        `done_if` is the status with which a repetition is refused if an earlier attempt has taken effect; the result is then None.
        """
        has_failed = False

        def attempt() -> Any:
            nonlocal has_failed
            try:
                return call()
            except Failed as error:
                if has_failed and done_if and error.status == done_if:
                    return None
                has_failed = True
                self.model.doubtful.update(subjects)
                raise

        return until(f"a change of {subjects}", attempt)

    def new_files(self) -> Files:
        return overlapping_files(self.random)

    def any_files(self) -> Files:
        """New files, or those that some workload holds already."""
        held = [hold.content.files for hold in self.model.whole_folders()]
        return self.random.choice(held) if self.random.random() < 0.4 and held else self.new_files()

    @contextlib.contextmanager
    def offered(self, files: Files) -> Iterator[Content]:
        """Serves a folder from the leecher. Afterwards it is garbage there, and the cluster is on its own."""
        with in_files_tree(self.cluster.leecher, files) as content:
            self.model.note_blocks(content)
            yield content

    def promise(self, hold: Hold, asked_at: float) -> None:
        """Notes that the reply to a call from `asked_at` has called the content safe."""
        self.checks.acknowledged(hold, asked_at)
        self.model.promise(hold)
