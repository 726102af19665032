"""The program that a daemon starts for a plugin with a `path`: it answers the daemon's lines of JSON."""

import asyncio
import importlib
import inspect
import json
import os
import sys
import threading
import time
import traceback
from pathlib import Path
from typing import Any

from ._session import Json, words
from .compat import IPFSKit
from .plugin import PluginBase

PARENT_CHECK_SECONDS = 2


class Host:
    def __init__(self) -> None:
        self.plugin: PluginBase | None = None
        # One loop for all calls, so that a plugin can keep connections between them.
        self._loop = asyncio.Runner()

    def run(self, method: str, /, *args: Any, **kwargs: Any) -> Any:
        result = getattr(self.plugin, method)(*args, **kwargs)
        return self._loop.run(result) if inspect.iscoroutine(result) else result

    def start(self, request: Json) -> Json:
        module = sys.argv[1]
        if module.endswith(".py"):
            file = Path(module).expanduser().resolve(strict=True)
            sys.path.insert(0, str(file.parent))
            module = file.stem
        kind = getattr(importlib.import_module(module), request["name"])
        self.plugin = plugin = kind(IPFSKit(), request["config"])
        methods = [name for name, _ in inspect.getmembers(kind, inspect.isroutine) if name[0] != "_" and not hasattr(PluginBase, name)]
        return {"methods": methods, "topics": words(plugin.topics)}

    def call(self, request: Json) -> Any:
        return self.run(request["method"], *request["args"], **request["kwargs"])

    def event(self, event: Json) -> None:
        if self.plugin and event["type"] != "heartbeat":
            self.run("on_event", event)

    def answer(self, line: bytes) -> bytes:
        try:
            [(kind, request)] = json.loads(line).items()
            return json.dumps({"result": getattr(self, kind)(request)}, allow_nan=False, ensure_ascii=False).encode()
        except Exception as error:
            traceback.print_exc()
            return json.dumps({"error": f"{type(error).__name__}: {error}"}).encode()


def _end_with(parent: int) -> None:
    """A plugin that hangs would not see that a killed daemon has closed its input."""
    while os.getppid() == parent:
        time.sleep(PARENT_CHECK_SECONDS)
    os._exit(1)


def main() -> None:
    # What the plugin or its children print goes to the log, and they read no requests.
    requests, replies = os.fdopen(os.dup(0), "rb"), os.fdopen(os.dup(1), "wb")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(2, 1)
    sys.stdout = sys.stderr
    threading.Thread(target=_end_with, args=[os.getppid()], daemon=True).start()
    host = Host()
    for line in requests:
        replies.write(host.answer(line) + b"\n")
        replies.flush()
    if host.plugin:
        host.run("on_stop")


if __name__ == "__main__":
    main()
