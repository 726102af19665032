#!/usr/bin/env python3
# /// script
# requires-python = ">=3.11"
# dependencies = ["numpy>=2.4.6,<3", "onnxruntime==1.32.0", "tokenizers==1.0.1"]
# ///
"""A task of the job: loads input/model once, and writes the vector of each other file input/NAME to output/NAME.npy."""

import os
from pathlib import Path

# ONNX Runtime reads this when it is imported. Outside the sandbox it would report to its maker.
os.environ["ORT_DISABLE_TELEMETRY"] = "1"

import numpy as np
import onnxruntime
from tokenizers import Tokenizer, Truncation

# The limit of all-MiniLM-L6-v2. The rest of a longer text does not count.
MAX_TOKENS = 256


class Model:
    def __init__(self, folder: Path):
        options = onnxruntime.SessionOptions()
        # A worker runs a task on each of its cores.
        options.intra_op_num_threads = 1
        self.session = onnxruntime.InferenceSession(folder / "onnx/model.onnx", options)
        self.tokenizer = Tokenizer.from_file(folder / "tokenizer.json").compile()

    def embed(self, text: str) -> np.ndarray:
        """The mean of the tokens' vectors, with length 1."""
        tokens = self.tokenizer.encode(text, padding=None, truncation=Truncation(max_length=MAX_TOKENS))
        ids = np.array([tokens.ids], dtype=np.int64)
        [states] = self.session.run(None, {"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": np.zeros_like(ids)})
        mean = states[0].mean(axis=0)
        return mean / np.linalg.norm(mean)

    def embed_file(self, file: Path, output: Path) -> None:
        np.save(output / f"{file.name}.npy", self.embed(file.read_text(encoding="utf-8")))


if __name__ == "__main__":
    model = Model(Path("input/model"))
    for file in Path("input").iterdir():
        if file.name != "model":
            model.embed_file(file, Path("output"))
