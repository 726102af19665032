import asyncio
import io
import json
import os
import re
from pathlib import Path

import numpy as np
import pytest
from rig import Daemon, python

from ipfs_kit_sdk import AsyncIPFSClient, IPFSClient, errors
from ipfs_kit_sdk.compat import IPFSKit, IPFSSimpleAPI


def test_both_clients_have_the_same_calls_and_the_reference_names_them():
    blocking, asynchronous = ({name for name in dir(kind) if name[0] != "_"} for kind in (IPFSClient, AsyncIPFSClient))
    assert blocking ^ asynchronous == {"role", "config", "get_filesystem", "get_data_loader"}
    reference = (Path(__file__).parents[3] / "docs/reference/python.md").read_text()
    assert blocking <= set(re.findall(r"`(\w+)", reference))


def test_high_level_calls(master, worker, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("example.txt").write_text("example")
    api = IPFSSimpleAPI(api_url=master.url)
    assert api.get(api.add("Hello, IPFS!")["cid"]) == b"Hello, IPFS!"
    cid = api.add("example.txt")["cid"]
    assert api.get(cid) == api.read(cid) == b"example"
    assert api.ls(cid) == [{"name": cid, "cid": cid, "size": 7, "type": "file"}]
    assert api.exists(cid)
    with api.open(cid) as f:
        assert f.read() == b"example"
    api.unpin(cid)
    assert cid not in api.list_pins()
    api.pin(cid, name="kept")
    assert api.list_pins()[cid]["Name"] == "kept"
    assert api.resolve(api.publish(cid, key="self")["Name"])["Path"] == f"/ipfs/{cid}"
    api.connect(worker.address)
    assert worker.id in [peer["Peer"] for peer in api.peers()["Peers"]]
    assert api.cluster_add("example.txt", replication_factor=3)["cid"] == cid
    assert api.cluster_status(cid)["target"] == 3
    api.cluster_pin_update(cid, replication_factor=2)
    assert api.cluster_status(cid, wait=30).items() >= {("copied", True), ("target", 2)}
    assert {peer["peer"] for peer in api.cluster_peers()} == {master.id, worker.id}
    assert api.config.get("role") == "master" and api("add", "example.txt")["cid"] == cid
    api.cluster_pin(f"/ipfs/{cid}", name="report 1", labels={"team": "a"}, expire_in="1d")
    assert [(pin["cid"], pin["name"]) for pin in api.cluster_pins(name="report*", labels={"team": "a"})] == [(cid, "report 1")]
    assert list(api.cluster_pins(labels={"team": "b"})) == []
    assert api.cluster_status()["leader"] == master.id
    assert api.cluster_unpin(cid, all=True)["cids"] == [cid]


def test_a_colleague_neither_changes_nor_removes_a_pin(client, worker):
    def pins():
        return {(pin["name"], bool(pin.get("expires_ms"))) for pin in client.cluster_pins() if pin["cid"] == cid}

    cid = client.cluster_add(b"the contracts", name="contracts")["cid"]
    colleague = IPFSClient(worker.url)
    colleague.cluster_pin(cid, name="scratch", expire_in="1h")
    assert pins() == {("contracts", False), ("scratch", True)}

    colleague.cluster_unpin(cid)
    with pytest.raises(errors.ConflictError):
        colleague.cluster_unpin(cid)
    client.cluster_pin(cid, name="contracts", expire_in="1h")
    assert pins() == {("contracts", False)}

    client.cluster_pin_update(cid, rename="drafts", expire_in="1h")
    assert pins() == {("drafts", True)}
    colleague.cluster_unpin(cid, name="drafts")
    assert pins() == set()


def test_cluster_add_returns_with_the_copies(client, worker):
    cid = client.cluster_add(os.urandom(8 << 20))["cid"]
    assert client.cluster_status(cid)["complete"] == 2

    with pytest.warns(UserWarning, match="only 2 of 3 copies"):
        client.cluster_add(b"more copies than members", replication_factor=3)


def test_cluster_add_fails_below_the_minimum_of_copies(tmp_path, monkeypatch):
    monkeypatch.setattr("ipfs_kit_sdk._copies.REQUEST_SECONDS", 1)
    with Daemon(tmp_path) as node, IPFSClient(node.url) as client:
        node.cli("cluster", "init")
        node.cli("cluster", "config", "set", "pins.min_copies", "2")
        with pytest.raises(errors.IPFSError, match="only 1 of 2 copies: too few members"):
            client.cluster_add(b"alone")
        assert client.cluster_add(b"alone", wait=False)["cid"] in [pin["cid"] for pin in client.cluster_pins()]


def test_names_of_ipfs_kit_py(tmp_path):
    kit, file = IPFSKit(), tmp_path / "example.txt"
    file.write_text("example")
    cid = kit.ipfs_add_file(file).get("Hash")
    assert kit.ipfs_cat(cid) == b"example"
    assert kit.ipfs_cat(kit.ipfs_add_string(str(file))["Hash"]) == bytes(file), "a text names no file"
    kit.update_index(cid, {"title": "Kept"})
    assert kit.get_metadata_index().query("title=Kept")["cid"].to_pylist() == [cid]


def test_every_form_of_content(client):
    forms = [b"a\0b", bytearray(b"a\0b"), io.BytesIO(b"a\0b"), iter([b"a", b"", b"\0b"])]
    assert {client.get(client.add(form)["cid"]) for form in forms} == {b"a\0b"}
    assert client.get(client.add(b"")["cid"]) == b""
    assert client.add(b"x" * 5000, cid_version=1)["cid"].startswith("baf")


@pytest.mark.parametrize("text", ["checkpoints", "", "a\0b", "long " * 2000], ids=["word", "empty", "binary", "long"])
def test_a_string_that_names_no_file_is_not_stored(client, tmp_path, monkeypatch, text):
    monkeypatch.chdir(tmp_path)
    for call in (client.add, client.cluster_add, IPFSKit().add):
        with pytest.raises(FileNotFoundError, match="encode"):
            call(text)


def test_a_folder_gets_the_cid_of_the_command(client, master, tmp_path):
    (tmp_path / "sub/empty").mkdir(parents=True)
    names = ["sub/a", 'q"u+o%41 ü?#\r\nx', ".hidden"]
    for name in names:
        (tmp_path / name).write_bytes(name.encode())
    (tmp_path / "link").symlink_to("sub")
    assert client.add(tmp_path)["cid"] == master.cli("add", "-rQ", tmp_path)
    cid = client.add(tmp_path, hidden=True)["cid"]
    assert [client.get_filesystem().cat_file(f"{cid}/{name}").decode() for name in names] == names


def test_errors(client, master, tmp_path):
    folder = client.add(tmp_path)["cid"]
    assert not client.exists(f"{folder}/absent")
    assert not client.exists(master.cli("add", "-Q", "--only-hash", input="nowhere"), timeout=0.1)
    os.mkfifo(tmp_path / "pipe")
    for error, call, argument in [
        (errors.InvalidError, client.get, "no-cid"),
        (errors.InvalidError, client.open, folder),
        (errors.NotFoundError, client.get, f"{folder}/absent"),
        (FileNotFoundError, client.add, tmp_path / "absent"),
        (ValueError, client.add, tmp_path),
        (TypeError, client.add, io.StringIO("text")),
        *[(ValueError, IPFSClient, url) for url in ([], "", "ftp://localhost", "localhost:x", "/ip4/127.0.0.1", "http://a:b@localhost")],
    ]:
        with pytest.raises(error):
            call(argument)


def test_tasks(client, worker):
    cid = client.add(b"one two three")["cid"]
    task = client.wait_task(client.submit_task("word-count", cid)["id"], timeout=60)
    assert json.loads(client.get(task["result"]))["words"] == 3
    waiting = client.submit_task("word-count", cid, needs="absent-label")["id"]
    assert waiting in [task["id"] for task in client.tasks()]
    with pytest.raises(errors.TimedOutError):
        client.wait_task(waiting, timeout=0.1)
    client.cancel_task(waiting)
    with pytest.raises(errors.TaskError) as failure:
        client.wait_task(waiting, timeout=60)
    assert failure.value.reply["state"] == "cancelled"


def test_parameters_keep_their_values(tmp_path):
    handler = tmp_path / "show"
    handler.write_text("#!/bin/sh\ncp params.json output/\n")
    handler.chmod(0o755)
    (tmp_path / "in").mkdir()
    (tmp_path / "in/a").touch()
    params = {"absent": None, "sizes": np.arange(1001)}

    with Daemon(tmp_path / "repo", IPFS_KIT_TASKS_HANDLERS=f"show={handler}") as node, IPFSClient(node.url) as client:
        node.cli("cluster", "init")
        tasks = [client.submit_task("show", params=params), *client.submit_tasks([{"kind": "show", "params": params}])]
        results = [client.wait_task(task["id"], timeout=60)["result"] for task in tasks]
        for result in (*results, client.run_job("show", tmp_path / "in", params=params)["cid"]):
            assert json.loads(client.get(f"{result}/params.json")) == {"sizes": str(list(range(1001)))}

        with pytest.raises(TypeError, match="no text"):
            client.submit_task("show", params={"data": b"bytes"})
        with pytest.raises(TypeError, match="None"):
            client.query([("title", "==", None)])


def test_batches(client, worker):
    cids = [client.add(b"word " * count)["cid"] for count in (1, 2, 3)]
    tasks = client.submit_tasks([{"kind": "word-count", "input": cid, "needs": ["cores=1"]} for cid in cids])
    results = [client.wait_task(task["id"], timeout=60)["result"] for task in tasks]
    assert [json.loads(client.get(result))["words"] for result in results] == [1, 2, 3]

    with pytest.raises(errors.TaskError, match="1 of 2") as failure:
        client.submit_tasks([{"kind": "noop"}, {"kind": "No Kind"}])
    assert [task["state"] for task in failure.value.reply["tasks"]] == ["pending", "refused"]


def test_jobs(client, worker, tmp_path):
    for name in "ab":
        (tmp_path / name).write_text(name)
    over = client.add(tmp_path)["cid"]
    done = client.run_job("word-count", over, chunk=1)
    assert done["tasks"] == len(client.ls(done["cid"])) == 2
    with pytest.raises(errors.TaskError, match="2 of 2"):
        IPFSClient(worker.url).run_job("fail", over, chunk=1, parallel=0)

    def interrupt(progress):
        raise InterruptedError(progress["stage"])

    with pytest.raises(InterruptedError):
        client.run_job("word-count", over, needs="absent-label", progress=interrupt)


def test_detached_jobs(client, worker, tmp_path):
    (tmp_path / "a.txt").write_text("a")
    (tmp_path / "b.bin").write_text("b")
    over = client.add(tmp_path)["cid"]
    id = client.submit_job("word-count", over, glob="*.txt", name="count", key="once")["id"]
    assert client.submit_job("word-count", over, glob="*.txt", name="count", key="once")["id"] == id
    assert len(client.ls(IPFSClient(worker.url).wait_job(id, timeout=90)["cid"])) == 1
    assert id in [job["id"] for job in client.jobs("completed")]
    assert [task["first"] for task in client.job_tasks(id)] == ["a.txt"]
    assert not any(line["text"] for line in client.job_logs(id))

    id = client.submit_job("word-count", over, needs="absent-label")["id"]
    with pytest.raises(errors.TimedOutError):
        client.wait_job(id, timeout=0.1)
    client.cancel_job(id)
    with pytest.raises(errors.TaskError, match="cancel"):
        client.wait_job(id, timeout=60)
    client.retry_job(id)
    assert client.job_status(id)["state"] in ("pending", "running")
    client.cancel_job(id)
    client.remove_job(id)
    assert id not in [job["id"] for job in client.jobs()]


def test_async(client, master, dead):
    async def main():
        async with AsyncIPFSClient([dead, master.url]) as api, asyncio.timeout(60):
            events = api.events("pins", heartbeats=True)
            assert (await anext(events))["type"] == "heartbeat"
            added = await asyncio.gather(*(api.add(b"async %d" % n) for n in range(4)))
            cid = added[3]["cid"]
            async for event in events:
                if event["data"].get("cid") == cid:
                    break
            await events.aclose()
            assert b"".join([piece async for piece in api.stream(cid, offset=1, length=4)]) == b"sync"
            async with api.open(cid) as file:
                file.seek(-3, os.SEEK_END)
                assert (await file.read(1), await file.read(), file.tell()) == (b"c", b" 3", 7)
            with pytest.raises(errors.InvalidError):
                await api.get("no-cid")
            # As in a notebook, where a loop runs already.
            assert client.get(cid) == b"async 3"

    asyncio.run(main())


STREAMING = """
import asyncio, fsspec, sys, tracemalloc
from ipfs_kit_sdk import AsyncIPFSClient, IPFSClient
path, size = sys.argv[1], 96 << 20
with open(path, "wb") as file:
    file.truncate(size)
client, mfs = IPFSClient(), fsspec.filesystem("mfs")
client.status()
tracemalloc.start()
cid = client.add(path)["cid"]
assert sum(map(len, client.stream(cid))) == size
with client.open(cid) as source, mfs.open("/large", "wb") as out:
    while piece := source.read(1 << 20):
        out.write(piece)
assert mfs.size("/large") == size
async def main():
    async with AsyncIPFSClient() as api:
        assert (await api.add(path))["cid"] == cid
        assert sum([len(piece) async for piece in api.stream(cid)]) == size
asyncio.run(main())
print(tracemalloc.get_traced_memory()[1])
"""


def test_streaming_takes_bounded_memory(tmp_path):
    peak = int(python(STREAMING, tmp_path / "large"))
    print(f"peak of {peak} bytes")
    assert peak < 40 << 20
