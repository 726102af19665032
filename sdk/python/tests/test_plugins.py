import hashlib
import json

import pytest
from rig import EXAMPLES, Daemon, eventually

from ipfs_kit_sdk import IPFSClient, errors

PLUGIN = """
import asyncio, os, pathlib
from ipfs_kit_sdk import PluginBase

class Notes(PluginBase):
    async def keep(self, text, name=None):
        await asyncio.sleep(0)
        print("not a reply")
        cid = self.ipfs_kit.ipfs_add(self.config["prefix"] + text).get("Hash")
        return self.ipfs_kit.update_index(cid, {"filename": name})

    def overreach(self):
        self.ipfs_kit.disable_plugin("Notes")

    def raw(self):
        return b"no JSON"

    def crash(self):
        os._exit(3)

    def on_stop(self):
        pathlib.Path("stopped").touch()
"""


def test_a_class_becomes_a_plugin(tmp_path):
    (tmp_path / "notes.py").write_text(PLUGIN)
    plugins = [{"name": "Notes", "path": "notes", "config": {"prefix": "> "}}, {"name": "Absent", "path": "notes.py", "enabled": False}]
    (tmp_path / "c.json").write_text(json.dumps({"plugins": plugins}))
    with Daemon(tmp_path / "r", "--config", tmp_path / "c.json", IPFS_KIT_API_AUTH="required") as node:
        api = IPFSClient(repo=node.repo, start=False)
        record = api("Notes.keep", "ü", name="a.txt")
        assert (api.get(record["cid"]).decode(), record["name"]) == ("> ü", "a.txt")
        assert [plugin["methods"] for plugin in api.list_plugins()] == [["crash", "keep", "overreach", "raw"], []]
        for method, why in [("overreach", "DeniedError"), ("raw", "not JSON serializable"), ("keep", "missing 1 required")]:
            with pytest.raises(errors.InvalidError, match=why):
                api.call_extension(f"Notes.{method}")
        with pytest.raises(errors.OfflineError, match="no attribute 'Absent'"):
            api.enable_plugin("Absent")
        api.disable_plugin("Absent")
        with pytest.raises(errors.OfflineError, match="exit status: 3"):
            api("Notes.crash")
        eventually(lambda: api.list_plugins()[0].items() >= {("state", "running"), ("failures", 1)})
    eventually((tmp_path / "stopped").exists)


def test_the_json_indexer(tmp_path):
    with Daemon(tmp_path, "--config", EXAMPLES / "plugins/config.yaml", PYTHONDONTWRITEBYTECODE="1") as node:
        api = IPFSClient(node.url)
        cid = api("JsonIndexer.process_json", {"name": "called", "items": [1]})["cid"]
        assert api.get_records(cid)[0]["properties"]["content_hash"] == hashlib.sha256(api.get(cid)).hexdigest()
        other, pinned = (api.add(data)["cid"] for data in (b"\xff", b'{"name": "pinned"}'))
        eventually(lambda: api.query("json.name=pinned")["cid"].to_pylist() == [pinned])
        assert api.get_records(other) == []
