"""Repos and buckets of the release that IPFS_KIT_RELEASED names."""

import os

from garage import KIT, Bucket
from tier_steps import add, reads

from .steps import FILE_BYTES, Cases, Tiered, flip_byte, missing_paths, recovered

CASES = Cases()
PROGRAM = os.environ.get("IPFS_KIT_RELEASED") and os.path.abspath(os.environ["IPFS_KIT_RELEASED"])


def upgraded(s3: Bucket) -> tuple[Tiered, dict[str, str]]:
    """A repo that today's build has not opened yet, and the pack of each of its pins."""
    node = Tiered(s3, program=PROGRAM)
    packs = dict(node.add_archived(f"--pin-name={name}") for name in ("photos", "letters", "music"))
    node.program = KIT
    return node, packs


@CASES.add
def reading_and_checking_leave_the_objects_of_a_release_unchanged(s3: Bucket) -> None:
    node, packs = upgraded(s3)
    before = s3.contents(node.folder)
    reads(node, *packs)
    assert s3.contents(node.folder) == before

    node.ok("repo verify")
    node.start().ok("pin verify")
    node.is_sound(*packs)
    after = s3.contents(node.folder)
    # The first release with tiers wrote no such object.
    if (owner := f"{node.folder}/owner") not in before:
        after.pop(owner, None)
    assert after == before


@CASES.add
def a_new_node_recovers_the_folder_of_a_release(s3: Bucket) -> None:
    node, packs = upgraded(s3)
    before = s3.contents(node.folder)
    new = recovered(s3, node)
    new.is_sound(*packs)
    assert "photos" in new.ok("pin ls --names") and s3.contents(node.folder) == before


@CASES.add
def the_repo_of_a_release_archives_restores_and_reclaims(s3: Bucket) -> None:
    node, packs = upgraded(s3)
    kept, restored, dropped = packs
    added, pack = node.add_archived()
    node.ok(f"tier restore {restored}")
    node.ok(f"pin rm {dropped}")
    node.ok("repo gc")
    assert s3.objects(node.folder).keys() == {packs[kept], pack}
    node.is_sound(kept, restored, added)

    # The folder now has packs of both builds.
    node.archive()
    recovered(s3, node).is_sound(kept, restored, added)


@CASES.add
def damage_from_before_the_upgrade_is_found(s3: Bucket) -> None:
    node, packs = upgraded(s3)
    kept, deleted, changed = packs
    s3.delete(packs[deleted])
    flip_byte(s3, packs[changed])
    assert deleted in missing_paths(node.failure("tier check")["affected"])
    assert missing_paths(node.failure("tier check --read-data 100")["affected"]).keys() == {deleted, changed}

    node.ok("add file")
    node.ok(f"pin rm {deleted}")
    node.ok("repo gc")
    node.is_sound(kept, changed)


@CASES.add
def a_snapshot_from_before_the_upgrade_only_reads(s3: Bucket) -> None:
    node, _ = upgraded(s3)
    node.snapshot("snapshot")
    node.add_archived()
    before = s3.contents(node.folder)

    node.roll_back("snapshot")
    node.fails(f"tier archive {add(node, FILE_BYTES)}", "newer")
    assert s3.contents(node.folder) == before
