"""Embeds with a pool of Ray Data's actors:  with_ray.py WORKERS MODEL TEXTS OUTPUT

It prints the seconds of a second pipeline, so Ray's start does not count. Run by compare.py, in a network namespace.
"""

import os
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

os.environ["RAY_USAGE_STATS_ENABLED"] = "0"
# On Linux too, this makes Ray use loopback, and not look for a route to the internet.
os.environ["RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER"] = "0"

import ray
from embed import Model

BLOCKS = 32


class Embedder:
    def __init__(self, model: Path, output: Path):
        self.model = Model(model)
        self.output = output

    def __call__(self, row: dict[str, Any]) -> dict[str, Any]:
        self.model.embed_file(Path(row["item"]), self.output)
        return row


def main(workers: int, model: Path, texts: Path, output: Path) -> None:
    def embed(files: list[str]) -> None:
        rows = ray.data.from_items(files, override_num_blocks=BLOCKS)
        rows.map(Embedder, fn_constructor_args=(model, output), compute=ray.data.ActorPoolStrategy(size=workers)).materialize()

    files = [str(file) for file in texts.iterdir()]
    embed(files[:workers])

    began = time.monotonic()
    embed(files)
    print(f"seconds: {time.monotonic() - began}")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as home:
        # Without this file Ray asks the clouds' metadata services where it runs, even if it reports nothing.
        os.environ["HOME"] = home
        Path(home, "ray_bootstrap_config.yaml").write_text("provider: {type: local}\n")

        with ray.init(address="local", num_cpus=int(sys.argv[1]), include_dashboard=False, object_store_memory=2**28, _temp_dir=home):
            main(int(sys.argv[1]), *map(Path, sys.argv[2:]))
