import json
import pickle
import threading
from itertools import islice

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from ipfs_kit_sdk import IPFSClient

SAMPLES = [{"features": [n, 0.5], "labels": n} for n in range(103)]


def labels(batches):
    return [sample["labels"] for batch in batches for sample in batch]


@pytest.fixture(params=["json", "jsonl", "parquet"])
def make(request, client, tmp_path, monkeypatch):
    """Makes loaders of the samples in one format, with several reads and windows in an epoch."""
    monkeypatch.setattr("ipfs_kit_sdk.loader.GROUP_FILES", 25)
    monkeypatch.setattr("ipfs_kit_sdk._sources.WINDOW_BYTES", 2500)
    (tmp_path / "README.md").write_text("no sample")
    (tmp_path / "train").mkdir()
    step = 1 if request.param == "json" else 30
    for first in range(0, len(SAMPLES), step):
        file, rows = tmp_path / f"train/{first:03}.{request.param}", SAMPLES[first : first + step]
        if request.param == "parquet":
            pq.write_table(pa.Table.from_pylist(rows), file, row_group_size=20)
        else:
            file.write_text("\n".join(map(json.dumps, rows)))
    client.datasets.push(request.param, tmp_path)

    def make(**options):
        loader = client.get_data_loader(**{"batch_size": 10} | options)
        assert loader.load_dataset(request.param)["samples"] == 103
        return loader

    return make


def test_order(make):
    assert list(make(shuffle=False, prefetch=0)) == [SAMPLES[n : n + 10] for n in range(0, 103, 10)]
    loader = make()
    next(iter(loader))
    first, second = labels(loader), labels(loader)
    assert first != second and sorted(first) == sorted(second) == list(range(103))
    assert labels(make()) == first != labels(make(seed=1))
    loader.set_epoch(1)
    assert labels(pickle.loads(pickle.dumps(loader))) == second


def test_ranks_get_equal_shares(make):
    padded = [labels(make(rank=rank, world_size=3)) for rank in range(3)]
    assert list(map(len, padded)) == [35] * 3 and len(set().union(*padded)) == 103
    cut = [labels(make(rank=rank, world_size=3, drop_last=True)) for rank in range(3)]
    assert list(map(len, cut)) == [30] * 3 and len(set().union(*cut)) == 90


def test_resuming_again_and_again(make):
    whole = make()
    state, seen = whole.state_dict(), []
    for steps in (3, 0, 2, 6, None, 4, None):
        with make() as loader:
            loader.load_state_dict(json.loads(json.dumps(state)))
            loader.set_epoch(state["epoch"])
            seen += labels(islice(loader, steps))
            state = loader.state_dict()
    assert seen == labels(whole) + labels(whole)
    with pytest.raises(ValueError, match="seed=0"):
        make(seed=1).load_state_dict(state)


def test_other_files_from_another_member(client, worker, tmp_path):
    files = {f"{n:04}.png": bytes([n % 256]) * (n % 7) for n in range(1100)} | {"large.png": bytes(300_000)}
    for name, data in files.items():
        (tmp_path / name).write_bytes(data)
    (tmp_path / "labels.jsonl").write_text("{}\n\nbroken\n")
    cid = client.add(tmp_path)["cid"]
    loader = IPFSClient(worker.url).get_data_loader(batch_size=2000, transform=lambda sample: (sample["path"], sample["data"]))
    loader.load_dataset(cid, pattern="*.png")
    batches = iter(loader)
    assert dict(next(batches)) == files
    loader.close()
    for thread in [thread for thread in threading.enumerate() if thread.name.startswith("ipfs-kit-loader")]:
        thread.join(30)
        assert not thread.is_alive()
    for pattern, why in [(None, "choose with pattern"), ("*.gif", "no files"), ("*.jsonl", "labels.jsonl, line 3, is no JSON")]:
        with pytest.raises(ValueError, match=why):
            loader.load_dataset(cid, pattern=pattern)
            list(loader)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_lines_as_windows_saves_them(client, encoding):
    loader = client.get_data_loader(shuffle=False)
    loader.load_dataset(client.add('{"a": "ü\u2028"}\r\n\r\n{"a": 2}'.encode(encoding))["cid"])
    assert list(loader) == [[{"a": "ü\u2028"}, {"a": 2}]]
    with pytest.raises(ValueError, match="no samples"):
        loader.load_dataset(client.add("\r\n".encode(encoding))["cid"])
