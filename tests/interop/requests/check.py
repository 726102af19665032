"""Calls a daemon with requests:  check.py CHECK PORT [ARGUMENT]"""

import json
import sys

import requests

API = f"http://127.0.0.1:{sys.argv[2]}/api/v0/"


def call(method, path, arg=None, **more):
    response = requests.request(method, API + path, params={"arg": arg}, timeout=300, **more)
    assert response.ok, f"{method} {path}: {response.status_code} {response.text}"
    return response


def lines(response):
    return [json.loads(line) for line in response.text.splitlines()]


def endpoints(other):
    file, folder = (line["Hash"] for line in lines(call("POST", "add?pin=false", files={"file": ("folder/a", b"text")})))
    assert call("GET", "cat", file).content == b"text"
    assert call("GET", "ls", folder).json()["Objects"][0]["Links"][0]["Hash"] == file
    call("POST", "pin/add", folder)
    assert folder in call("GET", "pin/ls").json()["Keys"]
    call("POST", "pin/rm", folder)
    assert folder not in call("GET", "pin/ls").json()["Keys"]
    call("POST", "swarm/connect", other)
    assert other.endswith(call("GET", "swarm/peers").json()["Peers"][0]["Peer"])
    name = call("POST", "name/publish", folder).json()["Name"]
    assert call("GET", "name/resolve", name).json()["Path"] == f"/ipfs/{folder}"
    assert call("POST", "cluster/pin/add?replication=1", f"{folder}/a").json()["cids"] == [file]
    assert call("GET", "cluster/pins").json()["cids"] == [file]
    for arg in (file, None):
        (pin,) = call("GET", "cluster/status", arg).json()["pins"]
        assert (pin["cid"], pin["target"]) == (file, 1), pin
    assert call("GET", "cluster/peers").json()[0]["role"] == "master"
    call("POST", "cluster/pin/rm", file)
    assert call("POST", "cluster/pins").json()["cids"] == []


def browsers():
    for headers in ({"Origin": "https://example.org"}, {"Sec-Fetch-Site": "cross-site"}, {"User-Agent": "Mozilla/5.0"}):
        assert requests.get(API + "pin/ls", headers=headers, timeout=60).status_code in (403, 405), headers
    for path in ("pin/add", "cluster/pin/add", "shutdown"):
        assert requests.get(API + path, timeout=60).status_code == 405, path


def many_files():
    names = [f"{'folder' * 20}/{n:06}" for n in range(100_000)]
    added = lines(call("POST", "add", files=[("file", (name, name)) for name in names]))
    assert [line["Name"] for line in added[:-1]] == names


def progress():
    size = 64 << 20
    form = requests.Request("POST", API, files={"file": bytes(size)}).prepare()
    # With a length, and in chunks.
    for body in (form.body, iter([form.body])):
        events = lines(call("POST", "add?progress=true", data=body, headers={"Content-Type": form.headers["Content-Type"]}))
        assert events[-2]["Bytes"] == size and "Hash" in events[-1], events[-2:]


globals()[sys.argv[1]](*sys.argv[3:])
