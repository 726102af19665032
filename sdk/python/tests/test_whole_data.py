"""Every input is stored or named, and every read gives one whole version."""

import os
import pickle
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import duckdb
import fsspec
import numpy as np
import pandas as pd
import pyarrow.dataset as ds
import pytest
import zarr
from rig import Daemon

from ipfs_kit_sdk import IPFSClient, errors
from ipfs_kit_sdk.compat import IPFSSimpleAPI
from ipfs_kit_sdk.fs import MFSFileSystem

WRITER = """
import contextlib, sys, fsspec
fs = fsspec.filesystem("mfs")
files = [fs.open(f"/race/{number}", "xb") for number in range(5)]
print("ready", flush=True)
sys.stdin.read()

for number, file in enumerate(files):
    with fs.open("/race/log", "a") as log:
        log.write(f"{sys.argv[1]}{number}\\n")
    with contextlib.suppress(FileExistsError):
        with file:
            file.write(sys.argv[1].encode())
        print(number)
"""


def test_processes_append_and_create_at_once(mfs: MFSFileSystem) -> None:
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    writers = {name: subprocess.Popen([sys.executable, "-c", WRITER, name], **pipes) for name in "abcd"}
    assert all(writer.stdout.readline() == "ready\n" for writer in writers.values())
    for writer in writers.values():
        writer.stdin.close()

    winners = sorted((int(line), name) for name, writer in writers.items() for line in writer.stdout)
    assert [writer.wait() for writer in writers.values()] == [0] * 4
    assert sorted(mfs.read_text("/race/log").split()) == [f"{name}{number}" for name in writers for number in range(5)]
    assert winners == [(number, mfs.read_text(f"/race/{number}")) for number in range(5)]


def test_pipe_and_put_are_part_of_a_transaction(mfs: MFSFileSystem) -> None:
    with pytest.raises(InterruptedError), mfs.transaction:
        mfs.pipe("/undone/piped", b"x")
        mfs.put_file(__file__, "/undone/put")
        raise InterruptedError
    assert not mfs.exists("/undone")

    with mfs.transaction:
        mfs.pipe("/done", b"x")
    assert mfs.cat("/done") == b"x"


def test_a_pickled_file_keeps_its_version_and_position(mfs: MFSFileSystem) -> None:
    mfs.pipe("/pickled", b"old-old")
    with mfs.open("/pickled") as file:
        file.seek(1)
        mfs.pipe("/pickled", b"NEW-NEW-NEW")
        assert pickle.loads(pickle.dumps(file)).read() == b"ld-old"


def test_duckdb_reads_the_present_content(mfs: MFSFileSystem) -> None:
    with closing(duckdb.connect(config={"autoinstall_known_extensions": False})) as database:
        database.register_filesystem(mfs)
        database.register_filesystem(fsspec.filesystem("ipfs"))

        for value in (1, 2):
            pd.DataFrame({"value": [value]}).to_parquet("mfs://duck/one.parquet")
            for url in ("mfs://duck/one.parquet", f"ipfs://{mfs.ukey('duck')}/*.parquet"):
                assert database.sql(f"from '{url}'").fetchall() == [(value,)]


def test_pyarrow_takes_a_relative_path_and_standard_options() -> None:
    mfs = fsspec.filesystem("mfs", listings_expiry_time=5, max_paths=1)
    pd.DataFrame({"year": [2026], "value": [1]}).to_parquet("mfs://relative", partition_cols=["year"])
    assert ds.dataset("relative", filesystem=mfs, partitioning="hive").to_table().to_pylist() == [{"value": 1, "year": 2026}]


def test_the_loader_keeps_partition_columns(client: IPFSClient, tmp_path: Path) -> None:
    frame = pd.DataFrame({"value": [1, 2, 3], "label": ["a/b ü", "7", None], "year": [2025, -1, 2026]})
    frame.to_parquet(tmp_path, partition_cols=["label", "year"])
    client.datasets.push("partitioned", tmp_path)

    loader = client.get_data_loader(shuffle=False)
    loader.load_dataset("partitioned")
    assert list(loader) == [ds.dataset(tmp_path, partitioning="hive").to_table().to_pylist()]


def test_a_zarr_store_is_pushed_whole_and_read_in_one_version(client: IPFSClient, tmp_path: Path) -> None:
    local = zarr.open_group(tmp_path, zarr_format=2).create_array("heat", data=np.arange(4), chunks=(2,))
    client.datasets.push("acme/zarr", tmp_path)
    opened = zarr.open_group("dataset://acme/zarr", mode="r")["heat"]

    local[:] = 9
    client.datasets.push("acme/zarr", tmp_path)
    assert list(opened[:]) == [0, 1, 2, 3]
    assert list(zarr.open_group("dataset://acme/zarr", mode="r")["heat"][:]) == [9] * 4


def test_references_are_paths(client: IPFSClient, tmp_path: Path) -> None:
    (tmp_path / "a@2x.csv").write_text("n\n1\n")
    client.models.push("acme/table", tmp_path, aliases="best")
    fs = fsspec.filesystem("model")

    for version in ("acme/table", "acme/table@1", "acme/table@best"):
        path = f"model:{version}/a@2x.csv"
        assert client.get(path) == fs.cat(path) == client.get_filesystem().cat(path) == b"n\n1\n"
        assert list(pd.read_csv(f"model://{version}/a@2x.csv")["n"]) == [1]
        assert fs.glob(f"{version}/*.csv") == [f"{version}/a@2x.csv"]
    for absent in ("acme/table@2/a", "acme/other/a", "other"):
        with pytest.raises(errors.NotFoundError):
            fs.exists(absent)

    (tmp_path / "later").touch()
    client.models.push("acme/table", tmp_path)
    assert not pickle.loads(pickle.dumps(fs)).exists("acme/table/later")
    assert client.exists("model:acme/table/later")


def test_names_that_are_not_utf8_stay_apart(master: Daemon, client: IPFSClient, tmp_path: Path) -> None:
    files = {os.fsdecode(name): name for name in [b"a", b"\xe8", b"\xe9", b"\xea/" + b"\xeb" * 200, "\ufffd".encode()]}
    for name, data in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_bytes(data)

    assert list(client.read_folder(master.cli("add", "-r", "-Q", str(tmp_path)))) == sorted(files.items())


def test_what_is_left_out_is_named(client: IPFSClient, tmp_path: Path) -> None:
    (tmp_path / ".zarray").touch()
    (tmp_path / "link").symlink_to("absent")
    with pytest.warns(UserWarning, match=r"hidden files: \.zarray"):
        cid = client.add(tmp_path)["cid"]
    with pytest.warns(UserWarning, match="not files: link"):
        assert list(client.read_folder(cid)) == []
    with pytest.warns(UserWarning, match="no file 'data/trian.csv'"):
        IPFSSimpleAPI().add("data/trian.csv")


def test_links_whose_data_is_not_stored_are_named(client: IPFSClient, tmp_path: Path) -> None:
    (tmp_path / "snapshot/inner").mkdir(parents=True)
    links = {"absolute": tmp_path / "blob", "inner/weights": "../../blob", "inner/alias": "../notes", "again": "inner/../notes"}
    for name, target in links.items():
        (tmp_path / "snapshot" / name).symlink_to(target)

    for add in (client.add, client.cluster_add):
        with pytest.warns(UserWarning, match="not the data that they lead to: absolute, inner/weights;"):
            add(tmp_path / "snapshot")


@pytest.mark.parametrize(("target", "reason"), [("absent", "does not exist"), ("..", "contains it")])
def test_a_link_that_cannot_be_followed_is_refused(client: IPFSClient, tmp_path: Path, target: str, reason: str) -> None:
    (tmp_path / "in").mkdir()
    (tmp_path / "in/link").symlink_to(target)
    with pytest.raises(ValueError, match=reason):
        client.datasets.push("linked", tmp_path / "in")


def test_an_edit_in_the_cache_is_not_the_version(client: IPFSClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    (tmp_path / "weights").write_text("true")
    client.models.push("cached", tmp_path / "weights")
    (client.models.pull("cached") / "weights").write_text("edit")

    with pytest.warns(UserWarning, match="pulled again"):
        assert (client.models.pull("cached") / "weights").read_text() == "true"
    client.models.pull("cached")
    assert [file.read_text() for file in tmp_path.glob("ipfs_kit/*.changed-*/weights")] == ["edit"]


def test_names_that_are_not_utf8_are_pulled(client: IPFSClient, tmp_path: Path) -> None:
    files = {os.fsdecode(name): name for name in (b"caf\xe8", b"caf\xe9", b"\xe9" * 150)}
    for name, data in files.items():
        (tmp_path / name).write_bytes(data)
    client.datasets.push("latin", tmp_path)

    assert {file.name: file.read_bytes() for file in client.datasets.pull("latin", tmp_path / "out").iterdir()} == files
