"""What notices a loss, and what it reports."""

import json
from collections.abc import Callable
from pathlib import Path

from garage import Bucket, Node, eventually, request
from s3_servers import Answer, Front
from tier_steps import add, alerts, reads

from .steps import FILE_BYTES, Cases, Tiered, flip_byte, missing_paths, recovered

CASES = Cases()


@CASES.add
def the_alert_outlasts_restarts_until_the_object_is_back(s3: Bucket) -> None:
    node = Tiered(s3)
    cid, pack = node.add_archived()
    saved = s3.contents(pack)
    s3.delete(pack)
    node.fails(f"--offline cat {cid}", "is damaged")
    assert alerts(node) == ["tier-damaged"]

    # The pin still needs the blocks, so their places have to outlast a collection.
    node.run("repo gc")
    assert alerts(node.start()) == ["tier-damaged"]
    node.kill()
    assert alerts(node.start()) == ["tier-damaged"]

    s3.put(saved)
    eventually("the alert closes", lambda: not alerts(node))
    node.kill()
    node.is_sound(cid)


@CASES.add
def a_pack_in_glacier_is_absent_until_it_is_thawed(s3: Bucket) -> None:
    front = Front(s3)
    node = Tiered(front, tier_check_interval="1s")
    cid, pack = node.add_archived()
    # Listings and HEAD still show a frozen object.
    front.refusal = lambda method, path: "InvalidObjectState" if method == "GET" and path.endswith(pack) else None
    node.fails(f"--offline cat {cid}", "Glacier")

    front.requests.clear()
    node.start()
    eventually("the daemon tries again", lambda: sum(line.endswith(pack) for line in front.requests) >= 3)
    assert alerts(node) == ["tier-damaged"] and pack in s3.objects(node.folder)

    front.heal()
    eventually("the alert closes", lambda: not alerts(node))
    node.is_sound(cid)


@CASES.add
def a_check_finds_that_the_oldest_packs_are_frozen(s3: Bucket) -> None:
    front = Front(s3)
    node = Tiered(front)
    frozen = dict(node.add_archived() for _ in range(2))
    recent, _ = node.add_archived()
    front.refusal = lambda method, path: "InvalidObjectState" if method == "GET" and path.endswith(tuple(frozen.values())) else None

    report = node.failure("tier check")
    assert missing_paths(report["affected"]).keys() == frozen.keys(), report
    assert report["damaged"] and all("Glacier" in pack["reason"] for pack in report["damaged"]), report
    reads(node, recent)


@CASES.add
def a_daemon_notices_a_loss_at_its_start_and_by_its_scrub(s3: Bucket) -> None:
    started = Tiered(s3, "started")
    s3.delete(started.add_archived()[1])
    started.start()
    eventually("the start finds the loss", lambda: alerts(started) == ["tier-damaged"])

    scrubbed = Tiered(s3, "scrubbed", storage_scrub_interval="1s")
    scrubbed.start()
    s3.delete(scrubbed.add_archived()[1])
    eventually("the scrub finds the loss", lambda: alerts(scrubbed) == ["tier-damaged"])


@CASES.add
def commands_notice_a_loss_that_they_do_not_read(s3: Bucket) -> None:
    node = Tiered(s3)
    local = add(node, 9)
    node.ok("repo export backup")
    _, pack = node.add_archived()
    saved = s3.contents(pack)
    verified = node.run("repo verify")
    assert verified.returncode == 0 and b"did not read" in verified.stdout + verified.stderr, verified

    for line in ["repo verify", "pin verify", "repo import backup", f"tier restore {local}", node.tier_add(s3)]:
        s3.delete(pack)
        done = node.run(line)
        assert done.returncode == 1 or "verify" not in line, done
        assert alerts(node) == ["tier-damaged"], done
        s3.put(saved)
        node.ok("tier check")


@CASES.add
def one_damaged_block_affects_only_its_pin(s3: Bucket) -> None:
    node = Tiered(s3)
    others = [add(node, FILE_BYTES) for _ in range(2)]
    root = node.add_folder(["dir/bad", "dir/good"])
    node.ok(f"pin add --name photos {root}")
    pack = node.archive()
    flip_byte(s3, pack, "folder/dir/bad")

    report = node.failure("tier check")
    [damaged] = report["damaged"]
    assert damaged["tier"] == "cold" and damaged["object"].endswith(Path(pack).name) and damaged["blocks"] == 1, report
    assert missing_paths(report["affected"]) == {root: [f"{root}/dir/bad"]} and report["affected"][0]["name"] == "photos", report
    node.fails("tier check", f"{root}/dir/bad")
    reads(node, f"{root}/dir/good", *others)

    node.ok("add folder/dir/bad")
    node.is_sound(f"{root}/dir/bad", f"{root}/dir/good", *others)
    assert pack not in s3.objects(node.folder)


@CASES.add
def the_alert_closes_when_the_lost_content_is_collected(s3: Bucket) -> None:
    node = Tiered(s3)
    kept, intact = node.add_archived()
    cid, pack = node.add_archived()
    s3.put({pack: b""})
    assert missing_paths(node.failure("tier check")["affected"]) == {cid: [cid]}

    node.ok(f"pin rm {cid}")
    node.ok("repo gc")
    node.is_sound(kept)
    assert s3.objects(node.folder).keys() == {intact}


@CASES.add
def a_lost_index_loses_nothing_and_is_rewritten(s3: Bucket) -> None:
    node = Tiered(s3)
    cid, _ = node.add_archived()
    [index] = s3.objects(node.folder, ".index")
    saved = s3.contents(index)
    s3.delete(index)
    recovered(s3, node).is_sound(cid)

    assert node.json("tier check --read-data 100")["repaired"]
    assert s3.contents(index) == saved


@CASES.add
def a_check_rewrites_a_lost_or_old_list_of_pins(s3: Bucket) -> None:
    node = Tiered(s3)
    first, _ = node.add_archived()
    old_list = s3.contents(f"{node.folder}/pins")
    second, _ = node.add_archived()

    s3.delete(*old_list)
    assert node.json("tier check")["repaired"]
    recovered(s3, node).is_sound(first, second)

    s3.put(old_list)
    assert node.json("tier check")["repaired"]
    assert not node.json("tier check")["repaired"]
    recovered(s3, node, "newer").is_sound(first, second)


@CASES.add
def read_data_reads_its_share_and_finds_what_a_listing_cannot(s3: Bucket) -> None:
    front = Front(s3)
    node = Tiered(front)
    cids = [node.add_archived()[0] for _ in range(4)]
    pack_bytes = max(s3.objects(node.folder).values())

    for flags, packs in [("", 0), ("--read-data 1", 1), ("--read-data 50", 2), ("--read-data 100", 4)]:
        front.requests.clear()
        front.pack_bytes = 0
        report = node.json(f"tier check {flags}")
        assert (report["packs"], report["read_packs"], report["requests"]) == (4, packs, len(front.requests)), (report, front.requests)
        assert round(report["read_bytes"] / pack_bytes) == round(front.pack_bytes / pack_bytes) == packs, (report, front.pack_bytes)

    # Decay on the server's disk changes neither size nor ETag.
    def decay(forward: Callable[[], Answer]) -> Answer:
        answer = forward()
        return answer and (answer[0], answer[1], answer[2].replace(Path("file").read_bytes()[:64], bytes(64)))

    front.answer = decay
    node.ok("tier check")
    assert list(missing_paths(node.failure("tier check --read-data 100")["affected"])) == cids[-1:]
    assert node.failure("tier check")["damaged"], "a listing has cleared the damage"


@CASES.add
def a_check_over_http_reports_and_refuses_bad_shares(s3: Bucket) -> None:
    node = Tiered(s3)
    cid, pack = node.add_archived()
    s3.delete(pack)
    node.start()

    route = (node.api, "POST", "/api/v2/tiers/check")
    headers = {"Content-Type": "application/json"}
    report = json.load(request(*route, '{"read_data": 100}', headers))
    assert missing_paths(report["affected"]) == {cid: [cid]} and report["damaged"][0]["blocks"] == 4, report

    for share in (101, -1, "all"):
        assert request(*route, json.dumps({"read_data": share}), headers).status == 400, share
        node.fails(f"tier check --read-data={share}", "--read-data")


@CASES.add
def a_refusing_server_is_a_problem_and_no_loss(s3: Bucket) -> None:
    front = Front(s3)
    node = Tiered(front)
    cid, _ = node.add_archived()
    front.refusal = lambda _method, _path: "AccessDenied"
    report = node.failure("tier check")
    assert report["problems"] and not report["damaged"] and not report["affected"], report

    front.heal()
    node.is_sound(cid)


@CASES.add
def a_deleted_bucket_is_the_loss_of_all_packs(s3: Bucket) -> None:
    bucket = s3.new_bucket()
    node = Tiered(bucket)
    cids = [node.add_archived()[0] for _ in range(2)]
    bucket.delete(*bucket.objects("", ""))
    bucket.call("DELETE", "")

    assert missing_paths(node.failure("tier check")["affected"]).keys() == set(cids)
    node.ok("add file")
    reads(node, cids[-1])


@CASES.add
def tier_add_refuses_a_half_copied_bucket(s3: Bucket) -> None:
    node = Tiered(s3)
    target = s3.new_bucket()
    cids = [node.add_archived()[0]]
    target.put(s3.contents(node.folder))
    cids += [node.add_archived()[0] for _ in range(2)]
    node.fails(node.tier_add(target), "lacks")
    node.is_sound(*cids)

    everything = s3.contents(node.folder)
    target.put(everything | {min(s3.objects(node.folder)): b"cut off"})
    node.fails(node.tier_add(target), "lacks")

    target.put(everything)
    node.use(target)
    s3.delete(*everything)
    node.is_sound(*cids, node.add_archived()[0])


@CASES.add
def tier_add_tests_the_server(s3: Bucket) -> None:
    node = Tiered(s3)
    key = f"{node.prefix}/existing"
    s3.put({key: b"old"})
    is_honoured = s3.send("PUT", key, b"new", more_headers={"if-none-match": "*"}).status == 412
    assert node.json(node.tier_add(s3))["conditional_writes"] == node.tier()["conditional_writes"] == is_honoured

    if s3.ca_file:
        Node("distrustful").fails(node.tier_add(s3), "tier.ca_file")
