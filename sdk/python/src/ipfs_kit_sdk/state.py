"""Files of the tables of `cluster_state()`, and questions about them. `state` is those tables, or a folder that `save` wrote."""

import json
import os
import time
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from statistics import fmean, median
from typing import Literal

import pyarrow as pa
import pyarrow.parquet as pq

from ._durable import replacing
from ._session import Json
from ._tables import STATE

__all__ = [
    "estimate_time_to_completion",
    "export_state_to_json",
    "find_available_node_for_task",
    "find_nodes_by_role",
    "find_nodes_with_gpu",
    "find_orphaned_content",
    "find_tasks_by_resource_requirements",
    "find_tasks_by_status",
    "get_cluster_status_summary",
    "get_content_availability_map",
    "get_node_resource_utilization",
    "get_task_execution_metrics",
    "load",
    "save",
]

_Folder = str | os.PathLike[str]
_State = Mapping[str, pa.Table] | _Folder
_FORMATS = ("arrow", "parquet")


def save(tables: Mapping[str, pa.Table], folder: _Folder, format: Literal["arrow", "parquet"] = "arrow") -> None:
    """Writes each table to `NAME.FORMAT` by a rename, so that a process that has mapped the old file keeps it."""
    if format not in _FORMATS:
        raise ValueError(f"there is no format {format!r}; use 'arrow' or 'parquet'")
    os.makedirs(folder, exist_ok=True)
    writer = pa.ipc.new_file if format == "arrow" else pq.ParquetWriter
    for name, table in tables.items():
        with replacing(Path(folder, f"{name}.{format}")) as file, writer(file, table.schema) as out:
            out.write_table(table)


def load(folder: _Folder, name: str) -> pa.Table:
    """One saved table; the newer file if there are both. An Arrow file is mapped, not copied."""
    files = [file for format in _FORMATS if (file := Path(folder, f"{name}.{format}")).exists()]
    if not files:
        raise FileNotFoundError(f"{folder} has neither {name}.arrow nor {name}.parquet")
    newest = max(files, key=lambda file: file.stat().st_mtime_ns)
    with pa.memory_map(str(newest)) as source:
        return pa.ipc.open_file(source).read_all() if newest.suffix == ".arrow" else pq.ParquetFile(source).read()


def _rows(state: _State, name: str) -> list[Json]:
    return list((state[name] if isinstance(state, Mapping) else load(state, name)).to_pylist())


def export_state_to_json(state: _State, path: str | os.PathLike[str]) -> None:
    """Writes one object with the rows of each table."""
    with replacing(Path(path)) as file:
        file.write(json.dumps({name: _rows(state, name) for name in STATE}, indent=2).encode() + b"\n")


def _amounts(words: list[str] | None) -> dict[str, int]:
    """Labels or needs such as `gpu` and `cores=8`."""
    return {name: int(number or 1) for name, _, number in (word.partition("=") for word in words or [])}


def _gpus(words: list[str] | None) -> int:
    return max(_amounts(words).get(name, 0) for name in ("gpu", "gpus"))


def _nodes(state: _State) -> list[Json]:
    resources = {row["peer"]: row | {"gpu_count": _gpus(row["labels"])} for row in _rows(state, "resources")}
    return [row | {"id": row["peer"], "resources": resources.get(row["peer"])} for row in _rows(state, "members")]


def _task(state: _State, task_id: str) -> Json:
    return {task["id"]: task for task in _rows(state, "tasks")}[task_id]


def find_nodes_by_role(state: _State, role: Literal["master", "worker"]) -> list[Json]:
    """Rows of `members`, each with its peer ID as `id` and its row of `resources`, or None."""
    return [node for node in _nodes(state) if node["role"] == role]


def find_nodes_with_gpu(state: _State) -> list[Json]:
    """Members with the label `gpu` or `gpus=N`; their `resources` have `gpu_count`."""
    return [node for node in _nodes(state) if node["resources"] and node["resources"]["gpu_count"]]


def find_available_node_for_task(state: _State, task_id: str) -> Json | None:
    """The least busy living member that meets a task's needs, workers first. The scheduler also weighs handlers and data."""
    needs = _amounts(_task(state, task_id)["needs"])

    def meets(resources: Json) -> bool:
        has = {"cores": resources["cores"], "memory": resources["memory_total"]} | _amounts(resources["labels"])
        return all(has.get(name, -1) >= amount for name, amount in needs.items())

    def burden(node: Json) -> tuple[bool, float]:
        resources = node["resources"]
        return node["role"] != "worker", max(resources["tasks"], resources["load"]) / max(1, resources["cores"])

    able = [node for node in _nodes(state) if node["state"] == "alive" and node["resources"] and meets(node["resources"])]
    return min(able, key=burden) if able else None


def find_tasks_by_resource_requirements(state: _State, *, cpu_cores: int = 0, gpu_cores: int = 0, memory_mb: int = 0) -> list[Json]:
    """Rows of `tasks` that need at least so many cores, GPUs and MiB."""

    def matches(needs: list[str] | None) -> bool:
        amounts = _amounts(needs)
        return amounts.get("cores", 0) >= cpu_cores and _gpus(needs) >= gpu_cores and amounts.get("memory", 0) >= memory_mb << 20

    return [task for task in _rows(state, "tasks") if matches(task["needs"])]


def estimate_time_to_completion(state: _State, task_id: str) -> float | None:
    """Seconds left, judged by completed tasks of its kind; None if there are none, and 0 once it has ended."""
    task = _task(state, task_id)
    if task["state"] not in ("pending", "assigned", "running"):
        return 0.0
    known = [row["duration_ms"] / 1000 for row in _rows(state, "tasks") if row["kind"] == task["kind"] and row["duration_ms"] is not None]
    if not known:
        return None
    age = 0 if task["state"] == "pending" else time.time() - task["accepted_ms"] / 1000
    return max(0.0, float(median(known) - age))


def get_node_resource_utilization(state: _State, node_id: str) -> dict[str, float] | None:
    """The used shares of processors, memory and disk; None if the member has not reported."""
    for row in _rows(state, "resources"):
        if row["peer"] == node_id:
            used = {f"{part}_utilization": 1 - row[f"{part}_free"] / max(1, row[f"{part}_total"]) for part in ("memory", "disk")}
            return used | {"cpu_utilization": min(1.0, row["load"] / max(1, row["cores"]))}
    return None


def find_tasks_by_status(state: _State, status: str) -> list[Json]:
    """Rows of `tasks`; as in `task ls`, "running" includes "assigned"."""
    wanted = (status, "assigned") if status == "running" else (status,)
    return [task for task in _rows(state, "tasks") if task["state"] in wanted]


def get_task_execution_metrics(state: _State) -> Json:
    """Counts of tasks, the share that completed, and their mean seconds from acceptance to end."""
    tasks = _rows(state, "tasks")
    counts = Counter(task["state"] for task in tasks)
    ended = counts["completed"] + counts["failed"] + counts["timed_out"]
    seconds = [task["duration_ms"] / 1000 for task in tasks if task["duration_ms"] is not None]
    return {
        "total": len(tasks),
        "by_status": dict(counts),
        "completion_rate": counts["completed"] / ended if ended else None,
        "average_execution_time": fmean(seconds) if seconds else None,
    }


def get_content_availability_map(state: _State) -> dict[str, list[str]]:
    """For each pin of the cluster, the peers with a complete copy."""
    return {pin["cid"]: [copy["peer"] for copy in pin["copies"] if copy["state"] == "pinned"] for pin in _rows(state, "pins")}


def find_orphaned_content(state: _State) -> list[Json]:
    """Rows of `pins` whose CID is neither the input nor the result of a listed task. They may well be in use otherwise."""
    used = {task[key] for task in _rows(state, "tasks") for key in ("input", "result")}
    return [pin for pin in _rows(state, "pins") if pin["cid"] not in used]


def get_cluster_status_summary(state: _State) -> Json:
    """Totals of members, resources, tasks and pins."""
    members, resources = _rows(state, "members"), _rows(state, "resources")
    total = {key: sum(row[key] for row in resources) for key in ("cores", "memory_total", "memory_free")}
    gpus = sum(_gpus(row["labels"]) for row in resources)
    memory_gb = {"total": total["memory_total"] / 1e9, "available": total["memory_free"] / 1e9}
    return {
        "nodes": {"total": len(members), "by_role": dict(Counter(row["role"] for row in members))},
        "resources": {"cpu_cores": total["cores"], "gpu_cores": {"total": gpus}, "memory_gb": memory_gb},
        "tasks": get_task_execution_metrics(state),
        "content": {"total": len(_rows(state, "pins"))},
    }
