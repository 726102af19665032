"""Answers a question with the job's vectors, and compares each with one that is computed here:  check.py MODEL TEXTS VECTORS"""

import sys
from pathlib import Path

import numpy as np
from embed import Model

QUESTION = "When is the memory of an object freed?"
# Processors round differently.
TOLERANCE = 1e-5


def main(model_folder: Path, texts_folder: Path, vectors_folder: Path) -> None:
    model = Model(model_folder)
    texts = {file.name: file.read_text(encoding="utf-8") for file in texts_folder.iterdir()}
    vectors = {file.stem: np.load(file) for file in vectors_folder.iterdir()}
    if unpaired := texts.keys() ^ vectors.keys():
        sys.exit(f"a text or its vector is missing: {', '.join(sorted(unpaired))}")

    question = model.embed(QUESTION)
    nearest = max(vectors, key=lambda name: vectors[name] @ question)
    print(f"\n{QUESTION} The nearest text is {nearest}:\n\n{texts[nearest]}\n")

    for name, text in texts.items():
        np.testing.assert_allclose(vectors[name], model.embed(text), rtol=0, atol=TOLERANCE, equal_nan=False, err_msg=name)
    print(f"all {len(vectors)} vectors equal local ones")


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
