"""Arrow schemas of replies. They are fixed, so that an empty table has its columns too."""

from datetime import datetime

from ._records import text
from ._session import Json

try:
    import pyarrow as pa
except ImportError as error:
    raise ImportError("tables need pyarrow: pip install pyarrow") from error

TEXT, NUMBER, TEXTS = pa.string(), pa.int64(), pa.list_(pa.string())


def _schema(*groups: tuple[str, pa.DataType]) -> pa.Schema:
    return pa.schema([(name, kind) for names, kind in groups for name in names.split()])


RECORDS = _schema(
    ("cid name title description creator type", TEXT),
    ("size", pa.uint64()),
    ("tags derived_from locations", TEXTS),
    ("properties", pa.map_(TEXT, TEXT)),
    ("author", TEXT),
    ("time", pa.timestamp("ms", "UTC")),
)
STATE = {
    "members": _schema(("peer name node role state", TEXT), ("voter", pa.bool_()), ("addresses", TEXTS)),
    "resources": _schema(
        ("peer role", TEXT),
        ("load", pa.float64()),
        ("tasks cores memory_free memory_total disk_free disk_total disk_trend", NUMBER),
        ("labels", TEXTS),
    ),
    "tasks": _schema(
        ("id kind state input worker result error", TEXT), ("attempts accepted_index accepted_ms duration_ms", NUMBER), ("needs", TEXTS)
    ),
    "pins": _schema(
        ("cid", TEXT),
        ("replicated", pa.bool_()),
        ("complete min target", NUMBER),
        ("copies", pa.list_(pa.struct(_schema(("peer state reason", TEXT))))),
    ),
}


def records(rows: list[Json]) -> pa.Table:
    for row in rows:
        row["time"] = row["time"] and datetime.fromisoformat(row["time"])
        row["properties"] = [(name, text(value)) for name, value in row["properties"].items()]
    return pa.Table.from_pylist(rows, RECORDS)


def state(**rows: list[Json]) -> dict[str, pa.Table]:
    for task in rows["tasks"]:
        if task["state"] == "completed" and task["changed_ms"]:
            task["duration_ms"] = task["changed_ms"] - task["accepted_ms"]
    return {name: pa.Table.from_pylist(rows[name], schema) for name, schema in STATE.items()}
