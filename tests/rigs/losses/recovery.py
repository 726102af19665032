"""Recovery and restore of content of which the bucket has only a part."""

import json
from pathlib import Path

from garage import MIB, Bucket, eventually, random_file, request
from tier_steps import DIGESTS, add, reads

from .steps import FILE_BYTES, Cases, Tiered, missing_paths

CASES = Cases()
# Files of 1 MiB for a disk of 8 MiB.
NAMES = [f"dir/{number:02}" for number in range(24)]


def recovers_by_path(s3: Bucket, root: str) -> None:
    new = Tiered(s3, "new")
    report = new.failure("tier recover cold")
    assert report["incomplete"] == [root], report
    new.ok("repo gc")
    assert len(new.ok(f"--offline ls --size=false --resolve-type=false {root}/dir").splitlines()) == len(NAMES)

    missing = missing_paths(report["missing"])[root]
    assert 0 < len(missing) <= len(NAMES) - 4, missing
    for path in (f"{root}/{name}" for name in NAMES):
        if path in missing:
            assert new.run(f"--offline cat {path}").returncode != 0, f"{path} is not missing"
        else:
            reads(new, path)

    new.ok(f"pin rm {root}")
    new.ok("repo gc")
    assert not s3.objects(new.folder)


@CASES.add
def a_folder_that_a_daemon_has_partly_archived_recovers_by_path(s3: Bucket) -> None:
    node = Tiered(s3, storage_max="8MiB")
    node.start()
    root = node.add_folder(NAMES, MIB)
    node.ok(f"pin add --name photos {root}")
    eventually("the list has the pin", lambda: any(b"photos" in data for data in s3.contents(f"{node.folder}/pins").values()))
    node.kill()
    recovers_by_path(s3, root)


@CASES.add
def a_folder_that_a_command_has_partly_archived_recovers_by_path(s3: Bucket) -> None:
    recovers_by_path(s3, Tiered(s3, storage_max="8MiB").add_folder(NAMES, MIB))


@CASES.add
def a_recovery_says_that_the_list_of_pins_is_outdated(s3: Bucket) -> None:
    node = Tiered(s3)
    listed, _ = node.add_archived()
    old_list = s3.contents(f"{node.folder}/pins")
    unlisted, _ = node.add_archived()
    s3.put(old_list)

    new = Tiered(s3, "new")
    report = new.failure("tier recover cold")
    assert report["is_list_outdated"] and report["unlisted_blocks"] == 4, report
    new.ok(f"--offline pin add {unlisted}")
    new.is_sound(listed, unlisted)


@CASES.add
def a_recovery_finds_the_pins_that_commands_have_changed(s3: Bucket) -> None:
    node = Tiered(s3)
    root = node.add_folder(["kept", "dropped"])
    node.archive()
    node.ok(f"pin add {root}/kept")
    node.ok(f"pin rm {root}")

    new = Tiered(s3, "new")
    new.run("tier recover cold")
    assert new.pins() == node.pins(), new.pins()
    assert root not in new.pins()


def with_lazy_entry(s3: Bucket) -> tuple[Tiered, str]:
    """A node whose files tree has the archived `/mine` and only the first block of `/lazy`, and the tree's CID."""
    node = Tiered(s3)
    digest = random_file("file", FILE_BYTES)
    node.ok("files write --create /mine file")
    node.archive()

    remote = add(node, FILE_BYTES, "--no-pin")
    node.ok(f"block rm {node.ok(f'refs {remote}')}")
    node.ok(f"files cp --lazy /ipfs/{remote} /lazy")
    node.ok("tier archive --all")

    root = node.ok("files stat --hash /")
    DIGESTS[f"{root}/mine"] = digest
    return node, root


@CASES.add
def a_files_tree_with_a_lazy_entry_is_recovered_as_incomplete(s3: Bucket) -> None:
    _, root = with_lazy_entry(s3)
    new = Tiered(s3, "new")
    report = new.failure("tier recover cold")
    assert missing_paths(report["missing"]) == {root: [f"{root}/lazy"]} and report["missing"][0]["name"] == "files", report
    new.ok("repo gc")
    reads(new, f"{root}/mine")


@CASES.add
def a_files_tree_with_a_lazy_entry_is_restored_as_incomplete(s3: Bucket) -> None:
    node, root = with_lazy_entry(s3)
    node.fails("tier restore --all", f"{root}/lazy")
    s3.delete(*s3.objects(node.folder))
    reads(node, f"{root}/mine")


def with_lost_file(s3: Bucket) -> tuple[Tiered, str]:
    """A node with an archived folder of which the pack with a leaf of `dir/lost` is deleted, and the folder's CID."""
    node = Tiered(s3)
    root = node.add_folder(["dir/lost", "dir/kept"])
    leaf = node.ok(f"refs {root}/dir/lost").split()[0]
    pack = node.archive(leaf)
    node.ok("tier archive --all")
    s3.delete(pack)
    return node, root


@CASES.add
def a_recovery_names_the_file_of_a_lost_pack(s3: Bucket) -> None:
    _, root = with_lost_file(s3)
    new = Tiered(s3, "new")
    new.fails("tier recover cold", f"{root}/dir/lost")
    new.ok("repo gc")

    new.ok("add folder/dir/lost")
    new.ok(f"--offline pin add {root}")
    new.is_sound(f"{root}/dir/lost", f"{root}/dir/kept")


@CASES.add
def a_restore_names_the_file_of_a_lost_pack_and_restores_the_rest(s3: Bucket) -> None:
    node, root = with_lost_file(s3)
    node.fails("tier restore --all", f"incomplete {root}")
    s3.delete(*s3.objects(node.folder))
    reads(node, f"{root}/dir/kept")

    node.start()
    reply = request(node.api, "POST", "/api/v2/tiers/restore", json.dumps({"cids": [root]}), {"Content-Type": "application/json"})
    error = reply.read().decode()
    assert reply.status >= 400 and f"{root}/dir/lost" in error and "dir/kept" not in error, error


@CASES.add
def a_loss_in_the_bucket_spares_the_paths_of_local_files(s3: Bucket) -> None:
    node = Tiered(s3)
    root = node.add_folder(["dir/archived", "dir/local"])
    node.ok(f"files cp /ipfs/{root} /tree")
    node.archive(node.ok(f"resolve /ipfs/{root}/dir/archived"))
    s3.delete(*s3.objects(node.folder, ""))

    assert missing_paths(node.failure("tier check")["affected"])[root] == [f"{root}/dir/archived"]
    reads(node, f"{root}/dir/local")
    node.ok("files mkdir /tree/new")


@CASES.add
def a_check_replaces_lost_copies_of_a_sharded_folder(s3: Bucket) -> None:
    node = Tiered(s3)
    Path("folder").mkdir()
    for number in range(1200):
        Path("folder", f"{number:0200}").write_text("local")
    root = node.add_folder(["archived"])
    node.archive(node.ok(f"resolve /ipfs/{root}/archived"))
    s3.delete(*s3.objects(node.folder, ".links"))
    assert node.json("tier check")["repaired"]

    new = Tiered(s3, "new")
    [pin] = new.failure("tier recover cold")["missing"]
    assert len(pin["missing"]) == 100 and pin["has_more"], pin
    assert new.json("tier status")["incomplete"] == [root]
    reads(new, f"{root}/archived")

    node.ok(f"pin rm {root}")
    node.ok("repo gc")
    assert not s3.objects(node.folder, ".links")


@CASES.add
def a_folder_in_two_tiers_is_recovered_in_either_order(s3: Bucket) -> None:
    node = Tiered(s3)
    root = node.add_folder(["one", "two"])
    node.archive(node.ok(f"resolve /ipfs/{root}/one"))
    add_warm = node.tier_add(s3).replace("cold", "warm", 1).replace(node.prefix, f"{node.prefix}-warm")
    node.ok(add_warm)
    node.ok("tier archive --all")
    folders = {tier["name"]: tier["folder"] for tier in node.json("tier ls")["tiers"]}

    for first, second in [("cold", "warm"), ("warm", "cold")]:
        new = Tiered(s3, first)
        new.ok(add_warm)
        new.failure(f"tier recover {first} --from {folders[first]}")
        new.ok("repo gc")
        new.ok(f"tier recover {second} --from {folders[second]}")
        new.is_sound(f"{root}/one", f"{root}/two")


@CASES.add
def clearing_the_cache_keeps_the_last_copy_of_a_lost_block(s3: Bucket) -> None:
    node = Tiered(s3, cache_disk_size="16MiB")
    cid, pack = node.add_archived()
    reads(node, cid)
    s3.delete(pack)

    node.ok("cache clear")
    node.is_sound(cid)


@CASES.add
def an_add_on_a_copy_of_a_repo_does_not_rely_on_the_packs_of_the_original(s3: Bucket) -> None:
    node = Tiered(s3)
    cid, pack = node.add_archived()
    node.snapshot("copy")
    node.env["IPFS_KIT_PATH"] = str(Path("copy").absolute())

    node.ok("add file")
    s3.delete(pack)
    reads(node, cid)
