#!/usr/bin/env python3
"""Libraries travel with the job: the guide's line with Pillow from PyPI, and the rest with wheels that are made here.

    libraries.py [CASE…]

UV names uv; by default it is installed from PyPI. The case `released_results` needs release 0.3.0 in IPFS_KIT_RELEASED.
"""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from daemons import THIS_PYTHON
from garage import KIT, MIB, TARGET, Node, eventually, scope
from package_index import Index, build_wheel

ROOT = Path(__file__).resolve().parents[2]
RELEASED = os.path.abspath(os.environ.get("IPFS_KIT_RELEASED", ""))
UV_VERSION = "0.14.0"
SCRIPT = '# /// script\n# dependencies = ["greeting"]\n# ///\nimport greeting\ngreeting.main()\n'


def installed_uv() -> str:
    venv = TARGET / f"ci-tools/uv-{UV_VERSION}"
    if not (venv / "bin/uv").exists():
        subprocess.run([sys.executable, "-m", "venv", venv], check=True)
        subprocess.run([venv / "bin/pip", "install", "-q", f"uv=={UV_VERSION}"], check=True)
    return str(venv / "bin/uv")


UV = os.environ.get("UV") or installed_uv()


def write(name: str, text: str, encoding: str = "utf-8") -> None:
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_bytes(text.encode(encoding))


def wheel(version: int, tag: str = "py3-none-any") -> str:
    """Writes the package `greeting`, whose command `greet` prints its version."""
    path = f"wheels/greeting-{version}-{tag}.whl"
    os.makedirs("wheels", exist_ok=True)
    Path(path).write_bytes(build_wheel("greeting", version, "hello", tag))
    return path


def submitter(name: str, **settings: object) -> Node:
    """A node whose commands have uv, and this user's settings for it."""
    node = Node(name, **settings).start()
    own = {key: value for key, value in os.environ.items() if not key.startswith("IPFS_KIT_")}
    node.env = own | node.env | {"UV": UV, "UV_PYTHON": sys.executable}
    return node


def alone(name: str = "node") -> Node:
    """A submitter that runs its own jobs, and finds only the wheels of this rig."""
    wheel(1)
    write("in/a", "a")
    write("uv.toml", '[pip]\nno-index = true\nfind-links = ["wheels"]\n')
    return submitter(name, tasks_program_authors="self")


def result(node: Node, program: str) -> str:
    node.ok(f"job run --parallel 0 --each --over ./in -o out --program {program}")
    return Path("out/a").read_text().strip()


def join(master: Node, name: str, python: str = "") -> Node:
    token = master.json("cluster token create --role worker")["token"]
    address = f"/ip4/127.0.0.1/tcp/{master.swarm.split(':')[1]}/p2p/{master.json('id')['id']}"
    worker = Node(name, tasks_program_authors="any", tasks_labels=name)
    if python:
        worker.env |= {"PATH": f"{python}/bin:{os.environ['PATH']}", "IPFS_KIT_TASKS_PROGRAM_READ": python}
    worker.start("--role", "worker", "--join", address, "--token", token)
    master.ok(f"task submit noop --needs {name} --wait")
    return worker


def guide() -> None:
    master = submitter("master")
    master.ok("cluster init")
    workers = [join(master, name) for name in ("one", "two")]
    shutil.copy(ROOT / "examples/resize.py", ".")
    for number in range(4):
        write(f"photos/{number}.ppm", "P6 512 128 255\n" + str(number) * (512 * 128 * 3))

    lines = (ROOT / "docs/guides/programs.md").read_text().splitlines()
    [line] = [line.removeprefix("ipfs-kit ") for line in lines if line.startswith("ipfs-kit job run --program ./resize.py --each")]
    master.ok(line)
    for number in range(4):
        assert Path(f"small/{number}.ppm").read_text() == "P6\n256 64\n255\n" + str(number) * (256 * 64 * 3)

    without_daemon = master.env | {"IPFS_KIT_PATH": os.path.abspath("laptop")}
    shutil.rmtree("small")
    subprocess.run([KIT, *line.split()], env=without_daemon, check=True, stdout=subprocess.DEVNULL)
    assert len(os.listdir("small")) == 4

    # Later jobs resolve nothing, also with other arguments.
    master.env["UV"] = "/bin/false"
    assert master.json(line)["reused"] == 4
    for worker in workers:
        job = master.ok(f"job run --program ./resize.py --arg --size=8 --each --over ./photos --detach --needs {worker.name}")
        master.ok(f"job wait {job} -o {worker.name}.out")
        assert Path(f"{worker.name}.out/0.ppm").read_text().startswith("P6\n8 2\n")
        assert len(list(Path(worker.name).glob("scratch/cache/*/files/PIL/__pycache__/Image.*.pyc"))) == 1


def stable_cids() -> None:
    first = alone("first")
    write("greet.py", SCRIPT)
    cid = first.json("job pack greet.py")["cid"]

    second = alone("second")
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", "other python"], check=True)
    second.env |= {"UV_PYTHON": os.path.abspath("other python/bin/python"), "UV_COMPILE_BYTECODE": "1", "UV_LINK_MODE": "symlink"}
    assert second.ok("job pack greet.py") == cid
    assert result(second, cid) == "hello 1"


def requirements() -> None:
    node = alone()
    write("p/main", "#!/bin/sh\ngreet\n")
    write("all.txt", "-r base.txt\n")
    for version in 1, 2:
        wheel(version)
        write("base.txt", f"greeting=={version}\n")
        for file in "base.txt", "all.txt":
            assert result(node, f"./p --requirements {file} --reuse") == f"hello {version}"

    write("windows.py", SCRIPT.replace("\n", "\r\n"), "utf-8-sig")
    write("windows.txt", "greeting<2\r\n", "utf-16")
    assert result(node, "./windows.py") == "hello 2"
    assert result(node, "./windows.py --requirements windows.txt") == "hello 1"

    write("typo.py", SCRIPT.replace("greeting", "greting"))
    node.fails("job pack typo.py", "greting")
    node.env["UV"] = "./no-uv"
    node.fails("job pack typo.py", "pip install uv")


def with_indexes() -> tuple[Node, str]:
    """A submitter whose default index has versions 1, 2 and 5, and the URL of a team's index with 1 and 3."""
    public = Index("public")
    public.publish(1, 2, 5)
    team = Index("team")
    team.publish(1, 3)
    write("in/a", "a")
    write("system/uv/uv.toml", f'[[index]]\nurl = "{public.url}"\ndefault = true\n')

    # As `uv run` does, jobs choose the libraries of these scripts for this Python and later ones.
    node = Node("node", tasks_program_authors="self")
    node.env |= THIS_PYTHON
    node.start()
    node.env |= {"UV": UV, "UV_PYTHON": sys.executable, "HOME": os.path.abspath("home"), "XDG_CONFIG_DIRS": os.path.abspath("system")}
    return node, team.url


def script(name: str, metadata: str) -> None:
    lines = "".join(f"# {line}\n" for line in metadata.splitlines())
    write(name, SCRIPT.replace("# ///\n", f"{lines}# ///\n"))


def uv(node: Node, line: str) -> str:
    """Runs uv without its cache, whose environments would keep their versions."""
    return subprocess.check_output([UV, "--quiet", "--no-cache", *line.split()], env=node.env, text=True).strip()


def assert_as_uv_run(node: Node, program: str, expected: str) -> None:
    found = {"job": result(node, f"{program} --reuse"), "uv run": uv(node, f"run {program}")}
    assert set(found.values()) == {expected}, (expected, found)


def only_from(url: str) -> str:
    return f'[[tool.uv.index]]\nname = "team"\nurl = "{url}"\nexplicit = true\n[tool.uv.sources]\ngreeting = {{index = "team"}}\n'


def script_settings() -> None:
    node, team = with_indexes()
    private = Index("private", login="me:word")
    private.publish(4)
    node.env |= {"UV_INDEX_TEAM_USERNAME": "me", "UV_INDEX_TEAM_PASSWORD": "word", "UV_NO_CACHE": "1"}

    for metadata, expected in [
        ("", "public 5"),
        (f'[[tool.uv.index]]\nurl = "{team}"', "team 3"),
        (only_from(private.url), "private 4"),
        (f'[tool.uv]\nextra-index-url = ["{private.url.replace("//", "//me:word@")}"]', "private 4"),
        ('[tool.uv]\nexclude-newer = "2003-01-01T00:00:00Z"', "public 2"),
        ('tool = {uv = {resolution = "lowest-direct"}}', "public 1"),
        ('[tool.uv]\noverride-dependencies = ["greeting==2"]', "public 2"),
        (f'[tool.uv.sources]\ngreeting = {{path = "../{wheel(7)}"}}', "hello 7"),
    ]:
        script("p/x.py", metadata)
        assert_as_uv_run(node, "./p/x.py", expected)
    assert os.listdir("p") == ["x.py"]

    write("more.txt", "greeting")
    node.fails("job pack p/x.py --requirements more.txt", "cannot be combined")
    write("p/x.py", f"#!/usr/bin/env -S uv run --index {team} --script\n{SCRIPT}")
    node.fails("job pack p/x.py", "cannot apply `--index`")


def script_locks() -> None:
    node, _ = with_indexes()
    script("p/main.py", "")
    assert result(node, "./p/main.py") == "public 5"
    for version in 1, 2:
        uv(node, f"lock --script p/main.py --upgrade-package greeting=={version}")
        assert_as_uv_run(node, "./p/main.py", f"public {version}")
    assert result(node, "./p") == "public 2"

    lock = Path("p/main.py.lock").read_text()
    write("p/main.py", SCRIPT.replace('"greeting"', '"greeting>2"'))
    node.fails("job pack p/main.py", "needs to be updated")
    node.env["UV_FROZEN"] = "1"
    assert_as_uv_run(node, "./p/main.py", "public 2")
    assert Path("p/main.py.lock").read_text() == lock


def projects() -> None:
    node, team = with_indexes()
    project = '[project]\nname = "p"\nversion = "1"\nrequires-python = ">=3.8"\ndependencies = ["greeting"]\n'
    write("greet", "#!/bin/sh\ngreet\n")
    program = "./greet --requirements all/p/pyproject.toml"

    write("all/p/pyproject.toml", f'{project}[[tool.uv.index]]\nurl = "{team}"\n')
    assert result(node, program) == "team 3"
    assert os.listdir("all/p") == ["pyproject.toml"]
    uv(node, "lock --project all/p --upgrade-package greeting==1")
    assert result(node, program) == "team 1"

    os.remove("all/p/uv.lock")
    write("all/p/pyproject.toml", project)
    write("all/pyproject.toml", '[tool.uv.workspace]\nmembers = ["p"]\n')
    uv(node, "lock --project all --upgrade-package greeting==2")
    assert result(node, program) == "public 2"

    write("list/requirements.txt", "greeting\n")
    write("list/uv.toml", f'index = [{{url = "{team}"}}]\n')
    assert result(node, "./greet --requirements list/requirements.txt") == "team 3"

    # A project's overrides do not apply to its scripts, but its indexes do.
    script("q/x.py", "")
    write("q/pyproject.toml", f'{project}[tool.uv]\noverride-dependencies = ["greeting==1"]\nindex = [{{url = "{team}"}}]\n')
    assert_as_uv_run(node, "./q/x.py", "team 3")
    write("q/pyproject.toml", '[tool.uv]\nresolution = "misspelt"\n')
    node.fails("job pack q/x.py", "ignored settings")


def cached_resolutions() -> None:
    node, team = with_indexes()
    script("p/x.py", "")
    cid = node.ok("job pack p/x.py")

    # The remembered CID needs no uv, but is of no use once its blocks are gone.
    node.env["UV"] = "/bin/false"
    assert node.ok("job pack p/x.py") == cid
    node.env["UV"] = UV
    node.kill()
    node.start().ok("repo gc")
    node.fails(f"block stat --offline {cid}", cid)
    assert node.ok("job pack p/x.py") == cid

    for file in "home/.config/uv/uv.toml", "uv.toml", "p/uv.toml", "named.toml":
        if file == "named.toml":
            node.env["UV_CONFIG_FILE"] = file
        for resolution, expected in ("lowest", "team 1"), ("highest", "team 3"):
            write(file, f'resolution = "{resolution}"\nindex = [{{url = "{team}"}}]\n')
            assert_as_uv_run(node, "./p/x.py", expected)

    write("named.toml", 'no-index = true\nfind-links = ["wheels"]\n')
    for version in 1, 2:
        wheel(version)
        assert_as_uv_run(node, "./p/x.py", f"hello {version}")

    del node.env["UV_CONFIG_FILE"]
    node.env["UV_CONSTRAINT"] = "limits.txt"
    for version in 1, 3:
        write("limits.txt", f"greeting=={version}")
        assert result(node, "./p/x.py") == f"team {version}"
    node.fails("job pack p/x.py --requirements limits.txt", "different settings")


def mixed_workers() -> None:
    master = alone()
    master.ok("cluster init")
    join(master, "native")

    # It describes itself as the Python of another machine, and can run nothing.
    description = json.dumps([{"version": [3, 8, 10], "platform": "aarch64-manylinux_2_31"}, "/bin/false"])
    write("foreign/bin/python3", f"#!/bin/sh\necho '{description}'\n")
    os.chmod("foreign/bin/python3", 0o755)
    join(master, "arm", python=os.path.abspath("foreign"))

    wheel(2, "cp38-cp38-manylinux_2_28_aarch64")
    write("greet.py", SCRIPT)
    assert "greeting-2.dist-info" in master.ok(f"ls {master.ok('job pack greet.py')}/python-3.8-aarch64-manylinux_2_31")

    # With settings, uv chooses for this machine's Python and later ones, unless the script says otherwise.
    wheel(3, "cp38-cp38-manylinux_2_28_aarch64")
    settings = f'[tool.uv]\nno-index = true\nfind-links = ["{os.path.abspath("wheels")}"]'
    script("own.py", settings)
    assert b"set `requires-python`" in master.run("job pack own.py").stderr
    script("own.py", f'requires-python = ">=3.8"\n{settings}')
    assert "greeting-3.dist-info" in master.ok(f"ls {master.ok('job pack own.py')}/python-3.8-aarch64-manylinux_2_31")

    write("greet.py", SCRIPT.replace("# dep", '# requires-python = ">=3.9"\n# dep'))
    for number in range(6):
        write(f"in/{number}", "")
    done = master.run("job run --program ./greet.py --each --chunk 1 --over ./in -o out")
    assert done.returncode == 0 and b"skipping the workers with Python 3.8.10" in done.stderr, done
    assert {file.read_text() for file in Path("out").iterdir()} == {"hello 1\n"}


def full_disk() -> None:
    if subprocess.run(["unshare", "-rm", "true"]).returncode != 0:
        print("LOUD  the cache of tasks was NOT tried on a full disk: 'unshare -rm' is refused here")
        return
    subprocess.run(["unshare", "-rm", sys.executable, ROOT / "tests/rigs/libraries.py", "on_small_disk"], check=True)


def on_small_disk() -> None:
    os.mkdir("disk")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", "disk"], check=True)
    try:
        node = alone("disk/node")
        write("count", "#!/bin/sh\ncat input/model/* | wc -c\n")

        # Equal files share their blocks, so only the unpacked copy is large.
        write("part", "0" * MIB)
        part = node.json("add part")["cid"]
        models = {}
        for count in 32, 33, 70:
            links = [{"Hash": {"/": part}, "Name": f"{number:02}", "Tsize": MIB} for number in range(count)]
            write("model.json", json.dumps({"Data": {"/": {"bytes": "CAE"}}, "Links": links}))
            models[count] = node.ok("dag put --store-codec dag-pb model.json")

        node.fails(f"job run --parallel 0 --over ./in --program ./count --with model={models[70]}", "MiB free, with")
        for count in 32, 33:
            assert result(node, f"./count --with model={models[count]}") == str(count * MIB)
        eventually("the cache gives its space back", lambda: not os.listdir("disk/node/scratch/cache"))
    finally:
        subprocess.run(["umount", "--lazy", "disk"], check=True)


def released_results() -> None:
    """Release 0.3.0 cached an incomplete result for this program."""
    node = Node("node", RELEASED)
    write("in/a", "")
    write("both", "#!/bin/sh\necho first; echo second >/dev/stdout\n")

    job = "job run --program ./both --each --reuse --over ./in -o out"
    assert [node.json(job)["reused"] for _ in range(2)] == [0, 1]
    assert Path("out/a").read_text() == "second\n"

    node.program = KIT
    assert [node.json(job)["reused"] for _ in range(2)] == [0, 1]
    assert Path("out/a").read_text() == "first\nsecond\n"


if __name__ == "__main__":
    os.environ |= {"UV": UV, "IPFS_KIT_BIN": KIT}
    choices_of_uv = ["script_settings", "script_locks", "projects", "cached_resolutions"]
    for case in sys.argv[1:] or ["guide", "stable_cids", "requirements", *choices_of_uv, "mixed_workers", "full_disk"]:
        with scope():
            globals()[case]()
        print(f"ok    {case}", flush=True)
