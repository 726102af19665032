"""Writes the tables of previews.mjs into a folder, each of about this size, with each writer's defaults.

    previews.py FOLDER MEGABYTES
"""
# mypy: disable-error-code="import-not-found"

import os
import sys

import duckdb
import polars
import pyarrow.parquet as pq

SAMPLE_ROWS = 50_000
# The default of pyarrow's `write_table`, which would need the whole table in memory.
PYARROW_GROUP_ROWS = 1024 * 1024


def query(rows: int) -> str:
    return f"""
        select range as id, 'class ' || range % 10 as label, random() as score,
            timestamp '2024-01-01' + to_seconds(range) as seen, [range % 7, range % 11] as tokens,
            sha256(range::text) || sha256((-range)::text) || sha256((range / 3)::text) as text
        from range({rows})
    """


def write_csv(path: str, rows: int) -> None:
    duckdb.sql(query(rows)).write_csv(path)


def write_duckdb(path: str, rows: int) -> None:
    duckdb.sql(query(rows)).write_parquet(path)


def write_pyarrow(path: str, rows: int) -> None:
    batches = duckdb.sql(query(rows)).to_arrow_reader(PYARROW_GROUP_ROWS)
    with pq.ParquetWriter(path, batches.schema) as writer:
        for batch in batches:
            writer.write_batch(batch)


def write_polars(path: str, rows: int) -> None:
    source = f"{path}.source"
    write_duckdb(source, rows)
    polars.scan_parquet(source).sink_parquet(path)
    os.remove(source)


def main() -> None:
    os.chdir(sys.argv[1])
    size = float(sys.argv[2]) * 1e6

    writers = {"table.csv": write_csv, "pyarrow.parquet": write_pyarrow, "polars.parquet": write_polars, "duckdb.parquet": write_duckdb}
    for path, write in writers.items():
        write(path, SAMPLE_ROWS)
        write(path, round(SAMPLE_ROWS * size / os.path.getsize(path)))


if __name__ == "__main__":
    main()
