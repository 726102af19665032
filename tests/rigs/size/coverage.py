"""Finds the entries of all interfaces, so that a new one needs a case, or a line here that says why it has none."""

import fnmatch
import re
from pathlib import Path

from .cases import CASES
from .site import Site

COMMANDS_PAGE = Path(__file__).resolve().parents[3] / "docs/reference/commands.md"

# Patterns, separated by commas.
WITHOUT_CASE = {
    "They work on the content that they name, whatever else the cluster has": """
        ipfs-kit add, ipfs-kit get, ipfs-kit stat, ipfs-kit share, ipfs-kit mount, ipfs-kit resolve, ipfs-kit block *, ipfs-kit cid *,
        ipfs-kit dag *, ipfs-kit files *, ipfs-kit job pack, ipfs-kit meta import, ipfs-kit meta locations,
        * /api/v0/add, * /api/v0/cat, * /api/v0/get, * /api/v0/ls, * /api/v0/refs*, * /api/v0/resolve, * /api/v0/block/*,
        * /api/v0/cid/*, * /api/v0/dag/*, * /api/v0/files/*, * /api/v0/multibase/*, * /api/v2/stat, * /api/v2/entries,
        * /api/v2/share, * /api/v2/tasks/run, * /api/v2/jobs/pack, * /api/v2/jobs/pythons, * /api/v2/meta/locations, * /api/vfs/*,
        python add, python get, python stream, python open, python ls, python exists, python find_content_locations, python map,
        python read, python get_filesystem, python get_data_loader,
        js add, js addAll, js cat, js get, mcp add, mcp read_file, mcp stat""",
    "They concern the node's own pins, keys, names, peers, tiers or settings": """
        ipfs-kit pin *, ipfs-kit key *, ipfs-kit name *, ipfs-kit swarm *, ipfs-kit bootstrap *, ipfs-kit bitswap *, ipfs-kit routing *,
        ipfs-kit route *, ipfs-kit provide *, ipfs-kit pubsub *, ipfs-kit tier *, ipfs-kit cache *, ipfs-kit plugin *, ipfs-kit config *,
        ipfs-kit log *, ipfs-kit backend *, ipfs-kit id, ipfs-kit ping, ipfs-kit init, ipfs-kit shutdown, ipfs-kit version, ipfs-kit man,
        ipfs-kit completions, ipfs-kit demo, ipfs-kit benchmark, ipfs-kit ui, ipfs-kit auth secret, ipfs-kit events, ipfs-kit repo version,
        ipfs-kit repo migrate, * /api/v0/pin/*, * /api/v0/key/*, * /api/v0/name/*, * /api/v0/swarm/*, * /api/v0/bootstrap*,
        * /api/v0/bitswap/*, * /api/v0/routing/*, * /api/v0/provide/*, * /api/v0/pubsub/*, * /api/v0/stats/*, * /api/v0/config*,
        * /api/v0/log/*, * /api/v0/id, * /api/v0/ping, * /api/v0/version, * /api/v0/commands, * /api/v0/shutdown, * /api/v2/pins,
        * /api/v2/waits, * /api/v2/swarm/*, * /api/v2/peers/*, * /api/v2/config, * /api/v2/plugins*, * /api/v2/tiers*, * /api/v2/cache/*,
        * /api/v2/events*, * /api/v2/history, * /api/routes/*, * /api/backends/*, * /api/benchmark, * /api/stats, * /workers,
        * /performance, * /health/ipfs, * /ready, * /settled, * /openapi.json, * /docs, python pin, python unpin, python list_pins,
        python publish, python resolve, python connect, python peers, python *plugin*, python call_extension, python events,
        python close, python config, python role, js pin, js unpin, js publish, js resolve, js peers, js events""",
    "They concern members and the cluster's settings": """
        ipfs-kit master, ipfs-kit worker, ipfs-kit leecher, ipfs-kit cluster init, ipfs-kit cluster secret, ipfs-kit cluster config *,
        ipfs-kit cluster set-role, ipfs-kit cluster transfer-leader, ipfs-kit cluster leave, ipfs-kit cluster recover,
        * /api/v2/cluster/init, * /api/v2/cluster/config*, * /api/v2/cluster/names, * /api/v2/cluster/leechers,
        * /api/v2/cluster/set-role, * /api/v2/cluster/transfer-leader, * /api/v2/cluster/leave, * /api/v2/cluster/alerts/events,
        * /api/v0/cluster/peers, python cluster_peers""",
    "They do nothing but what another case runs": """
        ipfs-kit mcp, ipfs-kit top, ipfs-kit doctor, ipfs-kit cluster token *, * /api/v0/repo/*, * /api/v2/repo/*, * /api/v2/uploads*,
        * /api/v2/cluster/backup/step, * /api/v2/cluster/restore/step, * /api/v2/cluster/drain, * /api/v2/cluster/undrain,
        * /api/v2/cluster/remove, * /api/v2/cluster/rekey, GET /api/v2/meta, * /api/v2/meta/import, * /api/v2/meta/stats,
        * /api/v2/meta/sync, python datasets, python models, python *_record*, python *_metadata_index""",
}


def entries(site: Site) -> set[str]:
    # A test keeps that page equal to the command line.
    commands = re.findall(r"^#+ `([a-z0-9 -]+)`$", COMMANDS_PAGE.read_text(), re.MULTILINE)
    found = {f"ipfs-kit {command}" for command in commands if not any(other.startswith(f"{command} ") for other in commands)}

    paths = site.call("GET /openapi.json")["paths"]
    found |= {f"{method.upper()} {path}" for path, methods in paths.items() for method in methods if not path.startswith("/api/v1/")}

    for prefix, subject in [("", "kit"), ("models.", "kit.models")]:
        names = site.python(f"[name for name in dir(type({subject})) if name[0] != '_']")
        found |= {f"python {prefix}{name}" for name in names}
    found |= {f"js {name}" for name in site.javascript("Object.getOwnPropertyNames(IPFSClient.prototype)") if name != "constructor"}
    return found | {f"mcp {tool['name']}" for tool in site.mcp("tools/list", {})["tools"]}


def uncovered(site: Site) -> list[str]:
    patterns = [pattern.strip() for text in WITHOUT_CASE.values() for pattern in text.split(",")]
    without_case = entries(site) - {case.entry for case in CASES}
    return sorted(entry for entry in without_case if not any(fnmatch.fnmatchcase(entry, pattern) for pattern in patterns))
