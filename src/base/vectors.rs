//! Finds published test vectors, which are not in this repository.

use std::path::PathBuf;

/// The directory of published vectors with this name, in `IPFS_KIT_VECTORS`; `None`, with a
/// message, if that is not set. A missing directory is an error, not a reason to skip.
pub(crate) fn published(name: &str) -> Option<PathBuf> {
    let named = std::env::var_os("IPFS_KIT_VECTORS").map(PathBuf::from);
    let beside = || PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../shared/vectors"));
    let dir = named.clone().unwrap_or_else(beside).join(name);
    if dir.is_dir() {
        return Some(dir);
    }
    assert!(
        named.is_none(),
        "IPFS_KIT_VECTORS: there is no folder {}; docs/internals/testing.md says how to make it",
        dir.display()
    );
    loudly(&format!(
        "SKIPPED: no published vectors at {}; docs/internals/testing.md says how to get them",
        dir.display()
    ));
    None
}

/// Writes to standard error directly, because `cargo test` captures the output of passing tests.
pub(crate) fn loudly(text: &str) {
    use std::io::Write;
    // `.ci/run` repeats such lines in its summary. One write keeps the output of other tests out of
    // it.
    let line = format!(
        "\nLOUD  {}: {text}\n",
        std::thread::current().name().unwrap_or("a test")
    );
    let _ = std::io::stderr().write_all(line.as_bytes());
}
