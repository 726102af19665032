"""Hugging Face's libraries, unchanged, read from a private cluster in a network without a route to the outside."""

import json
import os
import subprocess
import sys
from pathlib import Path

from rig import Daemon

MODEL = "sentence-transformers/all-MiniLM-L6-v2"
TEXTS = ["A cat sleeps.", "A kitten naps.", "Interest rates rose."]
ROWS = [{"text": text, "label": number} for number, text in enumerate(TEXTS)]


def embed(name, **options):
    from transformers import AutoModel, AutoTokenizer

    tokens = AutoTokenizer.from_pretrained(name, **options)(TEXTS, padding=True, return_tensors="pt")
    return AutoModel.from_pretrained(name, **options)(**tokens).last_hidden_state.mean(1).tolist()


def test_an_imported_model_gives_the_same_vectors(tmp_path):
    (tmp_path / "rows").mkdir()
    (tmp_path / "rows/train.jsonl").write_text("\n".join(map(json.dumps, ROWS)))
    with Daemon(tmp_path / "repo") as daemon:
        daemon.cli("cluster", "init", "--private")
        wanted = ["--include", "*.json", "--include", "/model.safetensors"]
        daemon.cli("model", "push", MODEL, f"hf://{MODEL}", *wanted, "--alias", "production")
        daemon.cli("dataset", "push", "acme/texts", tmp_path / "rows")

    isolated = ["unshare", "-rn", "sh", "-c", 'ip link set lo up && exec "$@"', "-", sys.executable, __file__, tmp_path]
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[1]), "HF_HOME": str(tmp_path / "home")}
    subprocess.run(isolated, env=environment, check=True, timeout=300)
    assert json.loads((tmp_path / "vectors").read_text()) == embed(MODEL)


def read_from_the_cluster(folder):
    with Daemon(folder / "repo", IPFS_KIT_API_AUTH="required") as daemon:
        token = daemon.kit("auth", "create", "reader", "--scope", "read")["token"]
        os.environ.update(HF_ENDPOINT=f"{daemon.url}/hf", HF_TOKEN=token, HF_UPDATE_DOWNLOAD_COUNTS="0")
        import datasets
        from huggingface_hub import snapshot_download

        (folder / "vectors").write_text(json.dumps(embed(MODEL, revision="production")))
        assert Path(snapshot_download(MODEL), "1_Pooling/config.json").is_file()

        datasets.config.USE_PARQUET_EXPORT = False
        for streaming in (False, True):
            assert list(datasets.load_dataset("acme/texts", split="train", streaming=streaming)) == ROWS


if __name__ == "__main__":
    read_from_the_cluster(Path(sys.argv[1]))
