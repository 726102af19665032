"""Gathers pinned files in a folder, pins that, and removes the files' pins at once. Their copies are the new pin's only source."""

import functools
import time
import uuid

from ..blocks import digest, stored_blocks
from ..content import Content, Files, in_files_tree, raw_cid
from ..harness import COPIES, expect, until
from ..model import Hold
from .base import Action, Workload

OWNER = "curator"
# So many that some have no holder in common with the folder.
FILES = 16
# Each file has two leaves, which `files cp` does not fetch.
LEAF_BYTES = 4 << 10
# Several times `storage.reclaim_after`.
STALL_SECONDS = 10


class Gathered(Workload):
    PAUSE = 8.0

    def prepare(self) -> None:
        self.hold: Hold | None = None
        # Only before the first fault, which could make the change of the rate arrive after its reversal.
        self.pin_folder(stalls=True)

    def actions(self) -> list[Action]:
        return [self.gather]

    def gather(self) -> None:
        self.pin_folder(stalls=False)

    def remove_all(self) -> None:
        self.insist([], lambda: self.member().post("cluster/pins/rm", {"cids": [], "owner": OWNER, "all": True}))

    def pin_folder(self, stalls: bool) -> None:
        """With `stalls`, the copy outlasts the grace time of the removed pins, as a large one would."""
        leecher = self.cluster.leecher
        files = {f"file-{number}": self.random.randbytes(2 * LEAF_BYTES) for number in range(FILES)}
        sources = self.pin_files(files)

        path = f"/{uuid.uuid4().hex}"
        leecher.post(f"/api/v0/files/mkdir?arg={path}")
        for name, cid in sources.items():
            self.insist([], functools.partial(leecher.post, f"/api/v0/files/cp?arg=/ipfs/{cid}&arg={path}/{name}&force=true"))
        root = leecher.post(f"/api/v0/files/stat?arg={path}")["Hash"]

        if stalls:
            self.cluster.manage("config", key="pins.copy_rate", value="1KiB")
        asked_at = time.monotonic()
        self.pin([root])
        self.unpin(list(sources.values()))
        if stalls:
            time.sleep(STALL_SECONDS)
            self.cluster.manage("config", key="pins.copy_rate", value="100MiB")

        until(f"check 1: copies of {root} from the removed pins of its files", lambda: self.is_copied(root))
        leecher.post(f"/api/v0/files/rm?arg={path}&force=true")
        self.replace_hold(Hold(f"the {OWNER}", root, Content(root, files)), asked_at)

    def pin_files(self, files: Files) -> dict[str, str]:
        """Leaves the cluster with the only copies of the leaves. Returns the CID of each file."""
        leecher = self.cluster.leecher
        with in_files_tree(leecher, files, LEAF_BYTES) as content:
            cids = {name: leecher.post(f"/api/v0/files/stat?arg=/ipfs/{content.cid}/{name}")["Hash"] for name in files}
            leaves = [raw_cid(leaf) for data in files.values() for leaf in (data[:LEAF_BYTES], data[LEAF_BYTES:])]
            self.model.blocks.update(dict.fromkeys(leaves, content.cid))

            self.pin(list(cids.values()))
            for cid in cids.values():
                until(f"the first copies of {cid}", functools.partial(self.is_copied, cid))

        def has_no_leaves() -> None:
            leecher.post("/api/v0/repo/gc?silent=true")
            expect(stored_blocks(leecher).isdisjoint(map(digest, leaves)), "the leecher still stores some")

        until("the collection of the files' leaves", has_no_leaves)
        return cids

    def replace_hold(self, hold: Hold, asked_at: float) -> None:
        self.promise(hold, asked_at)
        old, self.hold = self.hold, hold
        if old:
            self.model.release(old)
            self.unpin([old.root])

    def pin(self, cids: list[str]) -> None:
        self.insist(cids, lambda: self.member().post("cluster/pins", {"cids": cids, "owner": OWNER}))

    def unpin(self, cids: list[str]) -> None:
        self.insist([], lambda: self.member().post("cluster/pins/rm", {"cids": cids, "owner": OWNER}), done_if=404)

    def is_copied(self, cid: str) -> None:
        status = self.member().get(f"cluster/pins/status?cid={cid}&wait_ms=5000")
        expect(status["complete"] >= COPIES, status)
