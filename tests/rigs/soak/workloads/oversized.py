"""Pins a folder whose copies exceed all disks together. It must not take the space of the other workloads, nor leave any behind."""

import time

from ..blocks import digest, stored_blocks
from ..content import upload
from ..harness import DISK_BYTES, MASTERS, WORKERS, Failed, expect, require, until
from .base import Action, Unacknowledged, Workload


class Oversized(Workload):
    PAUSE = 20.0

    def prepare(self) -> None:
        self.content = upload(self.cluster.leecher, {"huge": self.random.randbytes(DISK_BYTES * 5 // 4)}, "pin=true")
        self.model.note_blocks(self.content)

    def actions(self) -> list[Action]:
        return [self.pin_and_remove]

    def pin_and_remove(self) -> None:
        node = until("a member", self.member)
        try:
            # The expiry ends an attempt that arrives after the removal.
            node.post("cluster/pins", {"cids": [self.content.cid], "owner": "greedy", "copies": MASTERS + WORKERS, "expire_in": "30s"})
            # A member that does not get the root block in time cannot know the size, and accepts it.
            time.sleep(5)
            status = node.get(f"cluster/pins/status?cid={self.content.cid}")
            require(not status["complete"], f"check 1: a copy is larger than its disk: {status}")
        except Failed as error:
            if "is too large for this cluster" not in str(error):
                raise Unacknowledged(error) from None
        finally:
            self.remove_all()

    def has_left(self) -> None:
        """Neither a late attempt has pinned the folder, nor does a member store its data."""
        self.remove_all()
        blocks = set(map(digest, self.content.full_blocks()))
        for node in self.cluster.members:
            expect(not blocks & stored_blocks(node), f"{node} has some of its blocks")

    def remove_all(self) -> None:
        self.insist([], lambda: self.member().post("cluster/pins/rm", {"cids": [], "owner": "greedy", "all": True}))
