"""Snapshots, clones and copies of a repo neither overwrite nor delete what is newer."""

import json
import shutil

from garage import Bucket, eventually
from tier_steps import add, alerts, reads

from .steps import FILE_BYTES, Cases, Tiered, recovered

CASES = Cases()


def rolled_back(s3: Bucket) -> tuple[Tiered, str, str]:
    """A restored repo, the pin from before its snapshot, and the pin that only the bucket knows."""
    node = Tiered(s3)
    older, _ = node.add_archived()
    node.snapshot("snapshot")
    newer, _ = node.add_archived()
    node.roll_back("snapshot")
    return node, older, newer


@CASES.add
def a_restored_snapshot_only_reads(s3: Bucket) -> None:
    node, older, newer = rolled_back(s3)
    before = s3.contents(node.folder)
    local = add(node.start(), 9)
    eventually("the daemon reacts", lambda: alerts(node) or s3.contents(node.folder) != before)
    assert alerts(node) == ["tier-denied"] and "newer" in node.ok("tier status")
    reads(node, older)

    node.run(node.tier_add(s3))
    node.fails(f"tier archive {local}", "newer")
    assert node.failure("tier check")["problems"]
    node.ok(f"pin rm {older}")
    node.run("repo gc")
    node.kill()

    assert s3.contents(node.folder) == before
    recovered(s3, node).is_sound(older, newer)


@CASES.add
def no_first_command_of_a_restored_snapshot_changes_the_bucket(s3: Bucket) -> None:
    node, older, _ = rolled_back(s3)
    before = s3.contents(node.folder)
    for lines in [["add file", "tier archive --all"], [f"pin rm {older}", "repo gc"], ["tier restore --all", "tier rm cold"]]:
        node.roll_back("snapshot")
        for line in lines:
            node.run(line)
            assert s3.contents(node.folder) == before, f"{line} has changed the bucket"


@CASES.add
def a_restored_snapshot_recovers_into_a_new_folder(s3: Bucket) -> None:
    node, older, newer = rolled_back(s3)
    before = s3.contents(node.folder)
    local = add(node, 9)
    node.ok("tier recover cold")
    assert node.pins() == {older, newer, local}

    node.ok("tier archive --all")
    node.ok("repo gc")
    assert s3.contents(node.folder) == before

    s3.delete(*before)
    node.is_sound(older, newer, local)
    recovered(s3, node).is_sound(older, newer, local)


@CASES.add
def a_restored_snapshot_recovers_what_was_repacked(s3: Bucket) -> None:
    node = Tiered(s3)
    kept = add(node, FILE_BYTES)
    dropped = add(node, 3 * FILE_BYTES)
    pack = node.archive()
    node.ok(f"pin rm {dropped}")
    node.snapshot("snapshot")
    node.ok("repo gc")
    assert pack not in s3.objects(node.folder)
    # Without a daemon, `pin rm` does not save the list of pins.
    node.ok("tier archive --all")

    node.roll_back("snapshot")
    before = s3.contents(node.folder)
    peer = node.tier()["folder"].split("-")[0]
    node.ok(f"tier recover cold --from {peer}")
    node.ok("repo gc")
    node.is_sound(kept)
    assert s3.contents(node.folder) == before


@CASES.add
def a_copy_of_the_repo_gets_a_folder_of_its_own(s3: Bucket) -> None:
    original = Tiered(s3)
    cid, _ = original.add_archived()
    before = s3.contents(original.folder)
    copy = Tiered(s3, "copy")
    shutil.rmtree("copy")
    original.snapshot("copy")
    assert alerts(copy) == ["tier-denied"]

    copy.use(s3)
    reads(copy, cid)
    copy.ok(f"pin rm {cid}")
    copy.ok("repo gc")
    assert s3.contents(original.folder) == before
    assert not s3.objects(copy.folder)

    for node in (copy, original):
        node.is_sound(node.add_archived()[0])
    reads(original, cid)


@CASES.add
def of_a_clone_and_its_original_only_the_first_writer_continues(s3: Bucket) -> None:
    # The two take turns in one folder: a cloned disk has the same inode.
    node = Tiered(s3)
    shared, _ = node.add_archived()
    node.snapshot("original")
    own, _ = node.add_archived()
    node.snapshot("clone")
    before = s3.contents(node.folder)

    # More attempts than the clone has made changes must not overtake its generation.
    node.roll_back("original")
    for _ in range(4):
        node.fails(f"tier archive {add(node, 9)}", "newer")
    node.ok(f"pin rm {shared}")
    node.run("repo gc")
    assert s3.contents(node.folder) == before

    node.roll_back("clone")
    node.is_sound(shared, own, node.add_archived()[0])


@CASES.add
def a_running_daemon_notices_that_its_clone_has_written(s3: Bucket) -> None:
    node = Tiered(s3)
    shared, _ = node.add_archived()
    node.snapshot("original")
    before = s3.contents(node.folder)
    node.add_archived()
    written = s3.contents(node.folder)

    # Only one repo at a time can have the inode, so the clone's writes are replayed beside the daemon.
    s3.delete(*written)
    s3.put(before)
    node.roll_back("original")
    node.start().ok("tier check")
    s3.put(written)

    node.ok(f"pin rm {shared}")
    node.run("repo gc")
    node.fails(f"tier archive {add(node, 9)}", "newer")
    assert s3.contents(node.folder) == written and alerts(node) == ["tier-denied"]


@CASES.add
def the_owner_rewrites_a_deleted_old_or_garbled_owner_object(s3: Bucket) -> None:
    node = Tiered(s3)
    first, _ = node.add_archived()
    key = f"{node.folder}/owner"
    old = {key: s3.call("GET", key).read()}
    node.snapshot("snapshot")

    for damage in (lambda: s3.delete(key), lambda: s3.put(old), lambda: s3.put({key: b"garbled"})):
        damage()
        node.add_archived()
        damage()
        assert node.json("tier check")["repaired"]
        node.is_sound(first)

    node.roll_back("snapshot")
    node.fails(f"tier archive {add(node, 9)}", "newer")


@CASES.add
def a_snapshot_only_reads_also_without_an_owner_object(s3: Bucket) -> None:
    node, older, newer = rolled_back(s3)
    s3.delete(f"{node.folder}/owner")
    node.fails(f"tier archive {add(node, 9)}", "newer")
    recovered(s3, node).is_sound(older, newer)


@CASES.add
def a_snapshot_with_the_owner_object_of_its_day_deletes_no_newer_pack(s3: Bucket) -> None:
    node = Tiered(s3)
    older, _ = node.add_archived()
    node.snapshot("snapshot")
    old_owner = s3.contents(f"{node.folder}/owner")
    newer, _ = node.add_archived()

    node.roll_back("snapshot")
    s3.put(old_owner)
    node.run(f"tier archive {add(node, 9)}")
    node.run("repo gc")

    new = Tiered(s3, "new")
    report = json.loads(new.run("tier recover cold --format json").stdout)
    assert newer in new.pins() or report["unlisted_blocks"] == 4, report
    reads(new, older, newer)
