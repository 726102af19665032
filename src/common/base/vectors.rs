//! Finds published test vectors, which are not in this repository.

use std::path::PathBuf;

/// The directory of published vectors with this name. If it is missing, the test is reported as
/// skipped, unless `IPFS_KIT_VECTORS` is set: then it fails.
pub(crate) fn published(name: &str) -> Option<PathBuf> {
    let configured = std::env::var_os("IPFS_KIT_VECTORS").map(PathBuf::from);
    let default = || PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../shared/vectors"));
    let dir = configured.clone().unwrap_or_else(default).join(name);
    if dir.is_dir() {
        return Some(dir);
    }

    assert!(
        configured.is_none(),
        "IPFS_KIT_VECTORS: {} does not exist; see docs/internals/testing.md to create it",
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
