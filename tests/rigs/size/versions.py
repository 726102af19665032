"""Datasets and models: many names, many versions of one, a version with many files, and their metadata records."""

from .cases import case, has_all, measured
from .site import Site

REGISTRY = "/api/v2/registry"
NET = "kind=model&arg=net"


def count_files(site: Site, folder: str) -> None:
    has_all(sum(len(files) for _, _, files in (site.folder / folder).walk()), site.size.files)


def change_one_file(site: Site) -> None:
    (site.folder / "pulled/000/0.txt").write_text("changed")


def pull_small_model(site: Site) -> None:
    site.push("model", "small", site.job_input)
    site.kit(f"model pull small --output {site.folder / 'small'}")


for kind, name in [("dataset", "set-1"), ("model", "net")]:
    case(f"ipfs-kit {kind} push", lambda s, kind=kind, name=name: s.kit(f"{kind} push {name} {s.new_block()}"))
    case(f"ipfs-kit {kind} tag", lambda s, kind=kind, name=name: s.kit(f"{kind} tag {name}@1 first"))
    case(f"ipfs-kit {kind} diff", lambda s, kind=kind, name=name: s.kit(f"{kind} diff {name}@1 {name}@2"))
    case(f"ipfs-kit {kind} rm", lambda s, kind=kind, name=name: s.kit(f"{kind} rm {name}@2"))
    case(f"ipfs-kit {kind} restore", lambda s, kind=kind, name=name: s.kit(f"{kind} restore {name}@2"))
case("ipfs-kit dataset ls", lambda s: has_all(len(s.json("dataset ls")["versions"]), s.size.datasets))
case("ipfs-kit dataset log", lambda s: s.kit("dataset log set-1"))
case("ipfs-kit model ls", lambda s: s.kit("model ls"))
case("ipfs-kit model log", lambda s: has_all(len(s.json("model log net")["versions"]), s.size.versions))
case("ipfs-kit model log: text", lambda s: has_all(len(s.kit("model log net").splitlines()), s.size.versions))
case("ipfs-kit model pull", lambda s: s.kit(f"model pull net@best --output {s.folder / 'weights'}"))
case("ipfs-kit model status", lambda s: s.kit(f"model status {s.folder / 'small'}"), pull_small_model)

case("ipfs-kit dataset pull", lambda s: s.kit(f"dataset pull files --output {s.folder / 'pulled'}"))
case("ipfs-kit dataset status", lambda s: s.kit(f"dataset status {s.folder / 'pulled'}"), lambda s: count_files(s, "pulled"))
case("ipfs-kit dataset push: a pulled folder, changed", lambda s: s.kit(f"dataset push files {s.folder / 'pulled'}"), change_one_file)
case("ipfs-kit dataset diff: many files", lambda s: s.kit("dataset diff files@1 files@2"))
case("ipfs-kit dataset pull: update", lambda s: s.kit(f"dataset pull files@1 --update --output {s.folder / 'pulled'}"))
case("ipfs-kit cat", lambda s: s.kit("cat dataset:files/000/1.txt"))
case("ipfs-kit ls", lambda s: s.kit("ls dataset:files/000"))
case("ipfs-kit refs", lambda s: has_all(len(s.kit(f"refs -r {s.files_cid}").splitlines()), s.size.files))
case("ipfs-kit dag stat", lambda s: s.kit(f"dag stat {s.files_cid}"))
case("ipfs-kit why: a file", lambda s: s.kit("why dataset:files/000/1.txt"))

case(f"GET {REGISTRY}", lambda s: has_all(len(s.call(f"GET {REGISTRY}?kind=dataset")["versions"]), s.size.datasets))
case(f"GET {REGISTRY}: models", lambda s: s.call(f"GET {REGISTRY}?kind=model"))
case(f"GET {REGISTRY}/version", lambda s: s.call(f"GET {REGISTRY}/version?{NET}@best"))
case(f"GET {REGISTRY}/locate", lambda s: s.call(f"GET {REGISTRY}/locate?arg=model:net@best"))
case(f"GET {REGISTRY}/locate: with a path", lambda s: s.call(f"GET {REGISTRY}/locate?arg=dataset:files/000/1.txt"))
case(f"GET {REGISTRY}/log", lambda s: has_all(len(s.call(f"GET {REGISTRY}/log?{NET}")["versions"]), s.size.versions))
case(f"GET {REGISTRY}/diff", lambda s: s.call(f"GET {REGISTRY}/diff?kind=model&from=net@1&to=net@2"))
case(f"POST {REGISTRY}/push", lambda s: s.push("model", "net", s.new_block()))
case(f"POST {REGISTRY}/tag", lambda s: s.call(f"POST {REGISTRY}/tag", {"kind": "model", "reference": "net@2", "alias": "second"}))
case(f"POST {REGISTRY}/rm", lambda s: s.call(f"POST {REGISTRY}/rm", {"kind": "model", "reference": "net@3"}))
case(f"GET {REGISTRY}/removed", lambda s: has_all(len(s.call(f"GET {REGISTRY}/removed?kind=model")["removed"]), 1))
case(f"POST {REGISTRY}/restore", lambda s: s.call(f"POST {REGISTRY}/restore", {"kind": "model", "reference": "net@3"}))
case("GET /hf/{*path}", lambda s: has_all(len(s.call("GET /hf/api/datasets/files/revision/main")["siblings"]), s.size.files))
case("GET /hf/{*path}: commits", lambda s: has_all(len(s.call("GET /hf/api/models/net/commits/main")), s.size.versions))
case("POST /hf/{*path}", lambda s: s.call("POST /hf/api/datasets/files/paths-info/main", {"paths": ["000/1.txt"]}))


@measured("GET /api/v2/samples")
def list_samples(site: Site) -> None:
    site.kept["samples"] = [cid for line in site.lines(f"GET /api/v2/samples?arg={site.files_cid}") for cid in line["cids"]]
    has_all(len(site.kept["samples"]), site.size.files)


case("POST /api/v2/samples/read", lambda s: s.request("POST /api/v2/samples/read", {"root": s.files_cid, "cids": s.kept["samples"][:100]}))

case("python models.ls", lambda s: has_all(s.python("len(kit.datasets.ls())"), s.size.datasets))
case("python models.log", lambda s: has_all(s.python("len(kit.models.log('net')['versions'])"), s.size.versions))
case("python models.get", lambda s: s.python("kit.models.get('net@best')"))
case("python models.push", lambda s: s.python(f"kit.models.push('net', cid={s.new_block()!r})"))
case("python models.tag", lambda s: s.python("kit.models.tag('net@2', 'python')"))
case("python models.diff", lambda s: s.python("kit.datasets.diff('files@1', 'files@2')"))
case("python models.rm", lambda s: s.python("kit.models.rm('net@3')"))
case("python models.removed", lambda s: s.python("kit.models.removed()"))
case("python models.restore", lambda s: s.python("kit.models.restore('net@3')"))
case("python models.pull", lambda s: s.python(f"kit.datasets.pull('files', {str(s.folder / 'python')!r})"))
case("python read_folder", lambda s: has_all(s.python("sum(1 for _ in kit.read_folder('dataset:files'))"), s.size.files))
case("js ls", lambda s: s.javascript("Array.fromAsync(kit.ls('dataset:files/000'))"))
case("mcp list_datasets", lambda s: s.tool("list_datasets"))
case("mcp list_datasets: versions", lambda s: s.tool("list_datasets", name="net", models=True))
case("mcp list_folder", lambda s: s.tool("list_folder", path="dataset:files/000"))

case("ipfs-kit meta query", lambda s: s.kit("meta query name=net"))
case("ipfs-kit meta stat", lambda s: s.kit("meta stat"))
case("ipfs-kit meta sync", lambda s: s.kit("meta sync"))
case("ipfs-kit meta put", lambda s: s.kit(f"meta put {s.pins[1]} --tag noted"))
case("ipfs-kit meta get", lambda s: s.kit(f"meta get {s.pins[1]}"))
case("ipfs-kit meta rm", lambda s: s.kit(f"meta rm {s.pins[1]}"))
case("ipfs-kit meta export", lambda s: has_all(len(s.kit("meta export").splitlines()), s.size.versions))
case("GET /api/v2/meta/all", lambda s: has_all(len(list(s.pages("GET /api/v2/meta/all", "records"))), s.size.versions))
case("GET /api/v2/meta/query", lambda s: s.call("GET /api/v2/meta/query?q=name%3Dnet"))
case("python query", lambda s: s.python("len(kit.query('name=net', limit=10_000))"))
case("python query: all", lambda s: has_all(s.python("len(kit.query())"), s.size.versions))
case("js search", lambda s: s.javascript("kit.search('name=net')"))
case("mcp search", lambda s: s.tool("search", query="name=net"))
