"""Moves the copies of all workloads between the members' disks and their buckets."""

import functools
import time

from ..buckets import any_copy, is_sound, move
from ..content import BLOCK_BYTES, Files
from ..harness import COPIES, Failed, Node, expect, until
from ..model import Hold
from .base import Action, Unacknowledged, Workload

OWNER = "archivist"


class Tiers(Workload):
    PAUSE = 1.0

    def prepare(self) -> None:
        self.archived: list[tuple[Node, str]] = []
        # The other workloads may hold nothing for a while.
        self.pin(self.new_files(), COPIES)

    def actions(self) -> list[Action]:
        return [self.archive, self.archive, self.restore] if self.archived else [self.archive]

    def archive(self) -> None:
        def attempt() -> None:
            node, root = any_copy(self.checks)
            if move(node, "archive", root):
                self.archived = [*self.archived[-4:], (node, root)]

        until("an archived copy", attempt)

    def restore(self) -> None:
        node, root = self.archived.pop(0)
        # The copy may have been moved, released or damaged since.
        try:
            if not move(node, "restore", root):
                raise Unacknowledged(f"{node} has restored no block of {root}")
        except Failed as error:
            raise Unacknowledged(error) from None

    def check(self) -> None:
        """Also leaves every member with a pack, which check 3 wants deleted."""
        root = self.pin({"everywhere": self.random.randbytes(BLOCK_BYTES)}, len(self.cluster.members))
        for node in self.cluster.members:
            until(f"a pack on {node}", functools.partial(move, node, "archive", root))
            is_sound(node)

    def remove_all(self) -> None:
        self.insist([], lambda: self.member().post("cluster/pins/rm", {"cids": [], "owner": OWNER, "all": True}))

    def pin(self, files: Files, copies: int) -> str:
        def is_copied() -> None:
            status = self.member().get(f"cluster/pins/status?cid={content.cid}&wait_ms=5000")
            expect(status["complete"] >= copies, status)

        asked_at = time.monotonic()
        with self.offered(files) as content:
            body = {"cids": [content.cid], "owner": OWNER, "copies": copies}
            self.insist([content.cid], lambda: self.member().post("cluster/pins", body))
            until(f"the first copies of {content.cid}", is_copied)
            self.promise(Hold(f"the {OWNER}", content.cid, content, copies), asked_at)
        return content.cid
