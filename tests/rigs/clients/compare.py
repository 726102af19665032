"""compare.py OLD NEW: what a program written for the interface OLD misses in NEW. Exit status 1 if there is anything.

Each file maps the path of a name, parameter or key to any of these facts:

  is           a text that must stay the same, such as a position or a default
  takes        the types that callers may pass; more may be added
  gives        the types that callers may get; none may be added
  required_by  the path of the call or object that cannot do without it
"""

import json
import sys
from pathlib import Path


def changes(was, now):
    if "is" in was and was["is"] != now.get("is"):
        yield f"was {was['is']} and is {now.get('is')}"

    takes = set(now.get("takes", []))
    refused = set(was.get("takes", [])) - takes
    if refused and "any" not in takes:
        yield f"no longer takes {', '.join(sorted(refused))}"

    gave = set(was.get("gives") or ["any"])
    unexpected = set(now.get("gives", [])) - gave
    if unexpected and "any" not in gave:
        yield f"may now give {', '.join(sorted(unexpected))}"


def breaks(old, new):
    for path, was in old.items():
        for change in changes(was, new[path]) if path in new else ["is gone"]:
            yield f"{path} {change}"

    for path, now in new.items():
        if now.get("required_by") in old and "required_by" not in old.get(path, {}):
            yield f"{path} is now required"


old, new = (json.loads(Path(name).read_text()) for name in sys.argv[1:])
found = sorted(breaks(old, new))
print(*found, f"{len(old)} released items, {len(found)} breaking changes", sep="\n")
sys.exit(bool(found) or not old)
