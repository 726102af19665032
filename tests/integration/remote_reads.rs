//! Commands that read several CIDs from a peer fetch the later ones while they wait for the first.

use std::fs;

use crate::common::{Daemon, Start, binary, text_at, until};

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn later_arguments_are_fetched_while_the_first_is_awaited() {
    let folder = tempfile::tempdir().unwrap();
    let [provider, reader] = ["provider", "reader"]
        .map(|name| Daemon::start(&folder.path().join(name), &Start::default()));
    reader.ok(&["connect", &provider.address()]);

    let commands: [&[&str]; 5] = [
        &["cat"],
        &["ls"],
        &["refs"],
        &["refs", "-r"],
        &["dag", "stat"],
    ];
    for (number, command) in commands.into_iter().enumerate() {
        // The CID of a folder with one file.
        let add = |name: &str, flags: &[&str]| {
            let path = folder.path().join(format!("{name}-{number}"));
            fs::create_dir_all(&path).unwrap();
            fs::write(path.join("file"), path.to_str().unwrap()).unwrap();
            text_at(
                &provider.json(&[&["add", "-r", path.to_str().unwrap()], flags].concat()),
                "cid",
            )
        };

        let first = add("first", &["--only-hash"]);
        let second = add("second", &[]);
        let paths = [&first, &second].map(|cid| {
            if command == ["cat"] {
                format!("{cid}/file")
            } else {
                cid.clone()
            }
        });
        let arguments = [command, &[&paths[0], &paths[1]]].concat();

        let api = &reader.api;
        let is_fetched = || {
            reader
                .run(&["block", "stat", "--offline", &second])
                .status
                .success()
        };
        let read = std::thread::scope(|threads| {
            let reading =
                threads.spawn(|| binary().args(["--api-url", api]).args(&arguments).output());
            until(&format!("{command:?} fetches its second argument"), || {
                is_fetched()
            });
            add("first", &[]);
            reading.join().unwrap().unwrap()
        });

        assert!(
            read.status.success(),
            "{command:?}: {}",
            String::from_utf8_lossy(&read.stderr)
        );
        assert_eq!(read.stdout, provider.ok(&arguments), "{command:?}");
    }
}
