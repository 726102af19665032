"""The program that calls a pickled function on a worker, as `main.py` of its bundle. It cannot import this package."""

import inspect
import json
import mmap
import os
import pickle
import signal
import sys
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache, partial
from pathlib import Path
from types import ModuleType
from typing import Any

CALL_FILE = "call.pickle"
# The lines of the caller's code, of which the pickle has only bytecode, by their headings in a traceback.
SOURCE_FILE = "source.json"


class _Unpickler(pickle.Unpickler):
    def persistent_load(self, value: Any) -> Any:
        """Sets are written as persistent IDs, which lets the pickler sort them."""
        return value


def _print_with_source(report: traceback.TracebackException) -> None:
    source_lines = json.loads(Path(__file__).with_name(SOURCE_FILE).read_bytes())
    for line in "".join(report.format()).splitlines():
        print(line, file=sys.stderr)
        if source := source_lines.get(line.strip()):
            print(f"    {source}", file=sys.stderr)


@contextmanager
def _step(name: str) -> Iterator[None]:
    """Fails the task at any exception: after `sys.exit(0)` it would complete without the remaining files."""
    try:
        yield
    except BaseException as error:
        sys.stdout.flush()
        report = traceback.TracebackException.from_exception(error)
        report.stack[:] = [frame for frame in report.stack if frame.filename != __file__]
        _print_with_source(report)

        # The last line becomes the task's error.
        summary = f"{name}: {type(error).__name__}: {error}"
        if isinstance(error, ModuleNotFoundError):
            summary += "; name its package in requirements="
        elif report.stack:
            summary += f" ({Path(report.stack[-1].filename).name}, line {report.stack[-1].lineno})"
        sys.exit(" ".join(summary.splitlines()))


@cache
def _event_loop() -> Any:
    # The import takes longer than many a task.
    import asyncio

    return asyncio.Runner()


def _awaited(value: Any) -> Any:
    return _event_loop().run(value) if inspect.iscoroutine(value) else value


def _from_array(value: Any) -> Any:
    """An array as lists, and as dicts where it has labels, which `tolist` alone would drop."""
    if not hasattr(value, "tolist"):
        raise TypeError(f"the function returned a {type(value).__name__}; return bytes, text, an array or a JSON value")

    dtype: Any = getattr(value, "dtype", None)
    if getattr(dtype, "kind", None) in ("m", "M"):
        raise TypeError(f"the function returned times of the type {dtype}, which JSON lacks; convert them with .astype(str)")
    if getattr(dtype, "names", None):
        return list(value) if value.ndim else {name: value[name] for name in dtype.names}
    if hasattr(getattr(value, "index", None), "tolist"):
        return _from_series(value)
    return value.tolist()


def _from_series(series: Any) -> Any:
    labels = series.index.tolist()
    is_default_index = type(series.index).__name__ == "RangeIndex" and series.index.name is None
    if is_default_index and labels == list(range(len(labels))):
        return series.tolist()

    if not all(isinstance(label, str | int | float | None) for label in labels) or len(set(labels)) < len(labels):
        raise TypeError("the function returned a Series whose labels repeat, or are neither text nor numbers; return its .to_csv()")
    return dict(zip(labels, series.tolist(), strict=True))


def _refuse_equal_keys(pairs: list[tuple[str, object]]) -> None:
    seen = set()
    for key, _ in pairs:
        if key in seen:
            raise TypeError(f"the result has the key {key!r} twice, since JSON turns every key into text; use keys of one type")
        seen.add(key)


def _as_json(value: object) -> str:
    text = json.dumps(value, default=_from_array)
    if "{" in text:
        json.loads(text, object_pairs_hook=_refuse_equal_keys, parse_float=str)
    return text


def _store(value: object, path: Path) -> None:
    if isinstance(value, bytes | bytearray | memoryview):
        data = bytes(value)
    else:
        data = (value if isinstance(value, str) else _as_json(value)).encode()

    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("xb") as file:
        file.write(data)


def _files(folder: Path, skipped: list[Path]) -> Iterator[Path]:
    for path in sorted(folder.iterdir()):
        if path not in skipped:
            yield from _files(path, skipped) if path.is_dir() else [path]


def _set_up(function: Callable[..., Any], setup: Callable[..., Any] | None, inputs: dict[str, Path]) -> Callable[[Path], Any]:
    if setup is None:
        return partial(function, **inputs)

    state = _awaited(setup(**inputs))
    return lambda path: function(path, state)


def _load() -> tuple[dict[str, Any], dict[str, Any]]:
    """The call, and the functions and classes of the caller's script that it uses, by name."""
    with Path(__file__).with_name(CALL_FILE).open("rb") as file:
        unpickler = _Unpickler(file)
        return unpickler.load(), unpickler.load()


def _stand_in_for_script(definitions: dict[str, Any]) -> None:
    """Lets `multiprocessing` find them by name. In a new module, they cannot replace this file's functions."""
    script = ModuleType("__main__")
    vars(script).update(definitions, __file__=__file__)
    sys.modules["__main__"] = sys.modules["__mp_main__"] = script


def _process_files() -> None:
    # Absolute, because the function may change the working folder.
    source = Path("input").absolute()
    output = Path("output").absolute()

    with _step("loading the function"):
        call, definitions = _load()
    _stand_in_for_script(definitions)

    inputs = {name: source / name for name in call["inputs"]}
    files = list(_files(source, list(inputs.values())))

    with _step("setup"):
        function = _set_up(call["function"], call["setup"], inputs)

    for path in files:
        name = os.fspath(path.relative_to(source))
        with _step(name):
            if (result := _awaited(function(path))) is not None:
                _store(result, output / (name + call["suffix"]))


def main() -> None:
    """Works in a child process, because no process can catch its own `os._exit(0)`, or a library's `exit(0)`."""
    finished = mmap.mmap(-1, 1)
    child = os.fork()
    if child == 0:
        _process_files()
        finished[0] = 1
        return

    # The worker sends it to the child too, which may need time to clean up.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])

    if code < 0:
        # SIGKILL has no handler to reset.
        with suppress(OSError):
            signal.signal(-code, signal.SIG_DFL)
        signal.raise_signal(-code)

    if code == 0 and not finished[0]:
        sys.exit("the function ended its process, as os._exit(0) does, before every file was processed")
    sys.exit(code)


if __name__ == "__main__":
    main()
elif __name__ == "__mp_main__":
    # A process that `multiprocessing` has started without forking.
    globals().update(_load()[1])
