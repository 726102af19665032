"""Runs Prometheus as the Compose file does, and the queries of the dashboard and the alert rules against it."""

import json
import re
import shutil
import subprocess
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from containers import request, until
from specs import DEPLOY, compose_file


def start(folder: Path) -> None:
    service, root = compose_file()["services"]["prometheus"], folder / "prometheus"
    for volume in service["volumes"]:
        if volume["type"] == "bind":
            target = Path(f"{root}{volume['target']}")
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(volume["source"], target)
    with open(f"{root}.log", "w") as log:
        subprocess.Popen(["prometheus", *(flag.replace("=/", f"={root}/") for flag in service["command"])], stderr=log)


def get(path: str) -> Any:
    return json.loads(request("127.0.0.1", 9090, f"/api/v1/{path}"))["data"]


def has_data(query: str) -> bool:
    query = query.replace("$job", "ipfs-kit").replace("$__rate_interval", "5m")
    return any(series["value"][1] != "NaN" for series in get(f"query?{urlencode({'query': query})}")["result"])


def check(members: int) -> int:
    """Waits until every query has data; returns their number."""
    panels = json.loads((DEPLOY / "monitoring/dashboard.json").read_text())["panels"]
    queries = [target["expr"] for panel in panels for target in panel.get("targets", [])]
    # promtool's tests would pass with a metric that no node has.
    rules = [rule["query"] for group in get("rules")["groups"] for rule in group["rules"]]
    metrics = set(re.findall(r"\b(?:cluster|ipfs_kit)_\w+", " ".join(rules)))
    assert queries and metrics
    for query in [f"sum(ipfs_kit_ready) == {members}", *queries, *metrics]:
        until(f"data for {query}", partial(has_data, query))
    return len(queries)
