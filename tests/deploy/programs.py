"""Runs the job of docs/guides/programs.md from outside the cluster, on the worker image, under Compose and the chart. Run by cluster.sh."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import specs
from containers import WAIT_SECONDS, Container, shell
from deployment import FOLDER, await_healthy, chart, kubernetes_network, passed, start, stop

ROOT = specs.DEPLOY.parent
HOME = FOLDER / "submitter"
TOOLS = FOLDER / "venv/bin"
PHOTOS = 6
VARIABLES = "IPFS_KIT_WORKER_IMAGE=ipfs-kit-worker\nIPFS_KIT_TASKS_PROGRAM_AUTHORS=any\n"
VALUES = ["worker.image=ipfs-kit-worker:1", "worker.settings.tasks.program_authors={any}"]
DRAW = f"""
from PIL import Image
for number in range({PHOTOS}):
    Image.effect_mandelbrot((1600, 1200), (-2, -1, 1 + number, 1), 30).convert("RGB").save(f"photos/{{number}}.jpg")
"""
SHELL_PROGRAM = """#!/bin/sh
python3 -c 'import multiprocessing; print(multiprocessing.Pool(2).map(abs, [-1, -2]))' >output/pool
ls /data/repo 2>output/repo || true
"""


def write_inputs() -> None:
    (HOME / "photos").mkdir(parents=True)
    shutil.copy(ROOT / "examples/resize.py", HOME)
    (HOME / "program.sh").write_text(SHELL_PROGRAM)
    subprocess.run([TOOLS / "python", "-c", DRAW], cwd=HOME, check=True)
    shell(f"""cd {HOME}; chmod +x program.sh; mkdir expected
        for photo in photos/*; do {TOOLS}/python resize.py $photo <$photo >expected/${{photo#*/}}; done""")


def contents(folder: Path) -> dict[str, bytes]:
    return {file.name: file.read_bytes() for file in folder.iterdir()}


def submit(master: Container, line: str) -> bytes:
    """As a user who has the binary, uv and the token, but no repo."""
    env = {
        "HOME": str(HOME),
        "PATH": f"{FOLDER}/image/rootfs/usr/bin:{os.defpath}",
        "IPFS_KIT_API_URL": f"{master.address}:5001",
        "IPFS_KIT_API_TOKEN_FILE": f"{FOLDER}/secrets/api-token",
        "UV": f"{TOOLS}/uv",
        "UV_OFFLINE": "1",
        "UV_FIND_LINKS": f"{FOLDER}/wheels",
    }
    return subprocess.check_output(line, shell=True, cwd=HOME, env=env, timeout=WAIT_SECONDS)


def run_jobs(name: str, members: list[Container]) -> None:
    master = members[0]
    worker = members[-1]
    await_healthy(members)
    assert worker.passes(["python3", "-c", "import zlib"]) and not worker.passes(["python3", "-c", "import PIL"])
    assert not master.passes(["sh", "-c", "true"])

    guide = (ROOT / "docs/guides/programs.md").read_text().splitlines()
    [line] = [line for line in guide if line.startswith("ipfs-kit job run --program ./resize.py --each")]
    submit(master, line)
    assert contents(HOME / "small") == contents(HOME / "expected")
    assert json.loads(submit(master, f"{line} --format json"))["reused"] == PHOTOS
    shutil.rmtree(HOME / "small")
    passed(f"{name}: the guide's job equals a local loop, and is reused")

    submit(master, f"ipfs-kit job run --program ./program.sh --over ./photos --chunk {PHOTOS} -o {name}")
    assert_sandboxed(HOME / name)
    passed(f"{name}: a shell script has a process pool, but not the repo")
    stop(members)


def assert_sandboxed(output: Path) -> None:
    found = contents(output)
    assert found["pool"] == b"[1, 2]\n" and b"Permission denied" in found["repo"], found


def run_under_seccomp() -> None:
    """Unlike `Container`, buildah applies an engine's default seccomp profile, which has to let the sandbox work."""
    os.chown(HOME, 65532, 65532)
    job = f"ipfs-kit job run --program ./program.sh --over ./photos --chunk {PHOTOS} -o engine"
    shell(f"""buildah --root {FOLDER}/images --runroot {FOLDER}/run --storage-driver vfs run --isolation chroot --cap-drop all \\
        --volume {HOME}:/mnt --workingdir /mnt worker -- sh -ec 'grep -q "^Seccomp:.2" /proc/self/status; ipfs-kit init; {job}'""")
    assert_sandboxed(HOME / "engine")
    passed("the sandbox works under an engine's seccomp profile")


def main() -> None:
    write_inputs()
    assert not any(spec.env.get("IPFS_KIT_TASKS_PROGRAM_AUTHORS") for spec in specs.compose(FOLDER)), "programs are off by default"

    network = kubernetes_network()
    (FOLDER / ".env").write_text(VARIABLES)
    run_jobs("Compose", start(specs.compose(FOLDER, variables=FOLDER / ".env"), network))
    run_jobs("chart", start(chart(*VALUES).pods(), network))
    run_under_seccomp()


if __name__ == "__main__":
    main()
