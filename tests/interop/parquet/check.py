"""pandas reads what `meta export --parquet` writes:  check.py BINARY"""

import base64
import io
import json
import subprocess
import sys
import tempfile

import pandas

# More than one row group.
COUNT = 20_500


def cid(number: int) -> str:
    return "b" + base64.b32encode(b"\x01\x55\x12\x20" + number.to_bytes(32, "big")).decode().lower().rstrip("=")


with tempfile.TemporaryDirectory() as repo:

    def kit(*arguments: str, given: bytes = b"") -> bytes:
        return subprocess.check_output([sys.argv[1], "--repo", repo, *arguments], input=given)

    def exported() -> pandas.DataFrame:
        return pandas.read_parquet(io.BytesIO(kit("meta", "export", "--parquet")), dtype_backend="pyarrow").set_index("cid")

    kit("init")
    assert exported().empty
    records = [{"cid": cid(number), "size": number, "type": "text/plain"} for number in range(COUNT)]
    records[0] |= {"title": "Zürich", "creator": "Ada", "tags": ["a", "b"], "derived_from": [cid(1)], "locations": ["here"]}
    records[0]["properties"] = {"pages": 12, "draft": True, "mixed": 1, "size": "A4"}
    records[-1]["properties"] = {"mixed": "one"}
    kit("meta", "import", given="\n".join(map(json.dumps, records)).encode())
    table = exported()

first, last = table.loc[cid(0)], table.loc[cid(COUNT - 1)]
assert sorted(table["size"]) == list(range(COUNT))
assert list(first[["title", "creator", "tags", "derived_from", "locations"]]) == ["Zürich", "Ada", ["a", "b"], [cid(1)], ["here"]], first
assert list(first[["pages", "draft", "mixed", "property:size"]]) == [12, True, "1", "A4"], first
assert last["tags"] == [] and last["mixed"] == "one" and pandas.isna(last["pages"]), last
assert abs(pandas.Timestamp.now("UTC") - first["time"]) < pandas.Timedelta(hours=1)
print(f"pandas has read {len(table)} records")
