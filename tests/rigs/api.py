#!/usr/bin/env python3
"""api.py OLD NEW: what a program written for OLD misses in NEW, two folders with the output of
`rustdoc --output-format json` for each crate of the workspace.

Items may move, also to other crates, and be renamed as long as the old names lead there, by `pub use` or a type alias.
Compared are signatures, fields, variants, methods and implemented traits. Exit status 1 when ACCEPTED does not cover all.
cargo-semver-checks cannot replace this: it does not compare the types of fields and parameters, and exempts hidden items.
"""
import json, sys

from rustdoc import Workspace

NEW = "is new where all had to be named"

# What may grow: public by accident, and not meant for users, as the documentation of each says. The next major
# version makes these private and empties this list.
ACCEPTED = (
    "cluster::rpc::Ask::",  # requests between members
    "cluster::rpc::Answer::",  # and their responses
    "cluster::rpc::RpcRequest::",  # the same two, by their later names
    "cluster::rpc::RpcResponse::",
    "cluster::state::Command::",  # entries of the log
)


def kind_of(item):
    return next(iter(item["inner"].items()))


class Crate:
    def __init__(self, folder):
        workspace = Workspace(folder, "ipfs_kit")
        self.index, self.foreign = workspace.index, workspace.foreign
        self.items = {}  # by public path; None is an item of a dependency
        self.names = {}  # of items in types, by id; the same in both crates
        self.walk(self.item(workspace.root), "", ())

    def item(self, id):
        return self.index.get(str(id))

    def named(self, ids):
        return {item["name"]: item for item in map(self.item, ids) if item}

    def walk(self, module, path, above):
        if module["id"] in above:
            return
        for item in map(self.item, kind_of(module)[1]["items"]):
            if not item or item["visibility"] != "public":
                continue
            (kind, inner), name, below = kind_of(item), item["name"], path
            if kind == "use":
                item, name = self.item(inner["id"]), inner["name"]
            if item and kind_of(item)[0] == "module":
                below += "" if kind == "use" and inner["is_glob"] else f"{name}::"
                self.walk(item, below, (*above, module["id"]))
            else:
                self.items[path + name] = item

    def behind(self, alias):
        """The type an alias stands for, when it is one of this crate."""
        while alias and kind_of(alias)[0] == "type_alias":
            alias = self.item(kind_of(alias)[1]["type"].get("resolved_path", {}).get("id"))
        return alias

    def plain(self, part):
        """A type or bound without names of lifetimes, and with one name for each item."""
        if isinstance(part, list):
            return [self.plain(one) for one in part if not self.is_lifetime(one)]
        if not isinstance(part, dict):
            return part
        if "id" in part and "path" in part:
            private = self.foreign.get(part["id"], "private")
            return [self.names.get(part["id"], private), self.plain(part.get("args"))]
        # An `impl Trait` is a parameter that is called by its own text.
        left_out = ("lifetime", "name") if "'is_synthetic': True" in str(part.get("kind")) else ("lifetime",)
        return {key: self.plain(one) for key, one in part.items() if key not in left_out}

    @staticmethod
    def is_lifetime(part):
        return isinstance(part, dict) and (
            part.keys() in ({"lifetime"}, {"outlives"}) or "lifetime" in (part.get("kind") or ()))


class Comparison:
    def __init__(self, old, new):
        self.old, self.new, self.missing, seen = old, new, set(), set()
        pairs = []
        for path, was in sorted(old.items.items(), key=lambda pair: (pair[0].count("::"), pair[0])):
            if path not in new.items:
                self.miss(path, "is gone")
            elif was and not new.items[path]:
                self.miss(path, "is now an item of a crate that is not described")
            elif was:
                now = new.items[path]
                if kind_of(was)[0] != "type_alias" and kind_of(now)[0] == "type_alias":
                    now = new.behind(now) or now
                    shape = kind_of(was)[1].get("kind")
                    if shape == "unit" or "tuple" in (shape or ()) and None not in shape["tuple"]:
                        self.miss(path, "is an alias, which builds no value: `pub use` does")
                new.names.setdefault(now["id"], old.names.setdefault(was["id"], path))
                pairs.append((path, was, now))
        for path, was, now in pairs:
            if (was["id"], now["id"]) not in seen:
                seen.add((was["id"], now["id"]))
                self.item(path, was, now)

    def miss(self, path, what):
        self.missing.add(f"{path} {what}")

    def same(self, path, what, was, now):
        was, now = self.old.plain(was), self.new.plain(now)
        if was != now:
            self.miss(path, f"has another {what}: {json.dumps(was)} became {json.dumps(now)}")

    def item(self, path, was, now):
        (kind, before), (other, after) = kind_of(was), kind_of(now)
        if kind != other:
            return self.miss(path, f"was a {kind} and is a {other}")
        complete = "non_exhaustive" not in was["attrs"]
        if complete and "non_exhaustive" in now["attrs"]:
            self.miss(path, "became non-exhaustive")
        if kind == "struct_field":
            return self.same(path, "type", before, after)
        if "generics" in before:
            self.same(path, "list of parameters", before["generics"], after["generics"])
        if kind == "function":
            types = lambda sig: [[type for _, type in sig["inputs"]], sig["output"]]
            self.same(path, "signature", types(before["sig"]), types(after["sig"]))
            self.same(path, "way to be called", before["header"],
                      {**after["header"], "is_const": before["header"]["is_const"] and after["header"]["is_const"]})
        elif kind in ("struct", "variant"):
            self.fields(path, before["kind"], after["kind"], complete)
        elif kind == "enum":
            self.members(path, before["variants"], after["variants"], complete)
        elif kind == "trait":
            self.members(path, before["items"], after["items"], False)
            open_ = lambda crate, ids: [id for id in ids if not self.has_default(crate.item(id))]
            self.members(path, open_(self.old, before["items"]), open_(self.new, after["items"]), True)
        elif "type" in before:
            self.same(path, "type", before["type"], after["type"])
        if "impls" in before:
            auto = "hidden" not in str(now["attrs"])  # else rustdoc leaves them out
            (own, traits), (own_now, traits_now) = self.impls(self.old, before, auto), self.impls(self.new, after, auto)
            self.members(path, own, own_now, False)
            for trait in traits - traits_now:
                self.miss(path, f"no longer implements {trait}")

    @staticmethod
    def has_default(item):
        kind, inner = kind_of(item)
        return inner[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]]

    def fields(self, path, before, after, complete):
        parts = lambda kind: next(iter(kind.items())) if isinstance(kind, dict) else (kind, [])
        (shape, before), (other, after) = parts(before), parts(after)
        if shape != other:
            self.miss(path, f"was {shape} and is {other}")
        elif shape == "tuple":
            if complete and None not in before and len(before) != len(after):
                self.miss(path, f"had {len(before)} fields and has {len(after)}")
            for number, (was, now) in enumerate(zip(before, after)):
                if was is not None and now is not None:
                    self.item(f"{path}::{number}", self.old.item(was), self.new.item(now))
                elif was is not None:
                    self.miss(f"{path}::{number}", "is private")
        elif before:
            complete = complete and not before["has_stripped_fields"]
            self.members(path, before["fields"], after["fields"], complete)
            if complete and after["has_stripped_fields"]:
                self.miss(path, "has private fields")

    def members(self, path, before, after, complete):
        """Compares by name; nothing may be new where users had to name all there was."""
        before, after = self.old.named(before), self.new.named(after)
        for name, was in before.items():
            if name in after:
                self.item(f"{path}::{name}", was, after[name])
            else:
                self.miss(f"{path}::{name}", "is gone")
        if complete:
            for name in after.keys() - before.keys():
                self.miss(f"{path}::{name}", NEW)

    @staticmethod
    def impls(crate, inner, auto):
        own, traits = [], set()
        for impl in (kind_of(item)[1] for item in map(crate.item, inner["impls"]) if item):
            if not impl["trait"]:
                own += [id for id in impl["items"] if crate.item(id) and crate.item(id)["visibility"] == "public"]
            elif not impl["blanket_impl"] and not impl["is_negative"] and (auto or not impl["is_synthetic"]):
                traits.add(json.dumps(crate.plain(impl["trait"])))
        return own, traits


missing = sorted(Comparison(Crate(sys.argv[1]), Crate(sys.argv[2])).missing)
told = [line for line in missing if not (line.startswith(ACCEPTED) and line.endswith(NEW))]
print(*told, f"missing: {len(told)}, and {len(missing) - len(told)} that are accepted", sep="\n")
sys.exit(bool(told))
