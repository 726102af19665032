"""The task `average`: reduces the models of all shards to their weighted mean."""

import json
from pathlib import Path
from statistics import fmean

models = [json.loads(file.read_text()) for file in sorted(Path("input").glob("*.json"))]
counts = [model["samples"] for model in models]
weights = [fmean(column, counts) for column in zip(*(model["weights"] for model in models), strict=True)]
Path("output/model.json").write_text(json.dumps({"weights": weights, "samples": sum(counts)}))
