"""Mixes real CIDs and IDs into generated requests, so that successful replies are compared with their schemas too."""

import os
from collections import Counter

import schemathesis

CID, TASK, PEER = (os.environ[name] for name in ("CID", "TASK", "PEER"))
REAL = {
    "arg": CID,
    "cid": CID,
    "cids": [CID],
    "input": CID,
    "over": CID,
    "records": [{"cid": CID, "tags": ["a"], "properties": {"n": 1}}],
    "id": TASK,
    "member": PEER,
    "peer": "12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8",
    "kind": "noop",
    "key": "pins.max_copies",
    "value": "5",
}
calls = Counter()


@schemathesis.hook
def before_call(_context, case, _kwargs):
    calls[case.operation.label] += 1
    for part in (case.query, case.body):
        if not isinstance(part, dict):
            continue
        if calls[case.operation.label] % 2:
            part.update({name: value for name, value in REAL.items() if name in part})
        # A generated wait would last for hours, and a generated limit would be reached.
        if str(part.get("wait_ms")).isdigit():
            part["wait_ms"] = int(part["wait_ms"]) % 50
        if isinstance(part.get("timeout_ms"), int) and 0 <= part["timeout_ms"] < 20_000:
            part["timeout_ms"] += 20_000
        # An import must not read a generated folder or call a generated host.
        if "from" in part:
            part["from"] = {"export": os.path.abspath("export")}


@schemathesis.hook
def after_call(_context, case, response):
    with open("calls", "a") as file:
        print(case.operation.label, response.status_code, file=file)
