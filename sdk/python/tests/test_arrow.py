import json

import pyarrow as pa
import pytest
from rig import eventually, python

from ipfs_kit_sdk import errors, state


def test_metadata_index(client, master, worker):
    kit = index = client
    cid = kit.add(b"a document")["cid"]
    record = {
        "cid": cid,
        "size_bytes": 1024,
        "mime_type": "text/plain",
        "filename": "example.txt",
        "metadata": {"title": "Example Document", "description": "This is a test document", "creator": "IPFS Kit"},
        "storage_locations": {
            "ipfs": {"pinned": True, "local": True},
            "ipfs_cluster": {"pinned": True, "replication_factor": 3},
            "s3": [{"provider": "aws", "region": "us-east-1", "bucket": "mybucket", "key": "example.txt"}],
        },
    }
    index.add_record(record)
    results = index.query([("mime_type", "==", "text/plain"), ("size_bytes", "<", 10000)])
    row = results.to_pandas().set_index("cid").loc[cid]
    assert (row["name"], row["title"], row["size"]) == ("example.txt", "Example Document", 1024)
    assert dict(row["properties"])["storage_locations.ipfs.pinned"] == "true"
    locations = index.find_content_locations(cid=cid)
    assert {master.id, "s3://mybucket/example.txt"} <= {copy["peer"] for copy in locations["locations"]}
    assert kit.role == "master"
    assert kit.sync_metadata_index()["members"] == 1
    published = kit.get(kit.publish_metadata_index().get("dag_cid"))
    kit.remove_record(cid)
    assert kit.get_records(cid) == []
    assert kit.query("name=example.txt").equals(results.schema.empty_table())
    master.cli("meta", "import", "-", input=published.decode())
    assert cid in kit.query()["cid"].to_pylist()


def test_a_record_keeps_the_keys_that_are_not_given(client):
    cid = client.add(b"priced")["cid"]
    client.add_record({"cid": cid, "title": "Kept", "tags": ["keep"], "stock": 1})

    record = client.add_record({"cid": cid, "price": 5})
    assert (record["title"], record["tags"], record["properties"]) == ("Kept", ["keep"], {"stock": 1, "price": 5})
    record = client.add_record({"cid": cid, "price": 6}, replace=True)
    assert (record["title"], record["properties"]) == (None, {"price": 6})


def test_values_stay_values_in_a_query(client, monkeypatch):
    title = """it's "größer"), (a\\b"""
    cid = client.add_record({"cid": client.add(b"quoted")["cid"], "title": title, "loss": 0.25, "rate": 1e-5, "best": True})["cid"]
    found = client.query([("title", "==", title), ("loss", "<", 0.5), ("rate", "<", 2e-5), ("best", "==", True)])
    assert found["cid"].to_pylist() == [cid]
    monkeypatch.setattr("ipfs_kit_sdk._client.MAX_RESULTS", 1)
    with pytest.raises(errors.InvalidError, match="pass a limit"):
        client.query("best=true")


@pytest.mark.parametrize("format", ["arrow", "parquet"])
def test_cluster_state(client, master, worker, tmp_path, format):
    used, orphan = (client.cluster_add(text, replication_factor=1)["cid"] for text in (b"used", b"orphan"))
    task = client.wait_task(client.submit_task("word-count", used)["id"], timeout=60)
    assert client.cluster_status(used, wait=30)["replicated"]
    tables = client.cluster_state()
    state.save(tables, tmp_path, format)
    for source in (tables, tmp_path):
        assert [node["id"] for node in state.find_nodes_by_role(source, "worker")] == [worker.id]
        assert 0 < state.get_node_resource_utilization(source, master.id)["memory_utilization"] < 1
        assert task["id"] in [row["id"] for row in state.find_tasks_by_status(source, "completed")]
        metrics = state.get_task_execution_metrics(source)
        assert metrics["completion_rate"] == 1 and metrics["average_execution_time"] >= 0
        assert set(state.get_content_availability_map(source)[used]) & {master.id, worker.id}
        assert {pin["cid"] for pin in state.find_orphaned_content(source)} & {used, orphan} == {orphan}
        assert state.get_cluster_status_summary(source)["nodes"] == {"total": 2, "by_role": {"master": 1, "worker": 1}}


def test_files_are_mapped_and_survive_their_replacement(tmp_path):
    state.save({"t": pa.table({"n": [1, 2]})}, tmp_path)
    mapped = state.load(tmp_path, "t")
    state.save({"t": pa.table({"n": [3]})}, tmp_path)
    assert mapped["n"].to_pylist() == [1, 2]
    code = (
        "import sys, pyarrow as pa; t = pa.ipc.open_file(pa.memory_map(sys.argv[1])).read_all(); print(t[0][0], pa.total_allocated_bytes())"
    )
    assert python(code, tmp_path / "t.arrow") == "3 0"


def test_needs_and_estimates(client, worker, tmp_path):
    eventually(lambda: state.find_nodes_with_gpu(client.cluster_state()))
    cid = client.add(b"needy")["cid"]
    done = client.wait_task(client.submit_task("word-count", cid, needs="gpus=2")["id"], timeout=60)["id"]
    waiting = client.submit_task("word-count", cid, needs=["gpus=3", f"memory={4 << 30}"])["id"]
    state.save(client.cluster_state(), tmp_path)
    client.cancel_task(waiting)
    assert [(node["id"], node["resources"]["gpu_count"]) for node in state.find_nodes_with_gpu(tmp_path)] == [(worker.id, 2)]
    assert state.get_cluster_status_summary(tmp_path)["resources"]["gpu_cores"]["total"] == 2
    assert [task["id"] for task in state.find_tasks_by_resource_requirements(tmp_path, gpu_cores=1, memory_mb=4096)] == [waiting]
    assert state.find_available_node_for_task(tmp_path, done)["id"] == worker.id
    assert state.find_available_node_for_task(tmp_path, waiting) is None
    state.export_state_to_json(tmp_path, tmp_path / "state.json")
    seconds = [task["duration_ms"] / 1000 for task in json.loads((tmp_path / "state.json").read_text())["tasks"] if task["result"]]
    assert min(seconds) <= state.estimate_time_to_completion(tmp_path, waiting) <= max(seconds)
    assert state.estimate_time_to_completion(tmp_path, done) == 0
