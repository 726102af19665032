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


@contextmanager
def _step(name: str) -> Iterator[None]:
    """Fails the task at any exception: after `sys.exit(0)` it would complete without the remaining files."""
    try:
        yield
    except BaseException as error:
        sys.stdout.flush()
        report = traceback.TracebackException.from_exception(error)
        report.stack[:] = [frame for frame in report.stack if frame.filename != __file__]
        sys.stderr.writelines(report.format())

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


def _as_list(value: Any) -> Any:
    if not hasattr(value, "tolist"):
        raise TypeError(f"the function returned a {type(value).__name__}; return bytes, text, an array or a JSON value")
    return value.tolist()


def _store(value: object, path: Path) -> None:
    if isinstance(value, bytes | bytearray | memoryview):
        data = bytes(value)
    else:
        data = (value if isinstance(value, str) else json.dumps(value, default=_as_list)).encode()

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
        unpickler = pickle.Unpickler(file)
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
