"""How `map` stores the values of NumPy and pandas. A worker's Python lacks both, so the host's function runs here."""

import json
from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from ipfs_kit_sdk._function_host import _store

ROWS = np.array([(1, [0.5, 2])], dtype=[("id", int), ("box", float, 2)])


@pytest.mark.parametrize(
    ("value", "stored"),
    [
        (pd.Series(["dog", "dog", "cat"]).value_counts(), {"dog": 2, "cat": 1}),
        (pd.Series([0, 0, 1], name="label").value_counts(), {"0": 2, "1": 1}),
        ({"rest": pd.Series([5, 6, 7])[1:]}, {"rest": {"1": 6, "2": 7}}),
        (pd.Series([5, 6]), [5, 6]),
        (pd.Index(["a", "b"]), ["a", "b"]),
        (ROWS, [{"id": 1, "box": [0.5, 2]}]),
        ([np.eye(2), np.float32(0.5)], [[[1, 0], [0, 1]], 0.5]),
    ],
)
def test_labels_are_kept(value: object, stored: object, tmp_path: Path) -> None:
    _store(value, tmp_path / "result")
    assert json.loads((tmp_path / "result").read_text()) == stored


@pytest.mark.parametrize(
    ("value", "reason"),
    [
        (pd.Series([1, 2], index=["a", "a"]), "to_csv"),
        (pd.DataFrame({"a": [1], "b": [2]}).value_counts(), "to_csv"),
        (pd.Series([1], index=pd.to_datetime(["2020-01-01"])), "to_csv"),
        (np.array(["2020-01-01"], dtype="datetime64[ns]"), "astype"),
        (np.timedelta64(3, "M"), "astype"),
        ([{1: "number", "1": "text"}], "twice"),
    ],
)
def test_a_value_that_json_would_change_is_refused(value: object, reason: str, tmp_path: Path) -> None:
    with pytest.raises(TypeError, match=reason):
        _store(value, tmp_path / "result")
