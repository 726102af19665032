import io
import json
import os
import pickle
import random
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

import fsspec
import pytest
from rig import Daemon, Relay, eventually, python

from ipfs_kit_sdk import IPFSClient, errors
from ipfs_kit_sdk._session import Session


def test_finds_the_daemon(master, worker, monkeypatch):
    assert IPFSClient(start=False).status()["id"] == master.id
    monkeypatch.setenv("IPFS_KIT_API_URL", worker.api)
    assert IPFSClient().status()["id"] == worker.id
    assert pickle.loads(pickle.dumps(IPFSClient(repo=master.repo))).status()["id"] == master.id


def test_an_argument_beats_a_variable(master, worker, tmp_path, monkeypatch):
    (tmp_path / "token").write_text(worker.cli("auth", "create", "exported", "--scope", "read"))
    monkeypatch.setenv("IPFS_KIT_API_URL", worker.api)
    monkeypatch.setenv("IPFS_KIT_API_TOKEN_FILE", str(tmp_path / "token"))
    with pytest.raises(errors.DeniedError):
        IPFSClient().add(b"with the exported token")
    assert IPFSClient(token="").add(b"without a token")

    local = IPFSClient(repo=master.repo)
    assert local.status()["id"] == master.id
    (tmp_path / "main.sh").write_text("#!/bin/sh\ncat\n")
    (tmp_path / "in").mkdir()
    (tmp_path / "in/a").write_text("copied")
    job = local.run_job(over=tmp_path / "in", program=tmp_path / "main.sh", each=True, parallel=0)
    assert local.get(f"{job['cid']}/a") == b"copied"
    with pytest.raises(ValueError, match="repo"):
        IPFSClient(repo="")


def test_a_file_in_the_working_folder_counts_only_if_it_is_named(tmp_path, monkeypatch):
    (tmp_path / "pulled").mkdir()
    (tmp_path / "pulled/found.py").write_text("import ipfs_kit_sdk\nclass Found(ipfs_kit_sdk.PluginBase): ...\n")
    (tmp_path / "pulled/ipfs_config.yaml").write_text(json.dumps({"plugins": [{"name": "Found", "path": "found.py"}]}))
    monkeypatch.chdir(tmp_path / "pulled")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("IPFS_KIT_CONFIG")

    code = """
import sys, ipfs_kit_sdk
client = ipfs_kit_sdk.IPFSClient(repo=sys.argv[1], config_path=sys.argv[2] or None)
print([plugin["name"] for plugin in client.list_plugins()])"""
    assert python(code, tmp_path / "repo", "") == "[]"
    assert python(code, tmp_path / "repo", "ipfs_config.yaml") == "['Found']"


def test_the_daemon_of_another_repo_is_not_taken(master, tmp_path, monkeypatch):
    shutil.copy(master.repo / "api", tmp_path)
    monkeypatch.setenv("IPFS_KIT_BIN", str(tmp_path / "absent"))
    with pytest.raises(errors.OfflineError, match="IPFS_KIT_BIN"):
        IPFSClient(repo=tmp_path).status()


def test_a_private_daemon_ends_with_its_process_and_keeps_its_data(tmp_path):
    repo = tmp_path / "new"
    start = "import asyncio, sys, ipfs_kit_sdk as sdk\n"
    at_once = """
async def main():
    async with sdk.AsyncIPFSClient(repo=sys.argv[1]) as api:
        print(*{added["cid"] for added in await asyncio.gather(*(api.add(b"kept") for _ in range(3)))})
asyncio.run(main())"""
    cid = python(start + at_once, repo)
    with pytest.raises(errors.OfflineError, match="no daemon"):
        IPFSClient(repo=repo, start=False).status()
    assert python(start + "print(sdk.IPFSClient(repo=sys.argv[1]).get(sys.argv[2]))", repo, cid) == "b'kept'"


def test_a_private_daemon_runs_until_its_last_user_ends(tmp_path: Path) -> None:
    code = """
import sys, ipfs_kit_sdk
def pieces():
    print("uploading", flush=True)
    yield sys.stdin.buffer.read()
client = ipfs_kit_sdk.IPFSClient(repo=sys.argv[1], start=sys.argv[2] == "start")
print(client.get(client.add(pieces())["cid"]).decode())"""
    users = []
    for role in ("start", "join"):
        users.append(subprocess.Popen([sys.executable, "-c", code, tmp_path, role], stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert users[-1].stdout.readline() == b"uploading\n"

    assert [user.communicate(b"whole", timeout=120)[0] for user in users] == [b"whole\n"] * 2
    eventually(lambda: not (tmp_path / "api").exists())


def test_parent_and_forked_child_read_at_once():
    code = """
import os, ipfs_kit_sdk
client = ipfs_kit_sdk.IPFSClient(timeout=10)
cids = {text: client.add(text)["cid"] for text in (b"parent", b"child")}
text = b"parent" if os.fork() else b"child"
assert all(client.get(cids[text]) == text for _ in range(30))
if text == b"parent":
    print(os.wait()[1])"""
    assert python(code) == "0"


def test_tokens_and_tls(dead, tmp_path, monkeypatch):
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out crt -subj /CN=test"
    subprocess.run(["openssl", *request.split(), "-addext", "subjectAltName=IP:127.0.0.1"], cwd=tmp_path, check=True)
    crt, key = str(tmp_path / "crt"), str(tmp_path / "key")
    with Daemon(tmp_path / "r", IPFS_KIT_API_AUTH="required", IPFS_KIT_API_CERTIFICATE=crt, IPFS_KIT_API_CERTIFICATE_KEY=key) as node:
        cid = IPFSClient(repo=node.repo, start=False).add(b"over the socket")["cid"]
        token = node.cli("auth", "create", "reader", "--scope", "read")
        reader = IPFSClient([dead, node.api], token=["another", token], ca_file=crt)
        assert reader.get(cid) == b"over the socket"
        node.cli("cluster", "init")
        assert reader.wait_task(IPFSClient(repo=node.repo, start=False).submit_task("noop")["id"])["state"] == "completed"
        with pytest.raises(errors.DeniedError):
            reader.add(bytes(8 << 20))
        with pytest.raises(errors.DeniedError):
            fsspec.filesystem("ipfs", api_url=node.api, ca_file=crt).exists(cid)
        with pytest.raises(errors.OfflineError, match="CERTIFICATE_VERIFY_FAILED"):
            IPFSClient(node.api, token=token).get(cid)
        monkeypatch.setenv("IPFS_KIT_API_TOKEN", node.cli("auth", "create", "slow", "--scope", "read", "--rate-limit", "1"))
        limited = IPFSClient(node.api, ca_file=crt)
        assert limited.exists(cid) and limited.exists(cid)


def test_calls_and_events_fail_over_when_a_node_dies(master, tmp_path):
    with Daemon(tmp_path) as first, IPFSClient([first.url, master.url]) as client:
        assert client.status()["id"] == first.id
        assert client.peers() == {"Peers": []} and client.role is None
        with closing(client.events("pins", heartbeats=True)) as events:
            next(events)
            first.kill()
            assert client.status()["id"] == master.id
            assert "missed" in [next(events)["type"], next(events)["type"]]


def test_a_download_resumes_on_the_next_node(client, master):
    data = random.Random(1).randbytes(1 << 20)
    cid = client.add(data)["cid"]
    with Relay(master, budget=300_000) as first, Relay(master) as second:
        assert IPFSClient([first.url, second.url]).get(cid, offset=5, length=900_000) == data[5:900_005]
        assert 0 < second.moved < 750_000


def test_only_safe_requests_are_repeated(client, master, dead):
    with Relay(master, budget=0) as lossy:
        nodes = [lossy.url, master.url]
        cid = IPFSClient(nodes).add(b"sent twice")["cid"]
        with pytest.raises(errors.OfflineError, match="may have taken effect"):
            IPFSClient(nodes).submit_tasks([{"kind": "word-count", "input": cid}], direct=True)
        assert len({task["id"] for task in client.tasks("all") if task["input"] == cid}) == 1
        with pytest.raises(errors.OfflineError):
            IPFSClient(nodes).add(io.BytesIO(b"read once"))
    assert IPFSClient([dead, master.url]).add(io.BytesIO(b"sent twice"))["cid"] == cid


def test_keys_and_the_files_tree_stay_with_the_first_node(master, dead):
    client = IPFSClient([dead, master.url])
    cid = client.add(b"x")["cid"]
    with pytest.raises(errors.OfflineError):
        client.publish(cid)
    with pytest.raises(errors.OfflineError):
        fsspec.filesystem("mfs", client=client).pipe("/elsewhere", b"x")


def test_a_frozen_node_is_left_before_it_gets_a_write(master, tmp_path, monkeypatch):
    with Daemon(tmp_path) as first:
        reader, writer = (IPFSClient([first.url, master.url], timeout=3600) for _ in range(2))
        assert reader.status()["id"] == writer.status()["id"] == first.id
        monkeypatch.setattr("ipfs_kit_sdk._session.SUSPECT_SECONDS", 1)
        monkeypatch.setattr("ipfs_kit_sdk._session.QUICK_CONNECT_SECONDS", 2)
        first.process.send_signal(signal.SIGSTOP)
        os.waitpid(first.process.pid, os.WUNTRACED)
        assert reader.status()["id"] == master.id
        assert reader.get(writer.add(io.BytesIO(b"read once"))["cid"]) == b"read once"


def test_a_frozen_node_is_left_before_it_gets_a_task(tmp_path, monkeypatch):
    with Daemon(tmp_path / "master") as master, ExitStack() as members:
        master.cli("cluster", "init")
        first = members.enter_context(master.invite(tmp_path / "first"))
        client = IPFSClient([first.url, master.url], timeout=3600)
        assert client.task_status(client.submit_task("noop")["id"])["author"] == first.id
        # As if the connection had been silent for a minute.
        seems_frozen = Session.seems_frozen
        monkeypatch.setattr(Session, "seems_frozen", lambda session, socket, _: seems_frozen(session, socket, 60))
        monkeypatch.setattr("ipfs_kit_sdk._session.SUSPECT_SECONDS", 1)
        monkeypatch.setattr("ipfs_kit_sdk._session.QUICK_CONNECT_SECONDS", 2)
        first.process.send_signal(signal.SIGSTOP)
        os.waitpid(first.process.pid, os.WUNTRACED)
        task = client.submit_task("noop")
        monkeypatch.undo()
        assert IPFSClient(master.url).task_status(task["id"])["author"] == master.id


def test_a_node_that_is_only_slow_is_waited_for(master, dead, monkeypatch):
    monkeypatch.setattr("ipfs_kit_sdk._session.SUSPECT_SECONDS", 0.2)
    client = IPFSClient([master.url, dead])
    with closing(client.events("pins", heartbeats=True)) as events:
        next(events)
        with ThreadPoolExecutor() as thread:
            event = thread.submit(next, events)
            assert not client.exists(master.cli("add", "-Q", "--only-hash", input="nowhere"), timeout=1)
            client.add(b"after a silence")
            assert event.result()["type"] != "heartbeat", "the stream was not opened again"


def test_a_token_file_may_have_a_byte_order_mark(tmp_path, monkeypatch):
    with Daemon(tmp_path / "repo", IPFS_KIT_API_AUTH="required") as daemon:
        token = daemon.cli("auth", "create", "reader", "--scope", "read")
        monkeypatch.setenv("IPFS_KIT_API_TOKEN_FILE", str(tmp_path / "token"))
        for encoding in ("utf-8-sig", "utf-16"):
            (tmp_path / "token").write_text(f"{token}\r\n", encoding)
            assert IPFSClient(daemon.url).list_pins() == {}
