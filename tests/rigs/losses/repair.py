"""Adds, imports, restores and the cluster store lost blocks again."""

import shutil
from pathlib import Path

from garage import MIB, Bucket, Node, eventually
from s3_servers import Front
from tier_steps import DIGESTS, add, alerts, reads

from .steps import Cases, Tiered, flip_byte, missing_paths

CASES = Cases()


class ArchivedCopy:
    """A master and two workers, of which `first` has archived its copy of a cluster pin."""

    def __init__(self, s3: Bucket, **settings: str) -> None:
        self.master = Node("master").start()
        self.master.ok("cluster init --timing wan")
        self.first = Tiered(s3, "first", **settings)
        self.second = Node("second")
        for worker in (self.first, self.second):
            token = self.master.json("cluster token create --role worker")["token"]
            worker.start("--join", self.master.swarm, "--token", token)

        self.peer = self.first.tier()["folder"].split("-")[0]
        self.cid = add(self.second, 4 * MIB, "--no-pin")
        self.second.ok(f"cluster pin add {self.cid} --copies 2 --wait")
        eventually("the first worker has its copy", self.counts)
        self.pack = self.first.archive()

    def counts(self) -> bool:
        copies = self.master.json(f"cluster pin status {self.cid}")["copies"]
        return any(copy["peer"] == self.peer and copy["state"] == "pinned" for copy in copies)

    def is_repaired(self) -> None:
        # No read may do the cluster's work.
        eventually("the copy is on the disk again", lambda: self.first.json("tier status")["local_bytes"] >= 4 * MIB)
        eventually("the copy counts, without an alert", lambda: self.counts() and not alerts(self.first))
        self.second.kill()
        self.master.kill()
        self.first.is_sound(self.cid)


@CASES.add
def a_lost_copy_stops_counting_until_a_holder_returns(s3: Bucket) -> None:
    cluster = ArchivedCopy(s3)
    cluster.second.kill()
    s3.delete(cluster.pack)

    cluster.first.fails("repo verify", Path(cluster.pack).name)
    cluster.first.fails("pin verify", cluster.cid)
    assert list(missing_paths(cluster.first.failure("tier check")["affected"])) == [cluster.cid]
    eventually("the copy stops counting", lambda: not cluster.counts())
    eventually("the leader has the alert", lambda: "tier-failing" in alerts(cluster.master, "cluster alerts"))

    cluster.second.start()
    cluster.is_repaired()


@CASES.add
def a_cluster_repairs_a_lost_copy_that_nothing_reads(s3: Bucket) -> None:
    cluster = ArchivedCopy(s3, tier_check_interval="1s")
    s3.delete(cluster.pack)
    cluster.is_repaired()


@CASES.add
def a_read_of_one_byte_leads_to_the_repair_of_the_whole_copy(s3: Bucket) -> None:
    cluster = ArchivedCopy(s3)
    s3.delete(cluster.pack)
    assert cluster.first.run(f"cat {cluster.cid} --length 1").stdout == Path("file").read_bytes()[:1]
    cluster.is_repaired()


@CASES.add
def importing_a_backup_repairs_an_unnoticed_loss(s3: Bucket) -> None:
    node = Tiered(s3)
    cid, pack = node.add_archived()
    node.ok("repo export backup")
    s3.delete(pack)
    node.ok("repo import backup")
    node.is_sound(cid)


@CASES.add
def adding_again_as_the_error_advises_repairs_all_blocks(s3: Bucket) -> None:
    node = Tiered(s3)
    node.start()
    cid = add(node, 20 * MIB)
    s3.delete(node.archive())
    node.fails(f"--offline cat {cid}", "the content again")

    # Its first blocks alone must not close the alert.
    Path("part").write_bytes(Path("file").read_bytes()[:MIB])
    node.ok("add part")
    assert alerts(node) == ["tier-damaged"]

    node.ok("add file")
    node.kill()
    node.is_sound(cid)


@CASES.add
def adding_again_without_a_daemon_repairs_all_blocks(s3: Bucket) -> None:
    node = Tiered(s3)
    cid, pack = node.add_archived()
    s3.delete(pack)
    node.fails(f"--offline cat {cid}", "the content again")
    node.ok("add file")
    node.is_sound(cid)


@CASES.add
def add_and_dag_import_repair_an_unnoticed_loss(s3: Bucket) -> None:
    node = Tiered(s3)
    cid = add(node, MIB)
    Path("file.car").write_bytes(node.run(f"dag export {cid}").stdout)

    for line in ("add file", "dag import file.car"):
        s3.delete(node.archive())
        node.ok(line)
        node.is_sound(cid)


@CASES.add
def adding_again_repairs_an_unnoticed_cut_or_change(s3: Bucket) -> None:
    node = Tiered(s3)
    cid, pack = node.add_archived()
    s3.put({pack: s3.call("GET", pack).read(999)})
    node.ok("add file")
    node.is_sound(cid)

    cid, pack = node.add_archived()
    flip_byte(s3, pack)
    node.ok("add file")
    node.is_sound(cid)


@CASES.add
def a_new_folder_that_shares_a_lost_file_is_whole(s3: Bucket) -> None:
    node = Tiered(s3)
    cid, pack = node.add_archived()
    s3.delete(pack)

    Path("folder").mkdir()
    shutil.copy("file", "folder/shared")
    root = node.add_folder(["own"])
    DIGESTS[f"{root}/shared"] = DIGESTS[cid]
    node.is_sound(f"{root}/shared", f"{root}/own")


@CASES.add
def pin_add_fails_for_lost_content_until_a_peer_has_it(s3: Bucket) -> None:
    node = Tiered(s3)
    cid, pack = node.add_archived()
    s3.delete(pack)
    node.fails(f"--offline pin add {cid}", cid)

    peer = Node("peer").start()
    peer.ok("add file")
    node.start().ok(f"connect {peer.swarm}")
    node.ok(f"pin add {cid}")
    node.kill()
    node.is_sound(cid)


@CASES.add
def a_restore_takes_lost_blocks_from_the_disk_cache(s3: Bucket) -> None:
    node = Tiered(s3, cache_disk_size="16MiB")
    cid, pack = node.add_archived()
    reads(node.start(), cid)
    eventually("the cache has all blocks", lambda: node.json("cache stats")["tiers"][2]["blocks"] == 4)
    # Its buffer of downloads has the pack too.
    node.kill()
    s3.delete(pack)

    node.ok(f"tier restore {cid}")
    node.ok("cache clear")
    node.is_sound(cid)


@CASES.add
def a_refused_delete_stops_no_upload(s3: Bucket) -> None:
    front = Front(s3)
    node = Tiered(front)
    dropped, unused = node.add_archived()
    front.refusal = lambda method, _: "AccessDenied" if method == "DELETE" else None
    node.ok(f"pin rm {dropped}")
    assert b"AccessDenied" in node.run("repo gc").stderr, "gc does not say that the pack stays"

    cid, pack = node.add_archived()
    reads(node, cid)
    assert s3.objects(node.folder).keys() == {unused, pack}

    front.heal()
    node.ok("repo gc")
    assert s3.objects(node.folder).keys() == {pack}
    node.is_sound(cid)
