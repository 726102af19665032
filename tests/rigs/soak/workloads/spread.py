"""Keeps a folder that is larger than any member's disk, and updates it to versions that share most of its parts."""

import time

from ..blocks import blocks_below, digest, stored_blocks
from ..buckets import move
from ..content import Files, in_files_tree
from ..harness import COPIES, DISK_BYTES, Failed, Node, expect, require, until
from ..model import Hold
from .base import Action, Unacknowledged, Workload

OWNER = "collector"
# Few blocks keep the run light.
BLOCK_BYTES = 256 << 10
# Its part is cut again.
LARGE_FILE_BYTES = 5 << 20
SMALL_FILE_BYTES = 2 * BLOCK_BYTES
SMALL_FILES = [f"small-{number}" for number in range((DISK_BYTES - LARGE_FILE_BYTES) // SMALL_FILE_BYTES + 2)]


class Spread(Workload):
    PAUSE = 5.0

    def prepare(self) -> None:
        until("a cluster that can keep parts", self.cluster.can_keep_parts)
        files = {name: self.random.randbytes(SMALL_FILE_BYTES) for name in SMALL_FILES}
        # Some of its blocks are those of other workloads' folders.
        files["shared"] = self.new_files()["shared"]
        self.hold = self.pin(files | {"large": self.random.randbytes(LARGE_FILE_BYTES)}, None)

    def actions(self) -> list[Action]:
        # Members with tiers would keep a new version whole.
        return [self.archive_file, self.read_file] if self.cluster.s3 else [self.update, self.read_file]

    def update(self) -> None:
        files = dict(self.hold.content.files)
        name = self.random.choice(["large", self.random.choice(SMALL_FILES)])
        files[name] = self.random.randbytes(32) + files[name][32:]
        self.hold = self.pin(files, self.hold)

    def read_file(self) -> None:
        name = self.random.choice(list(self.hold.content.files))
        until(f"check 1: {name} of {self.hold}", lambda: self.read_through(self.member(), name))

    def archive_file(self) -> None:
        """Exposes a part to the faults of a bucket."""
        name = self.random.choice(SMALL_FILES)
        try:
            cid = self.cluster.leecher.post(f"/api/v0/files/stat?arg=/ipfs/{self.hold.root}/{name}")["Hash"]
            for node in self.cluster.workers:
                if node.is_running and digest(cid) in stored_blocks(node) and move(node, "archive", cid):
                    return
        except Failed as error:
            # Members may be away, and the part may move.
            raise Unacknowledged(error) from None
        raise Unacknowledged(f"no worker has archived a block of {name}")

    def check(self) -> None:
        """All of it reads back through one member, without the leecher's blocks."""
        self.cluster.leecher.post("/api/v0/repo/gc?silent=true")
        node = self.member()
        for name in self.hold.content.files:
            self.read_through(node, name)

        listed = set(self.read(f"cluster/pins?owner={OWNER}")["cids"])
        require(listed - self.model.doubtful <= {self.hold.root} <= listed, f"{listed} are listed in place of {self.hold}")

    def remove_all(self) -> None:
        self.insist([], lambda: self.member().post("cluster/pins/rm", {"cids": [], "owner": OWNER, "all": True}))

    def read_through(self, node: Node, name: str) -> None:
        data = self.hold.content.files[name]
        read = node.request("POST", f"/api/v0/cat?arg={self.hold.root}/{name}", None, {})
        require(data.startswith(read), f"check 1: {node} returns other bytes for {name} of {self.hold}")
        expect(read == data, f"{node} returns only {len(read)} bytes of {name}")

    def pin(self, files: Files, old: Hold | None) -> Hold:
        leecher = self.cluster.leecher
        with in_files_tree(leecher, files, BLOCK_BYTES) as content:
            root = content.cid
            refs = [line["Ref"] for line in leecher.lines("POST", f"/api/v0/refs?arg={root}&recursive=true")]
            self.model.blocks.update(dict.fromkeys(refs, root))

            if old:
                self.model.release(old)
                body = {"from": old.root, "to": root, "owner": OWNER}
                self.insist([old.root, root], lambda: self.member().post("cluster/pins/update", body), done_if=404)
            else:
                self.insist([root], lambda: self.member().post("cluster/pins", {"cids": [root], "owner": OWNER}))

            asked_at = until(f"the first copies of {root}", lambda: self.is_copied(root))
            hold = Hold(f"the {OWNER}", root, content, spread_blocks=blocks_below(root, refs))
            self.promise(hold, asked_at)
        return hold

    def is_copied(self, root: str) -> float:
        """Returns when it has asked."""
        asked_at = time.monotonic()
        status = self.member().get(f"cluster/pins/status?cid={root}&wait_ms=5000")
        expect(status["complete"] >= COPIES, status)
        return asked_at
