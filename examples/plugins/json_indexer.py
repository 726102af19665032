"""A plugin that stores JSON, and writes a metadata record for each JSON object that the node pins."""

import hashlib
import json
from datetime import UTC, datetime
from typing import Any

from ipfs_kit_sdk import PluginBase, errors


class JsonIndexer(PluginBase):
    topics = ["pins"]

    def process_json(self, data: Any) -> dict[str, str]:
        content = json.dumps(data).encode()
        cid = self.ipfs_kit.add(content)["cid"]
        self._index(cid, content)
        return {"cid": cid}

    def on_event(self, event: dict[str, Any]) -> None:
        if event["type"] != "pin.added" or self.ipfs_kit.get_records(cid := event["data"]["cid"]):
            return
        try:
            content = self.ipfs_kit.get(cid, length=self.config.get("max_bytes", 1 << 20))
            if isinstance(json.loads(content), dict):
                self._index(cid, content)
        except (errors.InvalidError, ValueError):
            pass  # A folder, a longer file, or no JSON.

    def _index(self, cid: str, content: bytes) -> None:
        data = json.loads(content)
        fields = {key: data[key] for key in self.config.get("fields", []) if isinstance(data, dict) and key in data}
        facts = {"content_hash": hashlib.sha256(content).hexdigest(), "indexed_at": datetime.now(UTC)}
        self.ipfs_kit.add_record({"cid": cid, "type": "application/json", "json": fields, **facts})
