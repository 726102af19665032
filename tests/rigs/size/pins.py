"""The cluster's pins, and what reads or frees their content."""

import json

from .cases import case, has_all, measured
from .site import Site, wait_until

PINS = "/api/v2/cluster/pins"


def pin_one(site: Site) -> None:
    site.kept["pin"] = site.new_block()
    site.kit(f"cluster pin add {site.kept['pin']} --name one --wait")


def remove_one(site: Site) -> None:
    pin_one(site)
    site.kit(f"cluster pin rm {site.kept['pin']}")


def pin_many(site: Site) -> None:
    site.kept["pins"] = site.new_blocks(site.size.pins // 10)


case("ipfs-kit cluster pin ls", lambda s: has_all(len(s.json("cluster pin ls")["pins"]), s.size.pins))
case("ipfs-kit cluster pin ls: text", lambda s: has_all(len(s.kit("cluster pin ls --long").splitlines()), s.size.pins))
case("ipfs-kit cluster pin ls: one name", lambda s: has_all(len(s.json("cluster pin ls --name pin-3")["pins"]), 1))
case("ipfs-kit cluster pin ls: a label", lambda s: has_all(len(s.json("cluster pin ls --label team=team-3")["pins"]), s.size.pins // 10))
case("ipfs-kit cluster pin ls: a rare label", lambda s: has_all(len(s.json("cluster pin ls --label number=3")["pins"]), 1))
case("ipfs-kit cluster pin ls: a state", lambda s: s.kit("cluster pin ls --state under-replicated"))
case("ipfs-kit cluster pin status", lambda s: s.kit(f"cluster pin status {s.pins[1]}"))
case("ipfs-kit cluster pin add", pin_one)
case("ipfs-kit cluster pin update", lambda s: s.kit(f"cluster pin update {s.kept['pin']} --label state=new"))
case("ipfs-kit cluster pin rm", lambda s: s.kit(f"cluster pin rm {s.kept['pin']}"))
case("ipfs-kit cluster pin restore", lambda s: s.kit(f"cluster pin restore {s.kept['pin']}"))
case("ipfs-kit cluster pin import", lambda s: s.kit("cluster pin import -", "\n".join(s.kept["pins"])), pin_many)
case("ipfs-kit cluster pin rm: many", lambda s: s.kit("cluster pin rm " + " ".join(s.kept["pins"])), Site.wait_for_copies)
case("ipfs-kit cluster pin restore: list", lambda s: has_all(len(s.kit("cluster pin restore --list").splitlines()), len(s.kept["pins"])))
case("ipfs-kit cluster pin recover", lambda s: s.kit("cluster pin recover"))

case(f"GET {PINS}", lambda s: has_all(len(list(s.pages(f"GET {PINS}?details=true", "pins"))), s.size.pins))
case(f"GET {PINS}: one page", lambda s: s.call(f"GET {PINS}?details=true&limit=50"))
case(f"GET {PINS}/status", lambda s: s.call(f"GET {PINS}/status?cid={s.pins[1]}"))
case(f"POST {PINS}", lambda s: s.call(f"POST {PINS}", {"cids": [s.new_block()]}))
case(f"POST {PINS}/import", lambda s: s.call(f"POST {PINS}/import", {"pins": [{"cid": s.new_block(), "name": "imported"}]}))
case(f"POST {PINS}/update", lambda s: s.call(f"POST {PINS}/update", {"from": s.kept["pin"], "rename": "other"}), pin_one)
case(f"POST {PINS}/rm", lambda s: s.call(f"POST {PINS}/rm", {"cids": [s.kept["pin"]]}))
case(f"GET {PINS}/restorable", lambda s: s.call(f"GET {PINS}/restorable"))
case(f"POST {PINS}/restore", lambda s: s.call(f"POST {PINS}/restore", {"pins": [s.kept["pin"]]}), remove_one)
case(f"POST {PINS}/recover", lambda s: s.call(f"POST {PINS}/recover"))
for route in ["GET /api/v0/cluster/pins", "POST /api/v0/cluster/pins"]:
    case(route, lambda s, route=route: has_all(len(list(s.pages(route, "cids"))), s.size.pins))
case("POST /api/v0/cluster/pin/add", lambda s: s.request(f"POST /api/v0/cluster/pin/add?arg={s.kept.setdefault('v0', s.new_block())}"))
case("POST /api/v0/cluster/pin/rm", lambda s: s.request(f"POST /api/v0/cluster/pin/rm?arg={s.kept['v0']}"))

case("python cluster_pins", lambda s: has_all(s.python("len(list(kit.cluster_pins()))"), s.size.pins))
case("python cluster_add", lambda s: s.python("kit.cluster_add(b'from Python')"))
case("python cluster_pin", lambda s: s.python(f"kit.cluster_pin({s.kept.setdefault('python', s.new_block())!r})"))
case("python cluster_pin_update", lambda s: s.python(f"kit.cluster_pin_update({s.kept['python']!r}, rename='other')"))
case("python cluster_status", lambda s: s.python(f"kit.cluster_status({s.kept['python']!r})"))
case("python cluster_unpin", lambda s: s.python(f"kit.cluster_unpin({s.kept['python']!r})"))
case("js clusterPin", lambda s: s.javascript(f"kit.clusterPin({s.kept.setdefault('js', s.new_block())!r})"))
case("js clusterUnpin", lambda s: s.javascript(f"kit.clusterUnpin({s.kept['js']!r})"))
case("mcp list_pins", lambda s: s.tool("list_pins", cluster=True))
case("mcp pin", lambda s: s.tool("pin", path=s.kept.setdefault("mcp", s.new_block()), cluster=True))
case("mcp unpin", lambda s: s.tool("unpin", cid=s.kept["mcp"], cluster=True))


def add_requests(site: Site) -> None:
    site.kept["pinner"] = site.json("auth create pinner --scope pinning --cluster")["token"]
    for cid in site.pins[: site.size.pins // 100]:
        site.call("POST /pinning/pins", {"cid": cid}, site.kept["pinner"])


@measured("GET /pinning/pins", add_requests)
def list_requests(site: Site) -> None:
    reply = site.call("GET /pinning/pins?status=queued,pinning,pinned", token=site.kept["pinner"])
    has_all(reply["count"], site.size.pins // 100)


def request_pin(site: Site, route: str) -> None:
    site.kept["request"] = site.call(route, {"cid": site.new_block()}, site.kept["pinner"])["requestid"]


def on_request(site: Site, method: str) -> object:
    return site.call(f"{method} /pinning/pins/{site.kept['request']}", token=site.kept["pinner"])


case("POST /pinning/pins", lambda s: request_pin(s, "POST /pinning/pins"))
case("GET /pinning/pins/{requestid}", lambda s: on_request(s, "GET"))
case("POST /pinning/pins/{requestid}", lambda s: request_pin(s, f"POST /pinning/pins/{s.kept['request']}"))
case("DELETE /pinning/pins/{requestid}", lambda s: on_request(s, "DELETE"))

for command in ["cluster status", "cluster alerts", "cluster resources", "cluster peers", "cluster usage", "status", "repo stat"]:
    case(f"ipfs-kit {command}", lambda s, command=command: s.master.execute(*command.split()).stdout or s.kit(command))
for route in ["status", "alerts", "resources", "peers", "usage"]:
    case(f"GET /api/v2/cluster/{route}", lambda s, route=route: s.call(f"GET /api/v2/cluster/{route}"))
for route in [
    "GET /metrics",
    "GET /status",
    "GET /health",
    "GET /api/v2/doctor",
    "GET /api/v0/cluster/status",
    "POST /api/v0/cluster/status",
]:
    case(route, lambda s, route=route: s.request(route))
case("python status", lambda s: s.python("kit.status()"))
case("js clusterStatus", lambda s: s.javascript("kit.clusterStatus()"))
case("mcp cluster_health", lambda s: s.tool("cluster_health"))

case("ipfs-kit why", lambda s: s.kit(f"why {s.pins[1]}"))
case("GET /api/v2/why", lambda s: s.call(f"GET /api/v2/why?cid={s.pins[1]}"))
case("ipfs-kit cluster ok-to-stop", lambda s: s.kit(f"cluster ok-to-stop {s.worker.ready.id}"), Site.wait_for_copies)
case(
    "POST /api/v2/cluster/ok-to-stop",
    lambda s: s.call("POST /api/v2/cluster/ok-to-stop", {"members": [s.worker.ready.id], "destroy": True}),
)
case("ipfs-kit cluster gc", lambda s: s.kit("cluster gc --dry-run"))
case("ipfs-kit pin ls", lambda s: s.kit("pin ls --type recursive"))
case("ipfs-kit pin verify", lambda s: s.kit("pin verify"))
case("ipfs-kit repo verify", lambda s: s.kit("repo verify"))


def keep_spare_blocks(site: Site) -> None:
    """Later cases need them, so a collection must leave them."""
    site.kit("pin add", "\n".join(site.spare_blocks))


case("ipfs-kit repo gc", lambda s: s.kit("repo gc"), keep_spare_blocks)
case("POST /api/v2/cluster/gc", lambda s: s.call("POST /api/v2/cluster/gc"))


@measured("ipfs-kit cluster drain")
def drain(site: Site) -> None:
    site.kit(f"cluster drain {site.worker.ready.id}")
    wait_until("the worker drains", lambda: "drain" in json.dumps(site.call("GET /api/v2/cluster/peers")))


case("ipfs-kit cluster undrain", lambda s: s.kit(f"cluster undrain {s.worker.ready.id}"))
