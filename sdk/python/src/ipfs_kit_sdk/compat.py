"""The names of the package `ipfs_kit_py`, for programs and plugins that were written for it."""

import json
import os
import re
import tempfile
import warnings
from collections.abc import Callable, Mapping
from functools import cached_property
from pathlib import Path
from typing import Any, Self

from . import _records
from ._blocking import IPFSClient
from ._form import Content
from ._functions import Function, Requirements
from ._io import finish
from ._session import Json, Request

__all__ = ["IPFSKit", "IPFSSimpleAPI"]

# The task of a registered function is a detached job over this one file, whose ID gets this prefix.
_PAYLOAD_FILE = "task.json"
_JOB_PREFIX = "job:"
_LIKE_A_PATH = re.compile(r"(\.{0,2}|~)/[\w. /-]{1,255}|[\w./-]{1,255}\.[A-Za-z]\w{0,11}|[\w.-]{1,255}/[\w./-]{0,255}")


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

    @cached_property
    def _handlers(self) -> dict[str, Function]:
        return {}

    def register_task_handler(self, task_type: str, handler_func: Callable[[Any], Any], requirements: Requirements = ()) -> None:
        """Lets this client's tasks of a type call a function on a worker. It takes and returns a JSON value."""
        if not callable(handler_func):
            raise TypeError("handler_func is not a function")

        # In a list, so that a text or `None` is stored as JSON too.
        self._handlers[task_type] = Function(lambda path: [handler_func(json.loads(path.read_bytes()))], requirements=requirements)

    def create_task(self, task_type: str, parameters: Mapping[str, Any] | None = None) -> Json:
        """Submits a task to a registered function, or else to the workers' handler of that kind, and returns its `task_id`."""
        if not (handler := self._handlers.get(task_type)):
            return {"success": True, "task_id": self.submit_task(task_type, params=parameters)["id"]}

        with tempfile.TemporaryDirectory(prefix="ipfs-kit-") as folder:
            Path(folder, _PAYLOAD_FILE).write_text(json.dumps(dict(parameters or {})))
            job = self.submit_job(over=Path(folder), program=finish(handler.pack(self._session)), name=task_type)
        return {"success": job["state"] != "failed", "task_id": _JOB_PREFIX + job["id"]}

    def submit_cluster_task(self, task_type: str, payload: Mapping[str, Any] | None = None) -> Json:
        return self.create_task(task_type, payload)

    def get_task_status(self, task_id: str) -> Json:
        """`status`, `error` and `result`: the value of a registered function, or the CID from a handler of the workers."""
        if not task_id.startswith(_JOB_PREFIX):
            task = self.task_status(task_id)
            return task | {"status": task["state"]}

        job = self.job_status(task_id.removeprefix(_JOB_PREFIX))
        result = json.loads(self.get(f"{job['cid']}/{_PAYLOAD_FILE}"))[0] if job["state"] == "completed" else None
        error = job["failed"][0]["error"] if job["failed"] else job["error"]
        return job | {"status": job["state"], "result": result, "error": error}

    def propose_config_change(self, key: str, value: object) -> Json:
        """As `cluster config propose`; `state` says whether enough masters have agreed."""
        request = Request("POST /api/v2/cluster/config/propose", body={"key": key, "value": _records.text(value)})
        return finish(self._session.call(request)) | {"success": True}

    def get_cluster_metrics(self, include_history: bool = False) -> Json:
        """The resources of this node and of the other members, and the node's `history` of the last ten minutes."""
        rows = finish(self._session.call(Request("GET /api/v2/cluster/resources")))["members"]
        members = {row["peer"]: row | {"cpu_percent": min(100, round(100 * row["load"] / max(1, row["cores"])))} for row in rows}

        metrics = {"node_metrics": members.pop(self.status()["id"], {}), "member_metrics": members}
        if include_history:
            metrics["history"] = finish(self._session.call(Request("GET /api/v2/history")))["samples"]
        return metrics

    ipfs_add_string = ipfs_add
    ipfs_cat = IPFSClient.get
    ipfs_pin_add = IPFSClient.pin
    ipfs_name_publish = IPFSClient.publish


class IPFSSimpleAPI(IPFSKit):
    """An `IPFSKit` that stores a `str` as text unless it names a file or folder."""

    def add(self, content: Content, **options: Any) -> Json:
        return super().add(_path_or_text(content), **options)

    def cluster_add(self, content: Content, **options: Any) -> Json:
        return super().cluster_add(_path_or_text(content), **options)


def _path_or_text(content: Content) -> Content:
    if not isinstance(content, str) or os.path.exists(content):
        return content

    if _LIKE_A_PATH.fullmatch(content):
        warnings.warn(f"there is no file {content!r}, so that name is stored as text; pass a Path or bytes to be explicit", stacklevel=3)
    return content.encode()
