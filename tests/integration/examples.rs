//! Runs the numbered examples and checks their output. `cargo test` builds them with the tests.

use std::path::Path;

use crate::common::loudly;

/// Runs an example and returns its output; `None` with a message when it was not built.
fn run(name: &str) -> Option<String> {
    let example = Path::new(env!("CARGO_BIN_EXE_ipfs-kit"))
        .parent()
        .unwrap()
        .join("examples")
        .join(name);
    if !example.exists() {
        loudly(&format!(
            "SKIPPED: {} is not built; 'cargo test' builds it",
            example.display()
        ));
        return None;
    }

    let cache = tempfile::tempdir().unwrap();
    let out = std::process::Command::new(example)
        .env("XDG_CACHE_HOME", cache.path())
        .output()
        .unwrap();
    let output = String::from_utf8_lossy(&out.stdout).into_owned();
    assert!(
        out.status.success(),
        "{output}\n{}",
        String::from_utf8_lossy(&out.stderr)
    );
    Some(output)
}

/// Expects all `words` in the output of an example, in this order.
fn assert_prints(name: &str, words: &[&str]) {
    let Some(output) = run(name) else { return };
    let mut rest = output.as_str();
    for words in words {
        let Some((_, after)) = rest.split_once(words) else {
            panic!("'{words}' is missing, in this place, in:\n{output}")
        };
        rest = after;
    }
}

#[test]
fn adding_and_reading() {
    let version = format!("its version is {}\n", env!("CARGO_PKG_VERSION"));
    assert_prints(
        "01_add_and_cat",
        &[
            "this node is 12D3Koo",
            "it listens on /ip4/127.0.0.1/tcp/",
            "added Qm",
            "(28 bytes in 1 block)",
            "read back: hello from inside a program\n",
            &version,
        ],
    );
}

#[test]
fn pins() {
    let Some(output) = run("02_pins") else { return };

    assert!(
        output.starts_with("the draft is pinned: false\n"),
        "{output}"
    );
    for line in [
        "recursive pin Qm",
        "named notes\n",
        "direct pin Qm",
        "named nothing\n",
    ] {
        assert!(output.contains(line), "'{line}' in:\n{output}");
    }

    let end =
        output.split_once("after the update the old one is pinned: false\nunpinning again: Qm");
    assert!(
        end.is_some_and(
            |(_, end)| end.contains("is not pinned") && end.ends_with("1 pin is left\n")
        ),
        "{output}"
    );
}

#[test]
fn folders() {
    assert_prints(
        "03_folders",
        &[
            "added photos of 15 bytes as Qm",
            "  directory 2024 of 0 bytes\n  file index.txt of 10 bytes\n",
            "many has files of 6890 bytes in all\n",
            "wrote 1 file: sand\n",
        ],
    );
}

#[test]
fn archives() {
    assert_prints(
        "04_archives",
        &[
            "exported Qm",
            "imported 3 blocks\n",
            "pinned Qm",
            ", of 1000000 bytes\n",
        ],
    );
}

#[test]
fn values() {
    assert_prints(
        "05_values",
        &[
            "the author is bafyrei",
            "the note is bafyrei",
            "in base36 that is k",
            "its first author is \"Ada\"\n",
            "the path ends in bafyrei",
            ", at name\n",
            "2 blocks of ",
        ],
    );
}

#[test]
fn the_files_tree() {
    assert_prints(
        "06_files_tree",
        &[
            "the root is Qm",
            "the root is Qm",
            "  file linked.txt\n  directory old\n",
            "read from byte 6 on: line\n",
            "what could not be removed: ",
            "/docs is Qm",
        ],
    );
}

#[test]
fn the_client() {
    assert_prints(
        "07_client",
        &[
            "it calls itself ipfs-kit/",
            "added tree of 11 bytes as Qm",
            "  a.txt of 6 bytes\n  b.txt of 5 bytes\n",
            "the first four bytes of b.txt: beta\n",
            "and 12 bytes that were no file: Qm",
            "pinned as letters: true\n",
            "refused: no entry named 'none' in Qm",
        ],
    );
}

#[test]
fn reading() {
    assert_prints(
        "08_reading",
        &[
            "the file has 1088895 bytes in 6 blocks\n",
            "read 1088895 bytes as a stream\n",
            "the first seven: \"line 1\\n\"\n",
            "the end: \"line 100000\\n\"\n",
            "from the middle on: Some(\"line 64000\")\n",
            "it is here: true; another is: false\n",
        ],
    );
}

#[test]
fn keeping() {
    assert_prints(
        "09_keeping",
        &[
            "the part has 24 bytes\n",
            "the pinned block links to the part: true\n",
            "3 blocks are stored\n",
            "removed the loose one: true\n",
            "2 blocks are left\n",
            "2 blocks are sound\n",
            "the backup holds 2 blocks and 1 pin\n",
        ],
    );
}

#[test]
fn task_handlers() {
    assert_prints("10_task_handler", &["the task is completed: desserts\n"]);
}

#[test]
fn names_and_the_gateway() {
    assert_prints(
        "11_names_and_gateway",
        &[
            "k51",
            " points to /ipfs/Qm",
            "the name resolves to /ipfs/Qm",
            "the page is at http://127.0.0.1:",
            "HTTP/1.1 200 OK",
            "second edition",
        ],
    );
}

#[test]
fn datasets_and_jobs() {
    assert_prints(
        "12_datasets_and_jobs",
        &[
            "pushed dataset:poems@1\n",
            "pulled dataset:counts@1, made from dataset:poems@1\n",
            "\"words\":5",
        ],
    );
}
