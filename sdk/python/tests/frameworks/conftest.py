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
