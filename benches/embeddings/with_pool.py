"""Embeds in a pool of processes, each of which loads the model once:  with_pool.py WORKERS MODEL TEXTS OUTPUT"""

import functools
import multiprocessing
import sys
from pathlib import Path

from embed import Model

WORKERS = int(sys.argv[1])
MODEL, TEXTS, OUTPUT = map(Path, sys.argv[2:])
load = functools.cache(Model)


def embed(file: Path) -> None:
    load(MODEL).embed_file(file, OUTPUT)


if __name__ == "__main__":
    # Forking is the fastest start, because the libraries are imported only once.
    with multiprocessing.get_context("fork").Pool(WORKERS) as pool:
        pool.map(embed, TEXTS.iterdir(), chunksize=8)
