//! Helpers that the tests of several crates share.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

/// The root folder of the repository.
pub fn checkout() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).expect("it is in tests/support")
}

/// The name of a fuzz target, and its entry point.
type FuzzTarget = (&'static str, fn(&[u8]));

/// Runs each fuzz target on its corpus, which has seeds and former findings.
pub fn replay_corpora(targets: &[FuzzTarget]) {
    for (name, target) in targets {
        replay_corpus(name, *target);
    }
}

fn replay_corpus(name: &str, target: fn(&[u8])) {
    let corpus = fs::read_dir(checkout().join("fuzz/corpus").join(name)).expect(name);
    let mut inputs: Vec<PathBuf> = corpus.map(|entry| entry.unwrap().path()).collect();
    assert!(!inputs.is_empty(), "{name} has an empty corpus");

    target(b"");
    inputs.retain(|path| std::panic::catch_unwind(|| target(&fs::read(path).unwrap())).is_err());
    assert!(inputs.is_empty(), "these inputs fail: {inputs:#?}");
}

/// The folder of published vectors with this name, below `IPFS_KIT_VECTORS`.
pub fn published(name: &str) -> PathBuf {
    let vectors = std::env::var_os("IPFS_KIT_VECTORS").unwrap_or_default();
    let folder = PathBuf::from(vectors).join(name);
    assert!(
        folder.is_absolute() && folder.is_dir(),
        "IPFS_KIT_VECTORS has no folder `{name}`; docs/internals/testing.md says how to get it"
    );
    folder
}

/// Writes to standard error directly, because `cargo test` captures the output of passing tests.
pub fn loudly(text: &str) {
    use std::io::Write;

    // `.ci/run` repeats such lines in its summary. One write keeps the output of other tests out of
    // it.
    let line = format!(
        "\nLOUD  {}: {text}\n",
        std::thread::current().name().unwrap_or("a test")
    );
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// Repeats `check` until it returns a value. Panics after a minute, naming `what`.
pub async fn poll<T>(what: &str, mut check: impl AsyncFnMut() -> Option<T>) -> T {
    let mut pause = tokio::time::interval(Duration::from_millis(50));
    let polling = async {
        loop {
            if let Some(value) = check().await {
                return value;
            }
            pause.tick().await;
        }
    };

    tokio::time::timeout(Duration::from_secs(60), polling)
        .await
        .unwrap_or_else(|_| panic!("never: {what}"))
}
