import json
import pickle
import random

import fsspec
import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.dataset as ds
import pyarrow.parquet as pq
import pytest
import zarr
from rig import Daemon, Relay, python

from ipfs_kit_sdk import IPFSClient, errors
from ipfs_kit_sdk.fs import IPFSFileSystem


def test_urls_need_no_set_up(client, tmp_path):
    cid, empty = client.add(b"a,b\n1,2\n")["cid"], client.add(tmp_path)["cid"]
    with fsspec.open(f"ipfs://{cid}", "r") as f:
        assert f.read() == "a,b\n1,2\n"
    assert pd.read_csv(f"ipfs://{cid}").to_dict("records") == [{"a": 1, "b": 2}]
    fs = IPFSFileSystem()
    assert fs.ls(f"ipfs://{empty}") == []
    assert fs.info(f"ipfs://{cid}") == {"name": cid, "cid": cid, "size": 8, "type": "file"}
    assert fs.cat(cid) == pickle.loads(pickle.dumps(client.open(cid))).read() == b"a,b\n1,2\n"
    for cache in ("simplecache", "blockcache"):
        with fsspec.open(f"{cache}::ipfs://{cid}", **{cache: {"cache_storage": str(tmp_path / cache)}}) as f:
            assert f.read() == b"a,b\n1,2\n"
    assert not fs.exists(f"{cid}/below-a-file")
    with pytest.raises(IsADirectoryError):
        fs.cat_file(empty)
    with pytest.raises(OSError, match="mfs://"):
        fs.pipe(f"{empty}/new", b"x")


def test_ranges(client, master):
    rng = random.Random(2)
    data = rng.randbytes(600_000)
    cid, fs = client.add(data)["cid"], client.get_filesystem()
    bounds = [None, 0, 262_145, -10, 700_000, -700_000]
    for start in bounds:
        for end in bounds:
            assert fs.cat_file(cid, start, end) == data[start:end], (start, end)
    with fs.open(cid) as file:
        for _ in range(80):
            at, size = file.seek(max(0, file.tell() + rng.choice([0, 0, -100, 30_000, -50_000]))), rng.randrange(40_000)
            assert file.read(size) == data[at : at + size]
    with Relay(master) as relay, IPFSFileSystem(relay.url).open(cid) as file:
        assert b"".join(file) == data
        assert relay.replies < 12


def test_globs_in_a_sharded_folder(master, tmp_path):
    (tmp_path / "in/sub").mkdir(parents=True)
    for name in [*(f"{n}.txt" for n in range(30)), "sub/deep.txt"]:
        (tmp_path / "in" / name).write_text(name)
    cid = master.cli("add", "-rQ", "--max-directory-links", "4", "--max-hamt-fanout", "8", tmp_path / "in")
    assert len(json.loads(master.cli("dag", "get", cid))["Links"]) <= 8
    fs = fsspec.filesystem("ipfs")
    assert fs.glob(f"ipfs://{cid}/2?.txt") == [f"{cid}/{n}.txt" for n in range(20, 30)]
    assert len(fs.glob(f"{cid}/**/*.txt")) == 31
    assert not fs.exists(f"{cid}/30.txt")
    fs.get(cid, str(tmp_path / "out"), recursive=True)
    assert (tmp_path / "out/sub/deep.txt").read_text() == "sub/deep.txt"


def test_an_entry_that_is_no_file_name_is_refused(client, master):
    link = {"Name": "../outside", "Hash": {"/": client.add(b"x")["cid"]}, "Tsize": 9}
    cid = master.cli("dag", "put", "--store-codec", "dag-pb", input=json.dumps({"Data": {"/": {"bytes": "CAE"}}, "Links": [link]}))
    with pytest.raises(errors.InvalidError, match="outside"):
        client.get_filesystem().find(cid)


def test_an_open_file_keeps_its_version(client, mfs):
    mfs.pipe("/site/page", b"old")
    name = client.publish(mfs.ukey("/site"))["Name"]
    with fsspec.open(f"ipns://{name}/page") as named, mfs.open("/site/page") as own:
        mfs.pipe("/site/page", b"new")
        client.publish(mfs.ukey("/site"))
        assert named.read() == own.read() == b"old"
    assert fsspec.filesystem("ipns").cat(f"{name}/p*") == {f"{name}/page": b"new"}


def test_writing(mfs):
    for mode, text in [("w", "a long text"), ("w", "one"), ("a", " two")]:
        with mfs.open("/w/file", mode) as file:
            file.write(text)
    with pytest.raises(InterruptedError), mfs.open("/w/file", "wb", block_size=2) as file:
        file.write(b"half")
        raise InterruptedError
    with mfs.transaction:
        mfs.write_text("/w/late", "late")
        assert not mfs.exists("/w/late")
    mfs.mv("mfs://w/file", "/w/file")
    mfs.mv("/w/late", "/w/sub/")
    mfs.copy(f"/ipfs/{mfs.ukey('/w/sub')}", "/w/copy", recursive=True)
    for refused in (lambda: mfs.rm("/w"), lambda: mfs.rmdir("/w"), lambda: mfs.mv("/w/f*", "/w/"), lambda: mfs.mv("/w", "/w/sub")):
        with pytest.raises((OSError, errors.InvalidError)):
            refused()
    assert mfs.cat(mfs.find("/w")) == {"/w/file": b"one two", "/w/sub/late": b"late", "/w/copy/late": b"late"}


def test_pandas_and_partitioned_datasets(mfs):
    frame = pd.DataFrame({"year": [2025, 2026, 2026], "value": [1, 2, 3]})
    frame.to_csv("mfs://frames/a.csv.gz", index=False)
    assert pd.read_csv("mfs://frames/a.csv.gz").equals(frame)
    frame.to_parquet("mfs://frames/sales", partition_cols=["year"])
    cid = mfs.info("frames/sales")["cid"]
    dataset = ds.dataset(cid, filesystem=fsspec.filesystem("ipfs"), partitioning="hive")
    assert dataset.to_table(filter=ds.field("year") == 2026)["value"].to_pylist() == [2, 3]
    for url in (f"ipfs://{cid}", "mfs://frames/sales"):
        assert list(pd.read_parquet(url, columns=["value"])["value"]) == [1, 2, 3]


def test_one_parquet_column_moves_at_most_twice_its_bytes(client, master, tmp_path):
    rng = np.random.default_rng(3)
    table = pa.table({f"c{n}": rng.random(60_000) for n in range(10)})
    pq.write_table(table, tmp_path / "t", row_group_size=15_000, use_dictionary=False)
    column = sum(pq.read_metadata(tmp_path / "t").row_group(n).column(4).total_compressed_size for n in range(4))
    cid = client.add(tmp_path / "t")["cid"]
    with Relay(master) as relay:
        frame = pd.read_parquet(f"ipfs://{cid}", columns=["c4"], storage_options={"api_url": relay.url})
    assert np.array_equal(frame["c4"], table["c4"])
    print(f"{relay.moved} bytes for a column of {column}")
    assert column <= relay.moved <= 2 * column


@pytest.mark.parametrize("options", [{"zarr_format": 2}, {"shards": (4, 4)}])
def test_zarr(mfs, options):
    array = zarr.create_array("mfs://grid", shape=(8, 4), chunks=(2, 2), dtype="i4", overwrite=True, **options)
    array[:4] = np.arange(16).reshape(4, 4)
    assert list(zarr.open_array(f"ipfs://{mfs.ukey('grid')}", mode="r")[2:6, 1]) == [9, 13, 0, 0]


def test_a_chunk_that_no_peer_supplies_is_not_read_as_zeros(client, master, tmp_path):
    zarr.create_array(tmp_path, data=np.arange(77))
    cid = client.add(tmp_path, pin=False)["cid"]
    master.cli("block", "rm", client.ls(f"{cid}/c")[0]["cid"])
    array = zarr.open_array(f"ipfs://{cid}", mode="r", storage_options={"timeout": 0.3})
    with pytest.raises(errors.NotFoundError):
        array[:]


def test_options_and_metrics(client, tmp_path):
    flags = {"IPFS_KIT_API_SOCKET": str(tmp_path / "s")}
    with Daemon(tmp_path / "source", gateway="127.0.0.1:0", **flags) as source:
        cid = IPFSClient(source.url).add(b"by the gateway")["cid"]
        with pytest.warns(UserWarning, match="IPFS_KIT_CACHE_MEMORY_SIZE"):
            fs = fsspec.filesystem(
                "ipfs", socket_path=tmp_path / "s", use_mmap=True, cache_config={"memory_cache_size": 1}, metrics_config={}
            )
        with fs.open(cid) as file:
            assert (file.read(), file.cache.name) == (b"by the gateway", "mmap")
        assert "(Unix socket): 2 requests" in fs.metrics.generate_connection_report()
        assert fs.metrics.analyze_metrics()["recommendations"] == []
        fs.cat_ranges([cid] * 100, 0, 1)
        assert "are small" in fs.metrics.analyze_metrics()["recommendations"][0]

        gateway = (source.repo / "gateway").read_text().strip() + "/ipfs/{cid}"
        cache = {"memory_cache_size": 1 << 20, "local_cache_size": 1 << 30, "local_cache_path": str(tmp_path / "cache")}
        options = {"repo": str(tmp_path / "new"), "gateway_urls": [gateway], "cache_config": cache}
        assert python(f"import fsspec; print(fsspec.filesystem('ipfs', **{options}).cat({cid!r}))") == "b'by the gateway'"
        assert (tmp_path / "cache").is_dir()


def test_arguments_without_effect_are_named(client):
    with pytest.warns(UserWarning, match="ignores memory_size"):
        fsspec.filesystem("ipfs", cache_config={"memory_size": 1})
    with pytest.warns(UserWarning, match="wait is ignored"):
        client.cluster_status(wait=5)
