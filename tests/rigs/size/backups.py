"""Backs the cluster up, restores it into a new one and compares both."""

import json
from typing import Any

from daemons import Daemon

from .cases import case, has_all, measured
from .site import Site


def back_up(site: Site) -> None:
    saved = site.json(f"cluster backup --with-content {site.folder / 'backups'}")["content"]
    has_all(saved["pins"], site.size.pins)
    site.kept["saved bytes"] = saved["bytes"]


def contents(master: Daemon) -> dict[str, Any]:
    """The users' pins, and the versions."""
    pins = [pin for pin in master.kit("cluster", "pin", "ls")["pins"] if not pin["owner"]]
    versions = master.kit("dataset", "ls")["versions"] + master.kit("model", "log", "net")["versions"]
    return {
        "pins": sorted(json.dumps([pin["cid"], pin["name"], pin["labels"]]) for pin in pins),
        "versions": [(version["reference"], version["id"], version["aliases"]) for version in versions],
    }


def found_new_cluster(site: Site) -> None:
    site.kept["new"] = site.start("new")
    site.kept["new"].cli("cluster", "init")


@measured("ipfs-kit cluster backup: the state")
def back_up_state(site: Site) -> None:
    site.kit(f"cluster backup {site.folder / 'state'}")


case("GET /api/v2/cluster/backup", lambda s: s.request("GET /api/v2/cluster/backup"))
case("ipfs-kit cluster backup", back_up, Site.wait_for_copies)
case("ipfs-kit cluster backup: without changes", back_up)
for command in ["ls", "show", "verify", "prune --keep 1"]:
    name = f"ipfs-kit cluster backups {command.split()[0]}"
    case(name, lambda s, command=command: s.kit(f"cluster backups {command} {s.folder / 'backups'}"))
case("ipfs-kit cluster restore: one pin", lambda s: s.kit(f"cluster restore {s.folder / 'backups'} --only pin-1"))
case(
    "ipfs-kit cluster restore: the state",
    lambda s: Daemon(s.folder / "rehearsal").cli("cluster", "restore", "--rehearse", s.folder / "state"),
)
case(
    "ipfs-kit cluster restore", lambda s: s.kept["new"].cli("cluster", "restore", "--with-content", s.folder / "backups"), found_new_cluster
)


@measured("ipfs-kit cluster backup: of the restored cluster")
def compare(site: Site) -> None:
    new = site.kept["new"]
    saved, restored = contents(site.master), contents(new)
    for kind in saved:
        assert saved[kind] == restored[kind], f"the {kind} differ"

    again = new.kit("cluster", "backup", "--with-content", site.folder / "again")["content"]
    assert again["bytes"] == site.kept["saved bytes"], f"{again['bytes']} bytes of {site.kept['saved bytes']}"
    new.kill()


case("ipfs-kit repo export", lambda s: s.kit(f"repo export {s.folder / 'export'}"))
case("ipfs-kit cluster backups verify: an export", lambda s: s.kit(f"cluster backups verify {s.folder / 'export'}"))
case("ipfs-kit repo import", lambda s: Daemon(s.folder / "imported").cli("repo", "import", s.folder / "export"))
