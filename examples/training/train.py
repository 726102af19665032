"""Pushes a dataset, trains on its shards as one job, and registers the model with its accuracy and its source."""

import json
import tempfile
from pathlib import Path
from random import Random
from statistics import fmean

from ipfs_kit_sdk import IPFSClient

PARAMS = {"epochs": 5, "rate": 0.05}


def predict(weights: list[float], features: list[float]) -> int:
    return int(sum(w * x for w, x in zip(weights, features, strict=True)) > 0)


def write_shard(folder: str, name: str) -> None:
    """500 points on both sides of a plane, with noise."""
    random, file = Random(name), Path(folder, name)
    file.parent.mkdir(exist_ok=True)
    with file.open("w") as out:
        for _ in range(500):
            *features, noise = (random.gauss() for _ in range(4))
            print(json.dumps({"features": features, "labels": predict([2, -1, 0.5, 0.3], [*features, noise])}), file=out)


client = IPFSClient()
with tempfile.TemporaryDirectory() as folder:
    for name in ["test/0.jsonl", *(f"train/{number}.jsonl" for number in range(6))]:
        write_shard(folder, name)
    data = client.datasets.push("points", folder)

job = client.submit_job("fit", f"{data['cid']}/train", chunk=1, reduce="average", params=PARAMS)
result = client.wait_job(job["id"])["cid"]

model = json.loads(client.get(f"{result}/model.json"))
with client.get_data_loader(shuffle=False) as loader:
    loader.load_dataset(data["reference"], pattern="test/*")
    accuracy = fmean(predict(model["weights"], sample["features"]) == sample["labels"] for batch in loader for sample in batch)

metrics = {"accuracy": accuracy, "samples": model["samples"]}
client.models.push("plane", cid=result, metrics=metrics, params=PARAMS, sources=[data["reference"]], aliases=["candidate"])
