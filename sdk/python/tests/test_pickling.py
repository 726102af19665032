"""Equal code gives an equal bundle in every run of a script, and different code never does."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

HELPERS = """
import dataclasses

UNITS = {"metre", "second", "gram", "kelvin"}

@dataclasses.dataclass(frozen=True)
class Unit:
    name: str = "a long name"

def is_unit(word):
    return word in UNITS or word in {"foot", "pound", "a long name", "mile"}
"""

SCRIPT = """
import abc, collections, dataclasses, enum, pathlib, sys, typing
import helpers
from ipfs_kit_sdk._functions import Function

if typing.TYPE_CHECKING:
    import absent

T = typing.TypeVar("T")
WORDS = {"the", "a", "of", "and", "in"}
ALIAS = WORDS
NESTED = {"pairs": [{("x", 1), ("y", 2), ("z", None)}], "sets": {frozenset("abc"), frozenset("abd"), 1, "1", b"1"}}
Pair = collections.namedtuple("Pair", "left right")

class Colour(enum.Enum):
    RED = "red"
    GREEN = "green"
    BLUE = "blue"

class Point(typing.NamedTuple):
    x: int
    y: int = 0

class Row(typing.TypedDict):
    text: str
    label: int

class Shape(abc.ABC, typing.Generic[T]):
    @abc.abstractmethod
    def area(self): ...
    @abc.abstractmethod
    def width(self): ...

class Tags(set):
    pass

@dataclasses.dataclass(frozen=True)
class Config:
    size: int = 3
    tags: frozenset = frozenset({"p", "q", "r", "s"})
    clean: typing.Callable = dataclasses.field(default=lambda text: text.strip(), compare=False)

@dataclasses.dataclass
class Box[Item]:
    item: Item
    model: absent.Model | None = None

def depth(box: Box, model: absent.Model = None, *, step=1) -> int:
    return step + depth(box.item) if isinstance(box, Box) else 0

class Node:
    def __init__(self, name, graph):
        self.name, self.graph = name, graph

def twin(number):
    class Twin:
        value = number
    return Twin

GRAPH = set()
GRAPH.update(Node(name, GRAPH) for name in "uvw")
OBJECTS = {*Colour, Config(1), Config(2), Point(1), Point(2), Pair, Point, pathlib.PurePath("a"), pathlib.PurePath("b")}
TAGS = Tags("klmn")
TAGS.note = "kept"
TWINS = twin(1), twin(2)

def check(path):
    assert "the" in WORDS and type(WORDS) is set and ALIAS is WORDS and len(WORDS) == 5
    assert frozenset("abd") in NESTED["sets"] and ("z", None) in NESTED["pairs"][0]
    assert all(node.graph is GRAPH for node in GRAPH) and len(GRAPH) == 3
    assert {Colour("red"), Config(2), Point(1, 0), Pair} < OBJECTS
    assert type(TAGS) is Tags and TAGS == set("klmn") and TAGS.note == "kept"
    assert dataclasses.replace(Config(), size=4).size == 4 and Config().clean(" a ") == "a"
    assert [one.value for one in TWINS] == [1, 2]
    assert Shape.__abstractmethods__ == {"area", "width"} and Row.__required_keys__ == {"text", "label"}
    assert typing.get_type_hints(Point) == {"x": int, "y": int} and typing.get_type_hints(Row) == {"text": str, "label": int}
    assert depth(Box(Box(1))) == 2 and depth.__annotations__["model"] == "absent.Model"
    assert helpers.is_unit("mile") and helpers.Unit().name == "a long name"
    return path.name in {"a.txt", "b.txt", "c.txt", "d.txt"}

for folder in sys.argv[1:]:
    function = Function(check)
    function._write_program(pathlib.Path(folder))
    print(*function.unstable, end="")
"""


def write_bundles(folder: Path, script: str, seed: int, *names: str) -> str:
    """Runs the script, and returns the reasons that it prints."""
    (folder / "script.py").write_text(script)
    if not (folder / "helpers.py").exists():
        (folder / "helpers.py").write_text(HELPERS)

    env = os.environ | {"PYTHONHASHSEED": str(seed)}
    return subprocess.check_output([sys.executable, "script.py", *names], cwd=folder, env=env, text=True, timeout=60)


def contents(folder: Path) -> tuple[bytes, ...]:
    return tuple(path.read_bytes() for path in sorted(folder.rglob("*")) if path.is_file())


def test_every_run_gives_the_same_bundle(tmp_path: Path) -> None:
    # The first run compiles `helpers`, and the others load its bytecode.
    for seed in (1, 2, 3):
        assert write_bundles(tmp_path, SCRIPT, seed, f"bundle-{seed}", f"bundle-{seed}-again") == ""

    assert len({contents(bundle) for bundle in tmp_path.glob("bundle-*")}) == 1


def test_the_values_arrive_unchanged(tmp_path: Path) -> None:
    write_bundles(tmp_path, SCRIPT, 1, "bundle")
    (tmp_path / "input").mkdir()
    (tmp_path / "input/a.txt").touch()

    subprocess.run([sys.executable, "-S", "bundle/main.py"], cwd=tmp_path, check=True, timeout=60)
    assert (tmp_path / "output/a.txt").read_text() == "true"


def test_every_edit_gives_another_bundle(tmp_path: Path) -> None:
    edits = [
        ("", ""),
        ('"of"', '"on"'),
        ("ALIAS = WORDS", "ALIAS = set(WORDS)"),
        ('{("x", 1), ("y", 2), ("z", None)}', 'frozenset({("x", 1), ("y", 2), ("z", None)})'),
        ('"r", "s"', '"r", "t"'),
        ("text.strip()", "text.lower()"),
        ('GREEN = "green"', 'GREEN = "lime"'),
        ("twin(1), twin(2)", "twin(1), twin(1)"),
        ("twin(1), twin(2)", "(twin(1),) * 2"),
    ]
    for number, (old, new) in enumerate(edits):
        write_bundles(tmp_path, SCRIPT.replace(old, new), 1, f"bundle-{number}")

    assert len({(bundle / "call.pickle").read_bytes() for bundle in tmp_path.glob("bundle-*")}) == len(edits)


@pytest.mark.parametrize(
    ("value", "reason"),
    [("{Node(1, 2), Node(1, 2)}", "Node objects"), ("__import__('random').shuffle", "import random")],
)
def test_what_differs_between_runs_is_named(tmp_path: Path, value: str, reason: str) -> None:
    assert reason in write_bundles(tmp_path, SCRIPT.replace("twin(1), twin(2)", value), 1, "bundle")


def test_a_lambda_is_sent_without_the_rest_of_its_line(tmp_path: Path) -> None:
    line = 'Function(lambda path: sum(len(part) for part in path.parts) if "ü" else 0) if "a secret" else None'
    write_bundles(tmp_path, SCRIPT.replace("Function(check)", line), 1, "bundle")

    source_lines = json.loads((tmp_path / "bundle/source.json").read_text()).values()
    assert "sum(len(part) for part in path.parts)" in "".join(source_lines)
    assert b"secret" not in b"".join(contents(tmp_path / "bundle"))
