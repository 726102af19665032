import json

import pytest


@pytest.fixture
def make(client, tmp_path):
    for n in range(50):
        (tmp_path / f"{n}.json").write_text(json.dumps({"features": [n, 1], "labels": n}))
    cid = client.add(tmp_path)["cid"]

    def make():
        loader = client.get_data_loader(batch_size=8, shuffle=True, prefetch=4)
        loader.load_dataset(cid)
        return loader

    return make


@pytest.fixture
def epochs(make):
    """The labels of the batches of two epochs."""
    loader = make()
    return [[sample["labels"] for sample in batch] for _ in range(2) for batch in loader]


@pytest.fixture
def loader_of(client):
    def loader_of(*samples):
        loader = client.get_data_loader(shuffle=False)
        loader.load_dataset(client.add("\n".join(map(json.dumps, samples)).encode())["cid"])
        return loader

    return loader_of


@pytest.fixture(params=[("features", [2**24 + 1, 1]), ("features", [[1_700_000_000.5]]), ("features", [1e39]), ("id", [2**24 + 1, 0.5])])
def rounded(request, loader_of):
    """A loader with a number that float32 would change."""
    key, value = request.param
    return loader_of({key: value, "labels": 0})
