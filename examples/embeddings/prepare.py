"""Writes the inputs of the example to FOLDER/texts and FOLDER/model:  prepare.py FOLDER

The texts are paragraphs of Python's documentation, which come with Python (Python Software Foundation, PSF License 2).
The model is all-MiniLM-L6-v2 of Sentence Transformers (Apache 2.0) in Xenova's conversion to ONNX: 91 MB from Hugging Face.
"""

import shutil
import sys
from pathlib import Path
from pydoc_data.topics import topics

from huggingface_hub import hf_hub_download

MIN_CHARACTERS = 200


def write_texts(folder: Path) -> None:
    # Topics share paragraphs, and each is kept once.
    names = {text: f"{topic}-{number}.txt" for topic, page in topics.items() for number, text in enumerate(page.split("\n\n"))}

    folder.mkdir(parents=True)
    for text, name in names.items():
        # Code is indented, and tables begin with a line.
        if len(text) >= MIN_CHARACTERS and text[0].isalpha():
            (folder / name).write_text(text, encoding="utf-8")


def download_model(folder: Path) -> None:
    (folder / "onnx").mkdir(parents=True)
    for name in "onnx/model.onnx", "tokenizer.json":
        shutil.copyfile(hf_hub_download("Xenova/all-MiniLM-L6-v2", name), folder / name)


if __name__ == "__main__":
    write_texts(Path(sys.argv[1], "texts"))
    download_model(Path(sys.argv[1], "model"))
