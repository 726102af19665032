from itertools import islice

import pytest
import torch

from ipfs_kit_sdk import IPFSClient


def labels(batches):
    return [labels.tolist() for _, labels in batches]


@pytest.mark.parametrize("options", [{}, {"num_workers": 2, "persistent_workers": True}])
def test_workers_do_not_change_the_epochs(make, epochs, options):
    batches = make().to_pytorch(**options)
    features, first = next(iter(batches))
    assert (len(batches), features.shape, features.dtype, first.dtype) == (7, (8, 2), torch.float32, torch.int64)
    assert labels(batches) + labels(batches) == epochs


def test_resuming_with_other_workers(make, epochs):
    state, seen = make().state_dict(), []
    for steps, options in [
        (3, {"num_workers": 2}),
        (2, {"num_workers": 2}),
        (None, {"num_workers": 1, "multiprocessing_context": "spawn"}),
    ]:
        with make() as loader:
            loader.load_state_dict(state)
            seen += labels(islice(loader.to_pytorch(**options), steps))
            state = loader.state_dict()
    assert seen == epochs[:7]


def test_a_number_that_would_change_is_refused(rounded):
    with pytest.raises(ValueError, match="would become"):
        list(rounded.to_pytorch())


def test_exact_numbers_and_fractions_pass(loader_of):
    [(features, ids)] = loader_of({"features": [2**30, 0.1], "labels": 2**53 + 1}).to_pytorch()
    assert (features.tolist(), ids.tolist()) == ([[2**30, pytest.approx(0.1)]], [2**53 + 1])


def test_a_model_of_hugging_face_runs_on_another_member(client, worker, tmp_path):
    from huggingface_hub import snapshot_download
    from transformers import AutoModel, AutoTokenizer

    def embed(folder):
        texts = ["A cat sleeps.", "A kitten naps.", "Interest rates rose."]
        tokens = AutoTokenizer.from_pretrained(folder)(texts, padding=True, return_tensors="pt")
        return AutoModel.from_pretrained(folder)(**tokens).last_hidden_state.mean(1)

    name = "sentence-transformers/all-MiniLM-L6-v2"
    original = snapshot_download(name, allow_patterns=["config.json", "model.safetensors", "tokenizer*.json"])
    client.models.push(name, original, aliases=["production"])
    vectors = embed(IPFSClient(worker.url).models.pull(f"{name}@production", tmp_path))
    assert torch.allclose(vectors, embed(original), atol=1e-5)
    _, kitten, rates = torch.cosine_similarity(vectors[:1], vectors)
    assert kitten > rates + 0.3
