"""The members' S3 tiers on one Garage. Each has its own bucket, so that a bucket counts as a part of one disk."""

import random
import re
from collections.abc import Iterable
from pathlib import PurePath

from garage import Bucket

from .checks import Checks
from .harness import Node, expect, history, until

# Matches a block with the output of `hash` or `word-count`, or the empty file of `nap`.
TASK_RESULT = re.compile(rb'[0-9a-f]{64}  \w+\n|"words":\d+}\n|\A\n\x04\x08\x02\x18\x00\Z')


def indexes_of(packs: list[str], keys: Iterable[str]) -> set[str]:
    names = {PurePath(pack).stem + ".index" for pack in packs}
    return {key for key in keys if PurePath(key).name in names}


def packs_in(contents: dict[str, bytes]) -> list[str]:
    """Those with an index: the upload of any other is not confirmed, or its deletion has begun."""
    return [key for key in contents if key.endswith(".car") and indexes_of([key], contents)]


def bucket_of(node: Node) -> Bucket:
    assert node.bucket, f"{node} has no tier"
    return node.bucket


def move(node: Node, direction: str, root: str) -> int:
    """Archives or restores a DAG, and returns the number of moved blocks."""
    return node.post(f"tiers/{direction}", {"cids": [root]})["blocks"]


def restore_task_results(node: Node) -> None:
    """Workers keep these for two hours, longer than a run. A full disk may archive them like any other content."""
    for line in node.lines("POST", "/api/v0/refs/local"):
        block = node.request("POST", f"/api/v0/block/get?arg={line['Ref']}&offline=true", None, {})
        if TASK_RESULT.search(block):
            move(node, "restore", line["Ref"])


def any_copy(checks: Checks) -> tuple[Node, str]:
    """A member and a root that it holds. Not a job's result: workers keep its blocks for two hours, then without a second copy."""
    holds = checks.model.whole_folders()
    expect(holds, "nothing is held")
    hold = random.choice(holds)

    holders = [node for node in checks.said_to_hold(checks.status(hold)) if node.is_running and node.bucket]
    expect(holders, f"no holder of {hold} runs")
    return random.choice(holders), hold.root


class BucketFaults:
    """Each fault changes the objects of one member, and ends when it has repaired them: until then no other disk may be lost."""

    def __init__(self, checks: Checks, seed: int):
        self.checks = checks
        self.random = random.Random(f"{seed} buckets")
        self.damages = self.random.sample(["deleted", "cut", "overwritten"], 3)
        # A member deletes only the objects that it knows. It may have deleted one of these just before it was written.
        self.written: set[str] = set()

    def damage_objects(self) -> list[Node]:
        """Deletes, cuts and overwrites all packs in turn, and the list of pins. `owner` may vanish too."""
        node, _, contents = until("a member with a new pack", self.with_new_pack)
        node.disturb("has its objects damaged")
        packs = packs_in(contents)
        for key in packs + [key for key in contents if key.endswith("/pins")]:
            self.damage(node, key, contents[key])

        # Without `owner`, a deleted pack that has come back looks like that of a clone, and the member would only read.
        if self.random.random() < 0.5 and not indexes_of(packs, self.written):
            bucket_of(node).delete(*(key for key in contents if key.endswith("/owner")))

        self.await_repair(node, packs)
        return [node]

    def bring_back_old_objects(self) -> list[Node]:
        """Newer packs vanish, deleted ones return, and `pins` and `owner` are old, as after a restore of the bucket."""
        node, old, contents = until("a member with a new pack", self.with_new_pack)
        node.disturb(f"gets its old objects back: {list(old)}")
        newer = [pack for pack in packs_in(contents) if pack not in old]
        bucket_of(node).delete(*newer)
        self.put(node, old)

        self.await_repair(node, newer)
        return [node]

    def with_new_pack(self) -> tuple[Node, dict[str, bytes], dict[str, bytes]]:
        """A member that has moved a copy from one pack to another, and its objects before and after that."""
        node, root = any_copy(self.checks)
        move(node, "archive", root)
        before = bucket_of(node).contents("")

        move(node, "restore", root)
        move(node, "archive", root)
        after = bucket_of(node).contents("")
        expect(set(packs_in(after)) - before.keys(), f"{root} was restored or released meanwhile")
        return node, before, after

    def damage(self, node: Node, key: str, data: bytes) -> None:
        damage = self.damages.pop(0)
        self.damages.append(damage)
        history.info("%s is %s", key, damage)
        if damage == "deleted":
            bucket_of(node).delete(key)
        else:
            self.put(node, {key: data[: len(data) // 2] if damage == "cut" else random.randbytes(len(data))})

    def put(self, node: Node, contents: dict[str, bytes]) -> None:
        self.written.update(contents)
        bucket_of(node).put(contents)

    def await_repair(self, node: Node, packs: list[str]) -> None:
        """A read proves nothing, because memory may serve it. But a pack's index is deleted only when no block needs the pack."""

        def has_replaced_them() -> None:
            left = indexes_of(packs, bucket_of(node).objects("", ".index")) - self.written
            expect(not left, f"it still has {left}")

        until(f"check 1: {node} replaces its damaged packs by itself", has_replaced_them)
        is_sound(node)

    def has_no_packs(self, node: Node) -> None:
        [tier] = node.get("tiers")["tiers"]
        expect(not tier["packs"], tier)
        left = [key for key in bucket_of(node).objects("", "") if key.endswith((".car", ".index")) and key not in self.written]
        expect(not left, f"its bucket has {left}")


def is_sound(node: Node) -> None:
    """Waits until a check of all archived data finds no fault."""

    def check() -> None:
        report = node.post("tiers/check", {"read_data": 100})
        expect(not (report["damaged"] or report["affected"] or report["problems"]), report)

    until(f"check 1: a sound tier on {node}", check)
