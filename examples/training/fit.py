"""The task `fit`: trains a logistic regression on each shard of its input."""

import json
import math
from pathlib import Path

params = json.loads(Path("params.json").read_text())
for shard in Path("input").glob("*.jsonl"):
    samples = [json.loads(line) for line in shard.read_text().splitlines()]
    weights = [0.0] * len(samples[0]["features"])
    for sample in samples * int(params["epochs"]):
        pairs = list(zip(weights, sample["features"], strict=True))
        error = (1 + math.tanh(sum(w * x for w, x in pairs) / 2)) / 2 - sample["labels"]
        weights = [w - float(params["rate"]) * error * x for w, x in pairs]
    Path("output", f"{shard.stem}.json").write_text(json.dumps({"weights": weights, "samples": len(samples)}))
