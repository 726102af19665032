"""Joins rustdoc's JSON descriptions of a workspace's crates, so that a re-export leads to its item in any of them."""

import json
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

# The version of the JSON. The crate rustdoc-types says what changes with the next one.
FORMAT = 61
# The keys whose numbers are ids of items.
ID_KEYS = {"id", "items", "impls", "variants", "fields", "tuple"}


class Workspace:
    def __init__(self, folder: str, root_crate: str):
        # The items of all crates, by ids of the form CRATE:NUMBER.
        self.index: dict[str, Any] = {}
        # The paths of the dependencies' items, by id.
        self.foreign: dict[str, str] = {}

        crates = {file.stem: read(file) for file in sorted(Path(folder).glob("*.json"))}
        self.root = f"{root_crate}:{crates[root_crate]['root']}"

        # Each crate numbers the items anew, so they are matched by where they are defined.
        defined = {
            definition(summary): f"{name}:{number}"
            for name, crate in crates.items()
            for number, summary in crate["paths"].items()
            if summary["crate_id"] == 0
        }
        for name, crate in crates.items():
            self.add_crate(name, crate, defined, set(crates))
        self.attach_impls()

    def add_crate(self, name: str, crate: Any, defined: dict[str, str], members: set[str]) -> None:
        imported = {}
        for number, summary in crate["paths"].items():
            if summary["crate_id"] == 0:
                continue
            if definition(summary) in defined:
                imported[int(number)] = defined[definition(summary)]
            elif summary["path"][0] not in members:
                self.foreign[f"{name}:{number}"] = "::".join(summary["path"])

        for number, item in crate["index"].items():
            self.index[f"{name}:{number}"] = with_ids(item, lambda other: imported.get(other, f"{name}:{other}"))

    def attach_impls(self) -> None:
        """Lists each trait implementation with the types of lower crates that it names, as rustdoc does within one crate."""
        for item_id, item in self.index.items():
            impl = item["inner"].get("impl")
            if not impl or not impl["trait"] or impl["blanket_impl"]:
                continue

            for type_id in ids_in([impl["for"], impl["trait"]["args"]]):
                is_in_other_crate = type_id.split(":")[0] != item_id.split(":")[0]
                if is_in_other_crate and type_id in self.index:
                    (inner,) = self.index[type_id]["inner"].values()
                    inner.get("impls", []).append(item_id)


def read(file: Path) -> Any:
    crate = json.loads(file.read_bytes())
    if crate["format_version"] != FORMAT:
        sys.exit(f"{file} has format {crate['format_version']}, and this reads {FORMAT}")
    return crate


def definition(summary: Any) -> str:
    return f"{summary['kind']} {'::'.join(summary['path'])}"


def with_ids(part: Any, new_id: Callable[[int], str], key: str = "") -> Any:
    if isinstance(part, dict):
        return {name: with_ids(value, new_id, name) for name, value in part.items()}
    if isinstance(part, list):
        return [with_ids(value, new_id, key) for value in part]
    return new_id(part) if key in ID_KEYS and isinstance(part, int) else part


def ids_in(part: Any) -> Iterator[str]:
    if isinstance(part, dict):
        if "id" in part:
            yield part["id"]
        part = list(part.values())
    if isinstance(part, list):
        for value in part:
            yield from ids_in(value)
