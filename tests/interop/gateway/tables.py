"""pandas reads the table of gateway.sh; ipfsspec finds the gateway in $IPFS_PATH: tables.py CID."""

import sys

import fsspec
import pandas as pd

cid = sys.argv[1]
for root in [f"ipfs://{cid}", "ipns://site.test"]:
    assert pd.read_csv(f"{root}/data/numbers.csv")["n"].tolist() == list(range(1, 100_001)), root

files = fsspec.filesystem("ipfs")
entries = {entry["name"]: entry for entry in files.ls(cid)}
assert entries[f"{cid}/data"]["type"] == "directory", entries
assert entries[f"{cid}/style.css"]["size"] == 27, entries
assert not files.exists(f"{cid}/none")
