#!/usr/bin/env python3
"""Backups with content: real clusters, Garage and age, with kills, damage and the loss of every machine.

backup.py [CHECK…]
"""

import itertools
import json
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

from garage import MIB, Garage, Node, eventually, installed, random_file, request, scope, spawn
from s3_mocks import Exchange, Mock
from s3_servers import Front
from tier_steps import passes

AGE_VERSION = "1.3.1"


def found(name: str, flags: str = "", **settings: object) -> Node:
    master = Node(name, **settings).start()
    master.ok(f"cluster init {flags}")
    eventually("the cluster has holds", lambda: master.json("cluster status")["feature_level"] >= 6)
    return master


def join(master: Node, name: str, **settings: object) -> Node:
    token = master.json("cluster token create --role worker")["token"]
    worker = Node(name, **settings).start("--join", master.swarm, "--token", token)

    def has_reported() -> bool:
        members = master.json("cluster resources")["members"]
        return any(member["peer"] == worker.ready.id for member in members)

    eventually("the worker has reported its disk", has_reported)
    return worker


def destroy(*nodes: Node) -> None:
    for node in nodes:
        node.kill()
        shutil.rmtree(node.repo)


def folder_of(name: str, files: int, size: int) -> str:
    Path(name).mkdir()
    for number in range(files):
        random_file(f"{name}/{number}", size)
    return name


def pin(node: Node, name: str, size: int, flags: str = "") -> str:
    """Pins a new file of this name in the cluster alone."""
    random_file(name, size)
    cid = node.ok(f"add -Q --pin=false {name}")
    node.ok(f"cluster pin add {cid} --name {name} --wait {flags}")
    return cid


def has_file(node: Node, cid: str, name: str) -> bool:
    return node.execute("cat", cid).stdout == Path(name).read_bytes()


def has_version(node: Node, reference: str, folder: str) -> bool:
    shutil.rmtree("pulled", ignore_errors=True)
    node.ok(f"dataset pull {reference} -o pulled")
    return subprocess.run(["diff", "-r", "pulled", folder]).returncode == 0


def history(node: Node, name: str) -> tuple:
    log = node.json(f"dataset log {name}")
    return [(version["id"], version["version"], version["aliases"]) for version in log["versions"]], log["moves"]


def pins(node: Node) -> list:
    listed = node.json("cluster pin ls")["pins"]
    return sorted((entry["cid"], entry["name"], json.dumps(entry["labels"]), entry["target"]) for entry in listed)


def begin(node: Node, line: str) -> subprocess.Popen[bytes]:
    return spawn([node.program, *line.split()], env=node.env, stdout=subprocess.PIPE, stderr=subprocess.PIPE)


def is_healthy(node: Node) -> bool:
    return node.run("cluster status --check").returncode == 0


def puts_pack(exchange: Exchange) -> bool:
    return exchange.command == "PUT" and "/packs/" in exchange.path


def kill_after_two_packs(node: Node, line: str, prefix: str) -> None:
    front = Front(S3)
    packs = itertools.count(1)
    is_killed = threading.Event()

    def stall_the_third(method: str, path: str) -> str | None:
        is_stalled = method == "PUT" and "/packs/" in path and next(packs) > 2
        return "AccessDenied" if is_stalled and is_killed.wait(120) else None

    front.refusal = stall_the_third
    process = begin(node, line.replace(S3.endpoint, front.endpoint))
    eventually("two packs are written", lambda: len(S3.objects(f"{prefix}/packs", "")) == 2)
    process.kill()
    is_killed.set()
    assert process.wait() == -signal.SIGKILL


def a_private_cluster_comes_back_on_fewer_new_machines() -> None:
    subprocess.run([installed("age-keygen", "age", AGE_VERSION), "-o", "key"], check=True, capture_output=True)
    prefix = Path.cwd().name
    place = f"s3://bucket/{prefix} --endpoint {S3.endpoint} --region garage"
    destination = f"{place} --key-file key"
    backup = f"cluster backup --with-content {destination}"

    master = found("master", "--private", storage_max="16MiB")
    workers = [join(master, f"worker{number}", storage_max="40MiB") for number in range(4)]
    master.ok("cluster config set jobs.quota 1GiB")
    token = master.json("auth create reader --scope read --cluster")["token"]
    master.ok(f"dataset push large {folder_of('first', 36, MIB)} --alias production")
    [(version, _, _)], _ = history(master, "large")
    assert master.json(f"cluster pin status {version}")["parts"], "the version is not spread"

    single = pin(workers[0], "single", MIB, "--copies 1 --label team=vision")
    value = workers[1].cli("dag", "put", input=json.dumps({"file": {"/": single}}))
    workers[1].ok(f"cluster pin add {value} --wait")
    workers[2].ok(f"meta put {single} --title Report")
    master.ok("meta sync")

    master.fails(f"cluster backup --with-content {place}", "--unencrypted")
    assert not S3.objects(prefix, "")

    # Users push and remove all the time.
    has_ended = threading.Event()
    changes = []

    def change() -> None:
        for number in itertools.takewhile(lambda _: not has_ended.is_set(), itertools.count(1)):
            workers[3].ok(f"dataset push small {folder_of(f'small{number}', 2, 50_000)} --alias newest")
            if number % 2 == 0:
                workers[3].ok(f"dataset rm small@{number - 1}")
            changes.append(number)

    user = threading.Thread(target=change)
    user.start()
    try:
        eventually("a version was removed", lambda: len(changes) >= 2)
        kill_after_two_packs(master, backup, prefix)
        assert not master.json(f"cluster backups ls {destination}")["backups"]

        first = master.json(backup)["content"]
        assert first["read_bytes"] < first["bytes"] - 15 * MIB, first

        shutil.copytree("first", "second")
        random_file("second/0", MIB // 4)
        master.ok("dataset push large second")
        second = master.json(backup)
        assert max(second["content"]["read_bytes"], second["size"]) < 16 * MIB, second
        assert user.is_alive()
    finally:
        has_ended.set()
        user.join()

    assert master.json("cluster status")["backup_age_seconds"] is not None
    assert b"backup_age_seconds" in request(master.api, "GET", "/metrics").read()
    assert all(data.startswith(b"age-encryption") for data in S3.contents(prefix).values() if data)

    saved = master.json(f"cluster backups show {destination}")["holds"]
    small = {hold["name"]: hold["aliases"] for hold in saved if (hold["name"] or "").startswith("dataset:small")}
    large = history(master, "large")
    named = [entry for entry in pins(master) if entry[0] in (single, value)]
    destroy(master, *workers)

    open_cluster = found("open", "--public")
    open_cluster.fails(f"cluster restore --with-content {destination}", "cluster.private")
    destroy(open_cluster)

    master = found("new", "--private", storage_max="16MiB")
    workers = [join(master, f"new{number}", storage_max="40MiB") for number in range(3)]
    restored = master.json(f"cluster restore --with-content {destination}")["content"]
    assert (restored["settings"], restored["tokens"], restored["missing"]) == (["jobs.quota"], ["reader"], []), restored

    assert history(workers[0], "large") == large
    assert has_version(workers[0], "large@production", "first") and has_version(workers[1], "large", "second")
    assert {f"dataset:small@{number}": aliases for _, number, aliases in history(master, "small")[0]} == small
    for reference in small:
        assert has_version(master, reference, reference.replace("dataset:", "").replace("@", ""))

    assert [entry for entry in pins(master) if entry[0] in (single, value)] == named
    assert len(pins(master)) == len(saved), "a lease is left"
    assert has_file(workers[2], f"{value}/file", "single")
    workers[1].ok("meta sync")
    assert [record["title"] for record in workers[1].json(f"meta get {single}")["records"]] == ["Report"]
    assert request(master.api, "GET", "/api/v2/cluster/status", headers={"Authorization": f"Bearer {token}"}).status == 200
    eventually("the new cluster is healthy", lambda: is_healthy(master))

    # A second run sends nothing, and does not undo a revocation.
    master.ok("auth revoke reader")
    again = master.json(f"cluster restore --with-content {destination}")["content"]
    assert (again["sent_bytes"], again["tokens"], again["warnings"]) == (0, [], []), again


def the_same_cluster_comes_back_with_its_state() -> None:
    master = found("master", storage_max="24MiB")
    master.ok("cluster config set pins.target_copies 1")
    workers = [join(master, f"worker{number}", storage_max="24MiB") for number in range(3)]
    cid = pin(workers[0], "file", MIB)
    master.ok(f"dataset push set {folder_of('files', 26, MIB)}")
    master.ok(f"meta put {cid} --title Minutes")
    master.ok("cluster backup --with-content backups")
    cluster = master.json("cluster status")["cluster"]
    lost = " ".join(worker.ready.id for worker in workers)
    destroy(master, *workers)

    master = Node("new", storage_max="24MiB")
    master.ok("cluster restore backups")
    master.start().ok(f"cluster remove {lost} --force")
    workers = [join(master, f"new{number}", storage_max="24MiB") for number in range(3)]

    # The nightly timer does not wait for the second step.
    master.ok("cluster backup --with-content backups")
    master.ok("cluster restore --with-content backups")

    eventually("a worker has the record", lambda: b"Minutes" in workers[2].run(f"meta get {cid}").stdout)
    assert [number for _, number, _ in history(master, "set")[0]] == [1]
    assert master.json("cluster status")["cluster"] == cluster
    assert has_file(workers[0], cid, "file") and has_version(workers[1], "set@1", "files")
    eventually("the cluster is healthy", lambda: is_healthy(master))


def records_that_a_file_of_the_state_lacks_are_not_lost_in_silence() -> None:
    master = found("master")
    cid = pin(master, "file", 1000)
    master.ok(f"meta put {cid} --title Minutes")
    first = master.json("cluster backup --with-content backups")["content"]["backup"]
    master.ok("cluster backup state")
    destroy(master)

    master = Node("new")
    master.ok("cluster restore state")
    lost = f"metadata records that only backup {first} has"
    assert lost in master.start().ok("cluster backup --with-content backups")
    restore = master.run("cluster restore --with-content backups")
    assert restore.returncode == 1 and lost in restore.stdout.decode()

    master.ok(f"cluster restore --with-content backups --backup {first}")
    assert "Minutes" in master.ok(f"meta get {cid}")

    # A record that a user removes is not lost.
    master.ok(f"meta put {cid} --title Draft")
    master.ok("cluster backup --with-content backups")
    master.ok(f"meta rm {cid}")
    assert "metadata records that only" not in master.ok("cluster backup --with-content backups")


def a_backup_names_the_pins_that_the_masters_forgot() -> None:
    master = found("master")
    master.ok("cluster config set pins.target_copies 1")
    worker = join(master, "worker")
    master.ok("cluster backup --with-content backups")
    pin(worker, "later", 1000)
    destroy(master)
    worker.stop()

    master = Node("new")
    master.ok("cluster restore backups")
    token = master.start().json("cluster token create --role worker")["token"]
    worker.start("--join", master.swarm, "--token", token)
    eventually("the worker has reported its copy", lambda: b"pins-forgotten" in master.run("cluster alerts --format json").stdout)
    assert "left out: the pins that the masters forgot" in master.ok("cluster backup --with-content backups")


def an_interrupted_backup_leaves_no_hold_and_no_lock() -> None:
    master = found("master")
    master.ok(f"dataset push set {folder_of('files', 2, 1000)}")
    before = pins(master)

    mock = Mock(S3)
    stalled = mock.intercept(puts_pack, Exchange.stall)
    destination = f"s3://bucket/interrupted --endpoint {mock.endpoint} --region garage"
    process = begin(master, f"cluster backup --with-content {destination} --unencrypted")
    eventually("a pack is being written", lambda: stalled)
    assert master.json("cluster pin ls --owner backup:*")["pins"] and pins(master) == before

    process.terminate()
    assert b"continues if you repeat it" in process.communicate()[1] and process.returncode == 1
    assert not master.json("cluster pin ls --owner backup:*")["pins"] and not S3.objects("interrupted/locks", "")
    master.fails(f"cluster backups ls s3://bucket/interrupted --endpoint {S3.endpoint}", "pass `--region garage`")


def a_proxy_may_buffer_a_pack_and_pass_it_on_slowly() -> None:
    def buffer(exchange: Exchange) -> None:
        body = exchange.read()
        time.sleep(25)
        response = request(S3.address, exchange.command, exchange.path, body, dict(exchange.headers))
        exchange.reply(response.status, response.read(), {"etag": response.getheader("etag")})

    master = found("master")
    pin(master, "file", 4 * MIB)
    mock = Mock(S3)
    mock.intercept(puts_pack, buffer)
    master.ok(f"cluster backup --with-content s3://bucket/slow --unencrypted --endpoint {mock.endpoint} --region garage")
    master.ok(f"cluster backups verify s3://bucket/slow --endpoint {S3.endpoint} --region garage")


def one_pin_or_version_comes_back_into_a_running_cluster() -> None:
    master = found("master")
    wanted, other = pin(master, "wanted", MIB), pin(master, "other", 1000)
    for number in (1, 2):
        master.ok(f"dataset push set {folder_of(f'files{number}', 2, 1000)} --alias v{number} --alias best")
    master.ok("cluster backup --with-content backups")

    master.ok(f"cluster pin rm {wanted} {other}")
    master.ok("dataset rm set --all --force")
    master.ok(f"dataset push set {folder_of('files3', 1, 1000)} --alias best")
    eventually("the pin is deleted", lambda: master.ok("repo gc") is None or master.run(f"--offline cat {wanted}").returncode)

    master.fails("cluster restore --only dataset:set@7 backups", "no pin or version")
    restored = master.json("cluster restore --only wanted --only dataset:set@v2 backups")["content"]
    assert (restored["pins"], restored["versions"]) == (1, 1) and "set@best stays" in restored["warnings"][0], restored
    assert [(number, aliases) for _, number, aliases in history(master, "set")[0]] == [(3, ["best"]), (2, ["v2"])]
    assert has_file(master, wanted, "wanted") and has_version(master, "set@v2", "files2")
    assert other not in [entry[0] for entry in pins(master)]

    # In another cluster, a number may be taken.
    stranger = found("stranger")
    stranger.ok("dataset push set files3")
    stranger.fails("cluster restore --only dataset:set backups", "dataset:set@1: another version has its number")
    assert has_version(stranger, "set@1", "files3") and has_version(stranger, "set@2", "files2")


def versions_come_back_with_their_numbers_of_copies() -> None:
    def targets(node: Node) -> dict[int, int]:
        return {number: node.json(f"cluster pin status {version}")["target"] for version, number, _ in history(node, "set")[0]}

    def found_with_copies(name: str) -> Node:
        master = found(name)
        eventually("versions can have their own copies", lambda: master.json("cluster status")["feature_level"] >= 7)
        return master

    master = found_with_copies("master")
    for number, flags in enumerate(["", "--copies 3", "--copies 1"], 1):
        master.ok(f"dataset push set {folder_of(f'files{number}', 2, 1000)} {flags}")
    master.ok("cluster backup --with-content backups")
    destroy(master)

    master = found_with_copies("new")
    master.ok("cluster restore --with-content backups")
    assert targets(master) == {1: 2, 2: 3, 3: 1}

    master.ok(f"dataset push set {folder_of('files4', 2, 1000)}")
    assert targets(master)[4] == 1, "the name has forgotten its number"


def a_version_with_one_copy_fits_again() -> None:
    def small_cluster(name: str) -> list[Node]:
        master = found(name, storage_max="16MiB")
        workers = [join(master, f"{name}{number}", storage_max="16MiB") for number in range(2)]
        master.ok(f"cluster drain {master.ready.id}")
        return [master, *workers]

    old = small_cluster("old")
    old[0].ok(f"dataset push big {folder_of('files', 20, MIB)} --copies 1")
    old[0].ok("cluster backup --with-content backups")
    destroy(*old)

    master, *_ = small_cluster("new")
    master.ok("cluster restore --with-content backups")
    assert has_version(master, "big", "files")


def damage_is_found_and_healed_by_the_next_backup() -> None:
    prefix = Path.cwd().name
    destination = f"s3://bucket/{prefix} --endpoint {S3.endpoint} --region garage"
    backup = f"cluster backup --with-content --unencrypted {destination}"
    master = found("master")
    cid = pin(master, "file", MIB)
    master.ok(backup)

    def flip(key: str) -> None:
        data = bytearray(S3.call("GET", key).read())
        data[len(data) // 2] ^= 1
        S3.put({key: bytes(data)})

    def cut(key: str) -> None:
        S3.put({key: S3.call("GET", key).read()[:-9]})

    harms: list[Callable[[str], None]] = [S3.delete, flip, cut]
    for harm, kind in itertools.product(harms, ["packs/", "indexes/", "backups/", "ipfs-kit-backups"]):
        sizes = S3.objects(f"{prefix}/{kind}", "")
        key = max(sizes, key=lambda key: sizes[key])
        harm(key)
        master.fails(f"cluster backups verify {destination}", key.removeprefix(f"{prefix}/"))
        master.ok(backup)
        master.ok(f"cluster backups verify {destination}")
        master.ok(f"cluster backups prune {destination} --keep 1")

    # What is lost for good is listed, and the rest is restored.
    lost = set(S3.objects(f"{prefix}/packs", ""))
    kept = pin(master, "kept", 1000)
    master.ok(backup)
    S3.delete(*lost)
    new = found("new")
    new.fails(f"cluster restore --with-content {destination}", f"missing: {cid} file")
    assert [entry[0] for entry in pins(new)] == [kept] and has_file(new, kept, "kept")


def a_prune_that_is_killed_or_runs_beside_a_backup_harms_none() -> None:
    master = found("master")
    for number in range(3):
        old = pin(master, f"old{number}", MIB)
        pin(master, f"kept{number}", MIB // 2)
        master.ok("cluster backup --with-content backups")
        master.ok(f"cluster pin rm {old}")
    master.ok("cluster backup --with-content backups")

    def is_killed(*rule: str) -> bool:
        """Prunes a fresh copy under strace, and checks what a kill has left."""
        shutil.rmtree("copy", ignore_errors=True)
        shutil.copytree("backups", "copy")
        prune = [master.program, "cluster", "backups", "prune", Path("copy").absolute(), "--keep", "1"]
        if subprocess.run(["strace", "-fo", "/dev/null", *rule, *prune], env=master.env, capture_output=True).returncode == 0:
            return False

        # As after the 30 seconds in which nothing has renewed the lock.
        shutil.rmtree("copy/locks")
        assert not json.loads(master.run("cluster backups verify copy --format json").stdout)["incomplete"]
        master.ok("cluster backups prune copy --keep 1")
        master.ok("cluster backups verify copy")
        assert sum(file.stat().st_size for file in Path("copy/packs").iterdir()) < 2 * MIB
        return True

    # strace counts the calls of each thread apart, so only paths reach every deletion.
    assert not is_killed()
    copies = [Path("copy", file.relative_to("backups")).absolute() for file in Path("backups").rglob("*")]
    deleted = [file for file in copies if not file.exists()]
    assert len(deleted) > 10, deleted
    for file in deleted:
        assert is_killed("--inject=/^unlink:signal=KILL", "-P", str(file)), file

    renames = itertools.takewhile(lambda count: is_killed(f"--inject=/^rename:signal=KILL:when={count}"), itertools.count(1))
    assert list(renames)

    # The new pin has the blocks that the prune is about to delete.
    master.ok(f"cluster pin add {master.ok('add -Q --pin=false old0')} --wait")
    both = [begin(master, "cluster backups prune backups --keep 1"), begin(master, "cluster backup --with-content backups")]
    assert [process.wait() for process in both] == [0, 0]
    master.ok("cluster backups verify backups")


def a_master_that_is_killed_while_it_saves_a_new_key_continues() -> None:
    master = found("master", "--private")
    worker = join(master, "worker")
    eventually("the cluster can have a new key", lambda: master.json("cluster status")["feature_level"] >= 7)

    # strace ends it as it is about to rename each of these files.
    for file in ["key.new", "next-key.new", "member.new", "next-key"]:
        tracer = ["strace", "-fo", "/dev/null", "--inject=/^rename:signal=KILL", "-P", f"{master.repo}/cluster/{file}"]
        tracing = spawn([*tracer, "-p", str(master.process.pid)], stderr=subprocess.PIPE)
        assert b"attached" in tracing.stderr.readline()
        assert master.run("cluster rekey --confirm").returncode != 0
        assert master.process.wait() == -signal.SIGKILL

        master.start("--swarm", master.swarm)
        eventually("the worker has the master's key", lambda: worker.run("cluster pin ls").returncode == 0)
        assert has_file(worker, pin(master, file, 1000), file)

    master.ok("cluster rekey --confirm")
    assert len(pins(worker)) == 4


CHECKS = [
    a_private_cluster_comes_back_on_fewer_new_machines,
    the_same_cluster_comes_back_with_its_state,
    records_that_a_file_of_the_state_lacks_are_not_lost_in_silence,
    a_backup_names_the_pins_that_the_masters_forgot,
    an_interrupted_backup_leaves_no_hold_and_no_lock,
    a_proxy_may_buffer_a_pack_and_pass_it_on_slowly,
    one_pin_or_version_comes_back_into_a_running_cluster,
    versions_come_back_with_their_numbers_of_copies,
    a_version_with_one_copy_fits_again,
    damage_is_found_and_healed_by_the_next_backup,
    a_prune_that_is_killed_or_runs_beside_a_backup_harms_none,
    a_master_that_is_killed_while_it_saves_a_new_key_continues,
]


if __name__ == "__main__":
    with scope():
        S3 = Garage()
        results = [passes(check) for check in CHECKS if any(word in check.__name__ for word in sys.argv[1:] or [""])]
    print(f"backups: {results.count(True)} passed, {results.count(False)} failed")
    sys.exit(not results or not all(results))
