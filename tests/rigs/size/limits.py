"""Each argument that takes a list, at its largest, with the longest names and labels."""

import json
from typing import Any

from .cases import case, has_all, measured
from .site import Site

PINS = "/api/v2/cluster/pins"
BODY_BYTES = 256 << 10
NAME = "n" * 255
# 32 labels with 4,096 bytes in all.
LABELS = {f"key-{number:02}": "v" * 122 for number in range(32)}
LABEL_FLAGS = " ".join(f"--label {key}={value}" for key, value in LABELS.items())
CIDS = 4_000


def fitting(items: list[Any], other_bytes: int = 8_192) -> list[Any]:
    """As many of the items as a JSON body takes."""
    return items[: (BODY_BYTES - other_bytes) // (len(json.dumps(items[0])) + 2)]


def store_blocks(site: Site) -> None:
    site.kept["long"] = fitting(site.new_blocks(site.size.listed(CIDS)))


def count_long(site: Site) -> int:
    return sum(1 for _ in site.pages(f"GET {PINS}?name={NAME}", "pins"))


@measured(f"POST {PINS}: the largest", store_blocks)
def add_by_route(site: Site) -> None:
    site.call(f"POST {PINS}", {"cids": site.kept["long"], "name": NAME, "labels": LABELS})
    has_all(count_long(site), len(site.kept["long"]))


@measured(f"POST {PINS}/rm: the largest", Site.wait_for_copies)
def remove_by_route(site: Site) -> None:
    site.call(f"POST {PINS}/rm", {"cids": site.kept["long"], "name": NAME})
    assert count_long(site) == 0


@measured("ipfs-kit cluster pin restore: the largest")
def restore_by_name(site: Site) -> None:
    site.kit(f"cluster pin restore {NAME}")
    has_all(count_long(site), len(site.kept["long"]))


case("ipfs-kit cluster pin rm: the largest", lambda s: s.kit(f"cluster pin rm --name {NAME} {' '.join(s.kept['long'])}"))
case("ipfs-kit cluster pin add: the largest", lambda s: s.kit(f"cluster pin add --name {NAME} {LABEL_FLAGS} {' '.join(s.kept['long'])}"))


@measured(f"POST {PINS}/import: the largest")
def import_by_route(site: Site) -> None:
    pins = [{"cid": cid, "name": NAME, "labels": LABELS} for cid in site.kept["long"]]
    site.call(f"POST {PINS}/import", {"pins": fitting(pins, 16)})


@measured("ipfs-kit cluster pin import: the largest")
def import_by_command(site: Site) -> None:
    pins = [{"cid": cid, "name": NAME, "labels": LABELS} for cid in site.kept["long"]]
    site.kit("cluster pin import -", "\n".join(map(json.dumps, pins)))
    has_all(count_long(site), len(pins))


@measured("POST /api/v2/registry/push: the largest")
def push_largest(site: Site) -> None:
    aliases = [f"a{number:02}".ljust(40, "a") for number in range(60)]
    executables = [f"{number:04}".ljust(120, "x") for number in range(1_000)]
    metrics = {f"metric-{number}": 0.5 for number in range(30)}
    params = {f"param-{number}": "p" * 200 for number in range(30)}
    version = site.push("model", "m" * 128, site.job_input, aliases=aliases, metrics=metrics, params=params, executables=executables)
    assert version["aliases"] == aliases, version["aliases"]


@measured("POST /api/v2/tasks/batch: the largest")
def submit_largest(site: Site) -> None:
    tasks = [{"kind": "noop", "params": {"text": "p" * 200}}] * 1_000
    has_all(site.call("POST /api/v2/tasks/batch", {"tasks": tasks, "wait_ms": 20_000})["accepted"], len(tasks))


@measured("POST /api/v2/meta: the largest")
def put_records(site: Site) -> None:
    records = fitting([{"cid": cid, "tags": ["t"]} for cid in site.kept["long"]], 16)
    site.call("POST /api/v2/meta", {"records": records})
    site.kept["noted"] = [record["cid"] for record in records]


case("POST /api/v2/meta/rm: the largest", lambda s: s.call("POST /api/v2/meta/rm", {"cids": s.kept["noted"]}))
case(
    "POST /api/v2/samples/read: the largest",
    lambda s: s.request("POST /api/v2/samples/read", {"root": s.files_cid, "cids": fitting(s.kept["samples"])}),
)
