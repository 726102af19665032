#!/usr/bin/env python3
"""The S3 tier against Garage: content beyond the limit, kills, faults, recovery. Needs strace.

tier.py [CHECK…]     FULL=1: a node with 256 MiB pins and serves 2 GiB
"""

import itertools
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from garage import KEY, KEY_ID, KIT, MIB, SECRET, Garage, Node, eventually, random_file, request, scope, spawn
from s3_servers import Answer, Front
from tier_steps import add, alerts, matches, passes, reads

LIMIT = (256 if os.environ.get("FULL") == "1" else 8) * MIB


def is_within_limit(node: Node) -> bool:
    return node.json("cache stats")["tiers"][1]["bytes"] <= LIMIT


def a_node_pins_and_serves_eight_times_its_limit() -> None:
    node, peer = (Node(name, storage_max=LIMIT).start().add_tier(S3.address) for name in ("node", "peer"))
    garbage = add(node, MIB // 2, "--no-pin")
    cid = add(node, 8 * LIMIT)
    os.remove("file")
    eventually("the disk is within the limit", lambda: is_within_limit(node))
    reads(node, cid, garbage)
    matches(cid, request(node.gateway, "GET", f"/ipfs/{cid}"))
    assert node.json(f"tier status {cid}")["archived_bytes"] >= 7 * LIMIT and node.hits("s3") > 0
    assert {"peer": f"s3://bucket/{node.folder}", "source": "s3"} in node.json(f"meta locations {cid}")["locations"]
    peer.ok(f"connect {node.swarm}")
    peer.ok(f"pin add {cid}")
    for one in (node, peer):
        eventually("the disk is within the limit", lambda one=one: is_within_limit(one))
        one.kill()
        # A compaction may have been copying a segment.
        assert sum(file.stat().st_size for file in Path(one.name).glob("blocks/*.seg")) <= LIMIT * 1.25
    peer.fails(f"tier restore {cid}", "below the watermark")
    node.ok(f"pin rm {cid}")
    node.ok("repo gc --silent")
    assert not S3.objects(node.folder)
    reads(peer, cid)


def the_policy_spares_hot_content_and_garbage() -> None:
    node = Node("node", storage_max="16MiB").add_tier(S3.address)
    hot, garbage, cold = add(node, MIB), add(node, MIB, "--no-pin"), add(node, MIB)
    reads(node.start(), hot)
    add(node, 36 * MIB)
    assert [node.json(f"tier status {cid}")["archived_blocks"] for cid in (hot, garbage, cold)] == [0, 0, 5]
    node.kill()
    reads(node, add(node, 36 * MIB))


def only_reads_of_archived_data_download_it() -> None:
    front, peer = Front(S3), Node("peer").start()
    node = Node("node", cache_disk_size="8MiB").add_tier(front.address)
    cid, absent = add(node, MIB), add(peer, 9, "--only-hash")
    node.ok(f"tier archive {cid}")
    # Without a daemon, whose checks would be counted too.
    front.requests.clear()
    for line in ["repo gc", "pin ls", f"refs -r {cid}", f"block stat {cid}", f"tier status {cid}"]:
        node.ok(line)
        assert not front.requests, (line, front.requests)

    node.start()
    peer.ok(f"connect {node.swarm}")
    peer.fails(f"--timeout 1s cat {absent}", "")
    for line in ["repo verify", f"pin add {cid}", "tier check"]:
        node.ok(line)
        assert front.pack_bytes < 16, f"{line} reads more than single bytes of the pack"
    reads(node, cid, cid)
    assert [node.hits(tier) for tier in ("s3", "cache", "memory")] == [5, 4, 1]
    node.ok("cache clear")
    node.ok("repo export backup")
    plain = Node("plain")
    plain.ok("repo import backup")
    plain.ok("repo gc")
    reads(plain, cid)


def a_new_node_recovers_from_the_bucket_alone() -> None:
    old = Node("old").start().add_tier(S3.address)
    named, dropped = add(old, MIB, "--pin-name=photos"), add(old, 9)
    old.ok("files write --create /notes file")
    old.ok("tier archive --all")
    saved = S3.call("GET", f"{old.folder}/pins").read()
    old.ok(f"pin rm {dropped}")
    eventually("the list of pins follows", lambda: S3.call("GET", f"{old.folder}/pins").read() != saved)
    local = add(old, 9)
    old.ok(f"tier archive {named}")
    old.kill()
    theirs, new = S3.objects(old.folder, ""), Node("new").add_tier(S3.address)
    new.fails("tier recover cold", f"incomplete {local}")
    pins = new.ok("pin ls --type recursive --names")
    assert named in pins and "photos" in pins and "files" in pins and len(pins.splitlines()) == 2, pins
    new.ok("repo gc")
    assert S3.objects(old.folder, "") == theirs
    old.ok("tier restore --all")
    old.ok("repo gc")
    old.ok("tier rm cold")
    assert not S3.objects(old.folder, "")
    reads(old, named)
    reads(new, named)
    plain = Node("plain")
    Path("pack.car").write_bytes(S3.call("GET", *S3.objects(new.folder)).read())
    plain.ok("dag import --pin-roots=false pack.car")
    reads(plain, named)


def each_fault_gives_an_error_and_an_alert() -> None:
    front, key = Front(S3), Path("key")
    right = "".join(f"export {name}='{value}'\r\n" for name, value in KEY.items())
    key.write_text(right, "utf-16")
    node = Node("node", storage_max="8MiB", cache_memory_size=0, log="debug").start()
    node.add_tier(front.address, "--credentials-file key")
    node.fails(f"tier add other s3://absent --endpoint http://{S3.address} --region garage", "has no bucket")
    events = request(node.api, "GET", "/api/v2/events?topics=alerts")
    faults = [
        ("denied", "refuses access", lambda: key.write_text(right.replace(SECRET, "wrong"))),
        ("throttled", "throttling", lambda: setattr(front, "answer", lambda _: (503, {}, b"<Error><Code>SlowDown</Code></Error>"))),
        ("unreachable", "unreachable", lambda: setattr(front, "answer", lambda _: None)),
    ]
    for name, words, cause in faults:
        archived, local = add(node, 999), add(node, 999)
        node.ok(f"tier archive {archived}")
        cause()
        node.fails(f"cat {archived}", words)
        node.fails(f"tier archive {local}", words)
        reads(node, local)
        assert alerts(node) == [f"tier-{name}"] and f"tier-{name}".encode() in node.run("doctor").stdout
        assert f'tier_alerts{{name="tier-{name}"}} 1'.encode() in request(node.api, "GET", "/metrics").read()
        assert any(b"alert.opened" in line and name.encode() in line for line in itertools.islice(events, 40))
        front.heal()
        key.write_text(right)
        reads(node, archived)
    eventually("the alerts close by themselves", lambda: not alerts(node))
    front.shutdown()
    front.server_close()
    random_file("file", 36 * MIB)
    node.fails("add file", "unreachable")
    reads(node.add_tier(S3.address), archived, local)
    assert "tier-denied" in node.log() and not any(secret in node.log() for secret in KEY.values())


def a_damaged_object_is_reported_and_repaired() -> None:
    node, peer = Node("node").start().add_tier(S3.address), Node("peer").start()
    for damage in ("changed", "cut", "deleted"):
        cid = add(node, MIB)
        node.ok(f"tier archive {cid}")
        [pack] = S3.objects(node.folder)
        data = S3.call("GET", pack).read()
        wrong = {"changed": data[:-99] + bytes(99), "cut": data[:999]}.get(damage)
        S3.call("PUT" if wrong else "DELETE", pack, wrong)
        node.fails(f"--offline cat {cid}", "is damaged")
        assert cid.encode() in node.run("pin verify").stdout and alerts(node) == ["tier-damaged"]
        if damage == "changed":
            node.ok("add file")
        elif damage == "cut":
            S3.call("PUT", pack, data)
            node.ok("tier check")
        else:
            peer.ok("add file")
            node.ok(f"connect {peer.swarm}")
        reads(node, cid)
        eventually(f"the alert for a {damage} pack closes", lambda: not alerts(node))
        node.ok(f"pin rm {cid}")
        node.ok("repo gc")


def a_member_archives_its_copies_and_runs_tasks_on_them() -> None:
    front, master = Front(S3), Node("master").start()
    master.ok("cluster init")
    token = master.json("cluster token create --role worker")["token"]
    worker = Node("worker", storage_max="8MiB", cache_memory_size=0).add_tier(front.address).start("--join", master.swarm, "--token", token)
    Path("text").write_text("three short words")
    large, text = add(master, 12 * MIB), worker.ok("add -Q text")
    master.ok(f"cluster pin add {large}")
    eventually("the worker has its copy", lambda: b"copy of a cluster pin" in worker.run(f"pin rm {large}").stderr)
    worker.ok("tier archive --all")
    worker.ok("repo gc")
    before = worker.hits("s3")
    master.ok(f"task submit word-count {text} --wait")
    assert worker.hits("s3") > before
    front.answer = lambda _: (403, {}, b"")
    worker.fails(f"cat {large}", "refuses access")
    eventually("the leader has the alert", lambda: alerts(master, "cluster alerts") == ["tier-failing"])
    front.heal()
    master.kill()
    reads(worker, large)


def the_metadata_service_is_asked_only_without_other_credentials() -> None:
    service = Front(S3)
    role = {"AccessKeyId": KEY_ID, "SecretAccessKey": SECRET, "Token": "token", "Expiration": "2999-01-01T00:00:00Z"}
    service.answer = lambda _: (200, {}, json.dumps(role).encode() if service.requests[-1].endswith("/name") else b"name")
    node = Node("node", tier_metadata_service=f"http://{service.address}").add_tier(S3.address)
    cid = add(node, 999)
    node.ok(f"tier archive {cid}")
    assert not service.requests
    node.env = {name: value for name, value in node.env.items() if name not in KEY}
    reads(node, cid)
    assert service.requests[0] == "PUT /latest/api/token"


def kill_at_each_step(line: str, prepare: Callable[[Node, str], object]) -> None:
    """Kills a command before and after each of its requests, and at its writes, syncs and unlinks."""
    front = Front(S3)
    node = Node("node", storage_max="16MiB").add_tier(front.address)
    kept, other = add(node, 300_000), add(node, 900_000)
    prepare(node, other)
    shutil.copytree("node", "template")
    objects = S3.contents(node.folder)

    def is_killed(where: str, step: int) -> bool:
        def answer(forward: Callable[[], Answer]) -> Answer:
            is_due = len(front.requests) == step and where in ("before", "after")
            response = None if is_due and where == "before" else forward()
            return process.kill() if is_due else response

        front.requests.clear()
        front.answer = answer
        strace = ["strace", "-fo", "/dev/null", "-e", f"trace={where}", "-e", f"inject={where}:signal=KILL:when={step}"]
        process = spawn([*([] if where in ("before", "after") else strace), KIT, *line.split()], env=node.env, stdout=subprocess.DEVNULL)
        assert process.wait() in (0, -9), f"{where} {step}: exit {process.returncode}"
        front.heal()
        return process.returncode != 0

    kills = 0
    for where in ("before", "after", "pwritev", "fdatasync", "?unlink,unlinkat"):
        for step in itertools.count(1):
            # The folder itself stays: a copy of it may not change the bucket.
            subprocess.run(["find", "node", "-mindepth", "1", "-delete"], check=True)
            shutil.copytree("template", "node", dirs_exist_ok=True)
            S3.delete(*S3.objects(node.folder, ""))
            S3.put(objects)
            if not is_killed(where, step):
                assert step > 1 or "unlink" in where, f"no kill at {where}"
                break
            kills += 1
            node.start()
            reads(node, kept)
            # A block that the repo still lists has to be readable: an add would rely on it.
            node.ok("add file")
            node.ok(line)
            node.ok("repo gc")
            reads(node, kept, other)
            packs = node.json("tier ls")["tiers"][0]["packs"]
            assert len(S3.objects(node.folder)) == len(S3.objects(node.folder, ".index")) == packs, f"{where} {step}: objects are left"
            # A kill between the repo's generation and the bucket's must not cost the ownership.
            node.ok("tier check")
            node.kill()
    print(f"      {kills} kills")


def kills_during_upload_and_eviction_lose_nothing() -> None:
    kill_at_each_step("tier archive --all", lambda *_: None)


def kills_during_reclaiming_lose_nothing() -> None:
    kill_at_each_step("repo gc", lambda node, other: (node.ok("tier archive --all"), node.ok(f"pin rm {other}")))


def kills_during_a_restore_lose_nothing() -> None:
    kill_at_each_step("tier restore --all", lambda node, _: node.ok("tier archive --all"))


CHECKS = [
    a_node_pins_and_serves_eight_times_its_limit,
    the_policy_spares_hot_content_and_garbage,
    only_reads_of_archived_data_download_it,
    a_new_node_recovers_from_the_bucket_alone,
    each_fault_gives_an_error_and_an_alert,
    a_damaged_object_is_reported_and_repaired,
    a_member_archives_its_copies_and_runs_tasks_on_them,
    the_metadata_service_is_asked_only_without_other_credentials,
    kills_during_upload_and_eviction_lose_nothing,
    kills_during_reclaiming_lose_nothing,
    kills_during_a_restore_lose_nothing,
]


if __name__ == "__main__":
    with scope():
        S3 = Garage()
        results = [passes(check) for check in CHECKS if any(word in check.__name__ for word in sys.argv[1:] or [""])]
    print(f"S3 tier: {results.count(True)} passed, {results.count(False)} failed")
    sys.exit(not results or not all(results))
