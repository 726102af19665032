"""The names of the package `ipfs_kit_py`, for programs and plugins that were written for it."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Self

from ._blocking import IPFSClient
from ._session import Json

__all__ = ["IPFSKit"]


class IPFSKit(IPFSClient):
    """An `IPFSClient` with further names for some calls."""

    def ipfs_add(self, content: str | bytes) -> Json:
        data = content.encode() if isinstance(content, str) else content
        return {"Hash": self.add(data)["cid"], "Size": len(data)}

    def ipfs_add_file(self, path: str | os.PathLike[str]) -> Json:
        return {"Hash": self.add(Path(path))["cid"], "Size": os.path.getsize(path)}

    def update_index(self, cid: str, record: Mapping[str, Any]) -> Json:
        return self.add_record({**record, "cid": cid})

    def get_metadata_index(self) -> Self:
        return self

    ipfs_add_string = ipfs_add
    ipfs_cat = IPFSClient.get
    ipfs_pin_add = IPFSClient.pin
    ipfs_name_publish = IPFSClient.publish
