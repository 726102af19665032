#!/usr/bin/env python3
"""Shows on a small library that api.py follows re-exports into other crates, and notices what is removed there."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

STORE = """
pub mod store {
    pub use repo::Repo;
    pub fn open() {}
    mod repo {
        #[derive(Clone)]
        pub struct Repo { pub size: u64 }
        impl Repo { pub fn close(&self) {} }
    }
}
"""
NODE = """
pub struct Node(pub store::Repo);
impl From<store::Repo> for Node { fn from(repo: store::Repo) -> Self { Node(repo) } }
"""
# A text in the lower crate, its replacement, and what the check has to report.
CHANGES = [
    ("pub fn open() {}", "", "store::open is gone"),
    ("pub fn close(&self) {}", "", "store::Repo::close is gone"),
    ("u64", "u32", "store::Repo::size has another type"),
    ("#[derive(Clone)]", "", "store::Repo no longer implements"),
]


def describe(folder, name, source, *flags):
    common = ["-", "--edition=2024", "--crate-type=lib", "--crate-name", name, "--out-dir", folder, "-L", folder, *flags]
    for tool in (["rustc", "--emit=metadata"], ["rustdoc", "-Zunstable-options", "--output-format=json"]):
        subprocess.run(tool + common, input=source, text=True, check=True, env=os.environ | {"RUSTC_BOOTSTRAP": "1"})


def split(folder, store):
    describe(folder, "lower", store)
    describe(folder, "ipfs_kit", "pub use lower::store;" + NODE, "--extern=lower")


def expect(old, new, code, text):
    check = subprocess.run([sys.executable, Path(__file__).with_name("api.py"), old, new], capture_output=True, text=True)
    assert check.returncode == code and text in check.stdout, (text, check)


with tempfile.TemporaryDirectory() as old, tempfile.TemporaryDirectory() as new:
    describe(old, "ipfs_kit", STORE + NODE)
    split(new, STORE)
    expect(old, new, 0, "missing: 0")

    for text, replacement, report in CHANGES:
        split(new, STORE.replace(text, replacement))
        expect(old, new, 1, report)

    Path(new, "lower.json").unlink()
    expect(old, new, 1, "store::Repo is gone")
print("the API check notices changes behind re-exports")
