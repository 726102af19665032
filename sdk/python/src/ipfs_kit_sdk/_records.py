"""Python's values as the API's metadata records and conditions."""

import json
from collections.abc import Iterator, Mapping, Sequence
from datetime import date
from decimal import Decimal
from typing import Any

from ._session import Json

Conditions = str | Sequence[tuple[str, str, object]]

FIELDS = {"cid", "name", "title", "description", "creator", "type", "size", "tags", "derived_from", "locations"}
ALIASES = {
    "filename": "name",
    "file_name": "name",
    "mime_type": "type",
    "media_type": "type",
    "content_type": "type",
    "size_bytes": "size",
}


def text(value: object) -> str:
    if isinstance(value, float):
        # A query with `=` compares the spelling, so there is only one.
        return format(Decimal(str(value)), "f")
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, bytes | bytearray):
        raise TypeError(f"{value!r:.50} is no text; decode it, or add it and pass its CID")
    # The text of a long array has only its ends.
    if getattr(value, "ndim", 0) and hasattr(value, "tolist"):
        value = value.tolist()
    return json.dumps(value, ensure_ascii=False) if isinstance(value, bool | list | tuple | dict) else str(value)


def texts(values: Mapping[str, object] | None) -> dict[str, str]:
    return {name: text(value) for name, value in (values or {}).items()}


def record(given: Mapping[str, Any]) -> Json:
    keys = dict(given)
    properties = dict(keys.pop("properties", None) or {})
    for key, value in (keys.pop("metadata", None) or {}).items():
        keys[f"metadata.{key}" if key in keys else key] = value
    fields = {key: value for key in FIELDS if (value := keys.pop(key, None)) is not None}
    for alias, field in ALIASES.items():
        if alias in keys and field not in fields:
            fields[field] = keys.pop(alias)
    for copy in (keys.get("storage_locations") or {}).get("s3", []):
        fields["locations"] = [*fields.get("locations", []), f"s3://{copy['bucket']}/{copy['key']}"]
    return fields | {"properties": dict(_flatten(keys | properties))}


def _flatten(values: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, str | int]]:
    for key, value in values.items():
        if isinstance(value, Mapping):
            yield from _flatten(value, f"{prefix}{key}.")
        elif value is not None:
            yield f"{prefix}{key}", value if isinstance(value, int) else text(value)


def query(conditions: Conditions) -> str:
    if isinstance(conditions, str):
        return conditions
    if absent := [name for name, _, value in conditions if value is None]:
        raise TypeError(f"the condition on {absent[0]!r} compares with None, which no record stores")
    return "[" + ", ".join(f"({_quote(name)}, {_quote(sign)}, {_quote(text(value))})" for name, sign, value in conditions) + "]"


def _quote(value: str) -> str:
    # The query language has several kinds of quotes and no escapes.
    for opening, closing in (('"', '"'), ("'", "'"), ("“", "”"), ("‘", "’")):
        if closing not in value:
            return opening + value + closing
    raise ValueError(f"{value!r} cannot be searched for: it has every kind of quotation mark")
