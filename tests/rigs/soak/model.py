"""What the cluster has promised, by the calls that it has acknowledged.

A promise begins after the reply that gives it, and ends before the call that gives it up is sent. A call that failed has an
unknown outcome: it may take effect at any later time, also after its repetition. So workloads never use a key again that they have
removed, and mark the subject of such a call as doubtful. Doubt allows more outcomes for that subject; it ends no promise.
"""

import dataclasses
from typing import Any

from .content import Content
from .harness import COPIES, history


@dataclasses.dataclass(eq=False)
class Hold:
    """The promise to keep some content."""

    owner: str
    # The CID that the cluster pins: that of the content, or of a block that links to it.
    root: str
    content: Content
    copies: int = COPIES
    # All its blocks, if it is kept in parts.
    spread_blocks: frozenset[bytes] = frozenset()

    def __repr__(self) -> str:
        return f"{self.root} of {self.owner}"


class Model:
    def __init__(self) -> None:
        self.holds: list[Hold] = []
        # The CIDs, names and IDs that calls with an unknown outcome were about.
        self.doubtful: set[str] = set()
        # Every large block that the cluster was given, with the last folder that had it.
        self.blocks: dict[str, str] = {}
        # Workers keep the small result of each task for two hours.
        self.tasks = 0

    def whole_folders(self) -> list[Hold]:
        """The holds that are neither spread nor the results of jobs."""
        return [hold for hold in list(self.holds) if not hold.spread_blocks and hold.content.full_blocks()]

    def note_blocks(self, content: Content) -> None:
        self.blocks.update(dict.fromkeys(content.full_blocks(), content.cid))

    def promise(self, hold: Hold) -> None:
        history.info("promised: %s copies of %s", hold.copies, hold)
        self.holds.append(hold)

    def release(self, hold: Hold) -> None:
        history.info("released: %s", hold)
        self.holds.remove(hold)


class Register:
    """A value with one writer, such as a setting or an alias."""

    def __init__(self) -> None:
        self.acknowledged: Any = None
        self.doubtful: set[Any] = set()

    def write(self, value: Any, is_doubtful: bool) -> None:
        """Notes an acknowledged write. It is doubtful if an earlier attempt may still arrive."""
        self.acknowledged = value
        if is_doubtful:
            self.doubtful.add(value)

    def allows(self, value: Any) -> bool:
        return value == self.acknowledged or value in self.doubtful
