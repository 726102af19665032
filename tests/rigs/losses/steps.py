"""A node with a tier, and ways to damage its objects."""

import json
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

from garage import Bucket, Node, random_file
from tier_steps import DIGESTS, add, alerts, reads

# Three leaves and a root.
FILE_BYTES = 600_000
Case = Callable[[Bucket], None]


class Cases(list[Case]):
    def add(self, case: Case) -> Case:
        self.append(case)
        return case


class Tiered(Node):
    """A repo with the tier `cold`. It has no memory cache, which would hide a loss from reads."""

    def __init__(self, s3: Bucket, name: str = "node", **settings: Any) -> None:
        if s3.ca_file:
            settings["tier_ca_file"] = s3.ca_file
        super().__init__(name, cache_memory_size=0, **settings)
        self.use(s3)

    def tier_add(self, s3: Bucket) -> str:
        return f"tier add cold s3://{s3.bucket}/{self.prefix} --endpoint {s3.endpoint} --region garage"

    def use(self, s3: Bucket) -> None:
        self.folder = f"{self.prefix}/{self.json(self.tier_add(s3))['folder']}"
        self.s3 = s3

    def tier(self) -> Any:
        return self.json("tier ls")["tiers"][0]

    def archive(self, what: str = "--all") -> str:
        """Returns the key of the new pack."""
        before = self.s3.objects(self.folder)
        self.ok(f"tier archive {what}")
        [pack] = self.s3.objects(self.folder).keys() - before.keys()
        return pack

    def add_archived(self, flags: str = "") -> tuple[str, str]:
        """Pins a new `file`, and returns its CID and the key of its pack."""
        cid = add(self, FILE_BYTES, flags)
        return cid, self.archive(cid)

    def add_folder(self, names: list[str], size: int = FILE_BYTES) -> str:
        """Pins `folder` with these new files."""
        digests = {}
        for name in names:
            Path("folder", name).parent.mkdir(parents=True, exist_ok=True)
            digests[name] = random_file(f"folder/{name}", size)

        root = self.ok("add -Qr folder")
        DIGESTS.update({f"{root}/{name}": digest for name, digest in digests.items()})
        return root

    def failure(self, line: str) -> Any:
        """The JSON of a command that has to exit with 1."""
        done = self.run(f"{line} --format json")
        assert done.returncode == 1, f"{line} exits with {done.returncode}: {done.stdout[-500:]!r} {done.stderr.decode()}"
        return json.loads(done.stdout)

    def pins(self) -> set[str]:
        return set(self.ok("pin ls --type recursive -q").split())

    def is_sound(self, *paths: str) -> None:
        """These files read, and neither an alert nor a full check finds fault."""
        reads(self, *paths)
        assert not alerts(self), self.ok("tier status")
        self.ok("tier check --read-data 100")

    def snapshot(self, name: str) -> None:
        shutil.copytree(self.name, name)

    def roll_back(self, snapshot: str) -> None:
        """The repo's folder itself stays, as on a restored or cloned disk."""
        subprocess.run(["find", self.name, "-mindepth", "1", "-delete"], check=True)
        shutil.copytree(snapshot, self.name, dirs_exist_ok=True)


def recovered(s3: Bucket, lost: Tiered, name: str = "new") -> Tiered:
    """A new node that has recovered everything from the present folder of `lost`, and has collected its garbage."""
    new = Tiered(s3, name)
    new.ok(f"tier recover cold --from {lost.tier()['folder']}")
    new.ok("repo gc")
    return new


def flip_byte(s3: Bucket, pack: str, file: str = "file") -> None:
    """Damages the first leaf of a file. The pack keeps its size."""
    data = bytearray(s3.call("GET", pack).read())
    data[data.index(Path(file).read_bytes()[:64])] ^= 1
    s3.put({pack: bytes(data)})


def missing_paths(pins: list[Any]) -> dict[str, list[str]]:
    return {pin["cid"]: sorted(pin["missing"]) for pin in pins}
