"""Every upload of a folder obeys its ignore files, as the command line does."""

from pathlib import Path

import pytest
from rig import THIS_PYTHON, Daemon

from ipfs_kit_sdk import IPFSClient

RULES = {".ipfsignore": "secrets.yaml\n*.log\ncache/\n", "sub/.ipfsignore": "/key.{pem,der}\n!kept.log\n", "cache/.ipfsignore": "!*\n"}
SENT = {"a.txt", "key.pem", "sub/kept.log", "sub/deep/key.pem"}
IGNORED = {"secrets.yaml", "run.log", "cache/entry", "sub/key.pem", "sub/secrets.yaml"}
NAMED = r"ignore rules: cache, run\.log, secrets\.yaml, sub/key\.pem, sub/secrets\.yaml$"


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return folder


def names(client, path):
    return {name for name, _ in client.read_folder(path)}


@pytest.fixture
def folder(tmp_path):
    return write(tmp_path / "folder", RULES | {name: name for name in SENT | IGNORED})


def test_add(client, master, folder):
    with pytest.warns(UserWarning) as warned:
        cid = client.add(folder)["cid"]
    assert names(client, cid) == SENT and cid == master.cli("add", "-rQ", folder)
    assert len(warned) == 1 and warned[0].message.args[0].endswith("sub/secrets.yaml")

    with pytest.warns(UserWarning, match=NAMED):
        assert names(client, client.add(folder, hidden=True)["cid"]) == SENT | {".ipfsignore", "sub/.ipfsignore"}


@pytest.mark.parametrize("rules", ["key[[:digit:]]", "key[![:alpha:]_]", "other\n\ufeffkey1", "key1\nkeyA\t"])
def test_rare_rules_match_as_in_the_command(client: IPFSClient, master: Daemon, tmp_path: Path, rules: str) -> None:
    write(tmp_path, {".ipfsignore": rules, "key1": "", "keyA": ""})
    with pytest.warns(UserWarning, match="ignore rules: key1$"):
        assert client.add(tmp_path)["cid"] == master.cli("add", "-rQ", tmp_path)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_rules_as_windows_saves_them(client: IPFSClient, master: Daemon, tmp_path: Path, encoding: str) -> None:
    write(tmp_path, {"größe": "", "run.log": "", "sent": ""})
    (tmp_path / ".ipfsignore").write_bytes("\ufeffgröße\r\n*.log\r\n".encode(encoding))

    with pytest.warns(UserWarning, match=r"ignore rules: größe, run\.log$"):
        assert client.add(tmp_path)["cid"] == master.cli("add", "-rQ", tmp_path)


def test_an_included_folder_obeys_the_rules_above(client: IPFSClient, master: Daemon, tmp_path: Path) -> None:
    write(tmp_path, {".ipfsignore": "*.pem", "sub/.ipfsignore": "!deep/", "sub/deep/key.pem": ""})
    with pytest.warns(UserWarning, match=r"ignore rules: sub/deep/key\.pem$"):
        assert client.add(tmp_path)["cid"] == master.cli("add", "-rQ", tmp_path)


def test_push(client, master, folder):
    cid = client.datasets.push("nested-rules", folder)["cid"]
    assert names(client, cid) == SENT | {".ipfsignore", "sub/.ipfsignore"}
    assert master.kit("dataset", "push", "nested-rules", folder)["cid"] == cid

    cid = client.datasets.push("own-rules", folder, ignore=["kept.log", "!sub/key.pem"])["cid"]
    assert names(client, f"{cid}/sub") == {".ipfsignore", "key.pem", "deep/key.pem"}


def test_job_inputs(client, worker, folder):
    with pytest.warns(UserWarning, match=NAMED):
        job = client.run_job("word-count", folder, glob="**")
    assert names(client, job["cid"]) == SENT


def test_a_program_obeys_gitignore_too(tmp_path):
    main = "import os\nprint(*sorted(name for name in os.listdir(os.path.dirname(__file__)) if name.endswith('.txt')))\n"
    files = {"main.py": main, ".gitignore": "token.txt", ".ipfsignore": "notes.txt"}
    program = write(tmp_path / "program", files | dict.fromkeys(["token.txt", "notes.txt", "words.txt"], "text"))

    with Daemon(tmp_path / "repo", **THIS_PYTHON) as node, IPFSClient(repo=node.repo, start=False) as client:
        job = client.run_job(over=write(tmp_path / "in", {"a": ""}), program=program, each=True)
        assert client.get(f"{job['cid']}/a") == b"words.txt\n"


@pytest.mark.parametrize("ending", ["", "/", "/*"])
def test_put(client, mfs, folder, tmp_path, ending):
    with pytest.warns(UserWarning, match=NAMED):
        mfs.put(f"{folder}{ending}", f"/{tmp_path.name}", recursive=True)
    assert names(client, mfs.ukey(f"/{tmp_path.name}")) == SENT | {".ipfsignore", "sub/.ipfsignore"}


def test_a_file_that_is_named_is_sent(client, mfs, folder):
    mfs.put(str(folder / "run.log"), "/named.log")
    assert mfs.cat("/named.log") == client.get(client.add(folder / "run.log")["cid"]) == b"run.log"


@pytest.mark.parametrize(
    "rules",
    [b"*.{pem", b"\xff\xff", b"*.log\n" + "key.pem".encode("utf-16-le"), b"#" * (2 << 20), None],
    ids=["invalid", "binary", "appended-utf16", "large", "dangling"],
)
def test_rules_that_cannot_be_read_stop_the_upload(client, folder, rules):
    file = folder / "sub/deep/.ipfsignore"
    file.write_bytes(rules) if rules else file.symlink_to("absent")

    for upload in (client.add, lambda path: client.datasets.push("unread-rules", path)):
        with pytest.raises(ValueError, match=r"sub/deep/\.ipfsignore"):
            upload(folder)
