"""Writes the Parquet files of previews.test.mjs into a folder, and prints the text that each row must show, as JSON.

    samples.py FOLDER
"""
# mypy: disable-error-code="import-not-found"

import hashlib
import json
import os
import sys
from collections.abc import Callable
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Any, NamedTuple

import duckdb
import polars
import pyarrow as pa
import pyarrow.parquet as pq

ROWS = 5000
GROUP_ROWS = 2048
LARGE_ROWS = 100_000


class Column(NamedTuple):
    type: pa.DataType
    value: Callable[[int], Any]
    text: Callable[[Any], str] = str


def digest(row: int) -> str:
    return hashlib.sha512(str(row).encode()).hexdigest()


def as_json(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False)


def nanoseconds(value: int) -> str:
    seconds, fraction = divmod(value, 10**9)
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M:%S}.{fraction:09}"


COLUMNS = {
    "id": Column(pa.int64(), lambda row: -(2**63) + row),
    "unsigned": Column(pa.uint64(), lambda row: 2**64 - 1 - row),
    "label": Column(pa.string(), lambda row: ["Größe", "猫", "<img src=x onerror=alert(1)>"][row % 3]),
    "text": Column(pa.string(), lambda row: digest(row)[:110]),
    "score": Column(pa.float32(), lambda row: float(f"{row}.1")),
    "valid": Column(pa.bool_(), lambda row: row % 5 == 0, as_json),
    "price": Column(pa.decimal128(9, 2), lambda row: Decimal(row - 20).scaleb(-2)),
    "total": Column(pa.decimal128(38, 10), lambda row: Decimal(f"-1234567890123456789{row}.0123456789")),
    "day": Column(pa.date32(), lambda row: date(1969, 12, 1) + timedelta(row)),
    "at": Column(
        pa.timestamp("us", "UTC"),
        lambda row: datetime(2024, 2, 29, tzinfo=UTC) + timedelta(hours=row, microseconds=row + 1),
        lambda value: f"{value:%Y-%m-%d %H:%M:%S.%f}",
    ),
    "exact": Column(pa.timestamp("ns"), lambda row: (row - 25) * 10**12 + 1, nanoseconds),
    "tokens": Column(pa.list_(pa.int64()), lambda row: [2**62 + row, None, row, 7][: row % 5], as_json),
    "box": Column(
        pa.struct({"x": pa.int32(), "tags": pa.list_(pa.string())}),
        lambda row: {"x": row if row % 4 else None, "tags": [f"t{row}", 'a "b"'][: row % 3]},
        as_json,
    ),
    "blob": Column(pa.binary(), lambda row: b"\xff\x00" + row.to_bytes(2), lambda value: f"0x{value.hex()}"),
}


def write_types(values: dict[str, list[Any]]) -> None:
    """Each writer's own compression and encodings, with pages and row groups small enough to cross."""
    table = pa.table({name: pa.array(values[name], column.type) for name, column in COLUMNS.items()})
    pq.write_table(table, "pyarrow.parquet", row_group_size=GROUP_ROWS, data_page_size=4096, write_batch_size=70)
    polars.DataFrame(table).write_parquet("polars.parquet", row_group_size=GROUP_ROWS, data_page_size=4096)
    duckdb.from_arrow(table).write_parquet("duckdb.parquet", row_group_size=GROUP_ROWS)

    for codec, version in [("gzip", "1.0"), ("brotli", "2.0"), ("lz4", "1.0"), ("zstd", "2.0"), ("none", "1.0")]:
        pq.write_table(table, f"{codec}.parquet", compression=codec, data_page_version=version)

    encodings = {"id": "DELTA_BINARY_PACKED", "text": "DELTA_BYTE_ARRAY", "score": "BYTE_STREAM_SPLIT"}
    pq.write_table(table, "encodings.parquet", use_dictionary=False, column_encoding=encodings)


def write_large() -> None:
    """One row group of several megabytes, which DuckDB also writes as one page."""
    table = pa.table({"id": range(LARGE_ROWS), "text": [digest(row)[:110] for row in range(LARGE_ROWS)]})
    pq.write_table(table, "large-pyarrow.parquet")
    polars.DataFrame(table).write_parquet("large-polars.parquet")
    duckdb.from_arrow(table).write_parquet("large-duckdb.parquet")
    duckdb.from_arrow(table).write_parquet("large-duckdb-zstd.parquet", compression="zstd")


def write_extremes() -> None:
    pq.write_table(pa.table({f"c{index}": [index] for index in range(150)}), "wide.parquet")
    pq.write_table(pa.table({"id": pa.array([], pa.int8())}), "empty.parquet")

    duckdb.sql("""
        select 'infinity'::timestamp as never, '-infinity'::timestamptz as always, 'infinity'::date as last,
            '-infinity'::date as first, timetz '01:02:03+02' as zoned, time '01:02:03' as plain
    """).write_parquet("times.parquet")

    # Of 300 MiB, in a file of some kilobytes.
    cells = pa.table({"id": [1], "long": ["x" * 5000], "huge": [bytes(300 * 2**20)]})
    pq.write_table(cells, "huge-cell.parquet", compression="zstd", use_dictionary=False, write_statistics=False)


def main() -> None:
    os.chdir(sys.argv[1])

    # Every column has nulls, each in other rows.
    values = {
        name: [None if row % 17 == index + 1 else column.value(row) for row in range(ROWS)]
        for index, (name, column) in enumerate(COLUMNS.items())
    }
    write_types(values)
    write_large()
    write_extremes()

    texts = [["null" if value is None else column.text(value) for value in values[name]] for name, column in COLUMNS.items()]
    json.dump(list(zip(*texts, strict=True)), sys.stdout)


if __name__ == "__main__":
    main()
