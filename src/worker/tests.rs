//! Tests of the task handlers and the task runner.

use std::{collections::BTreeMap, fs};

use futures::TryStreamExt;
use proptest::prelude::*;
use tokio_util::sync::CancellationToken;

use ipfs_kit_base::{Cid, Codec, Keypair};
use ipfs_kit_cluster::{Assignment, BoxFuture, ClusterId, DataPlane, Fence, Outcome, TaskSpec};
use ipfs_kit_ipfs::content::{AddOptions, BlockFormat, Content, PinFilter};
use ipfs_kit_store::{Repo, StoreOptions};

use super::*;
use crate::word_count::WordCounter;

fn naive(files: &[Vec<u8>]) -> WordCounts {
    let white = |b: &u8| matches!(b, b' ' | b'\t' | b'\n' | 0x0b | 0x0c | b'\r');
    WordCounts {
        files: files.len() as u64,
        bytes: files.iter().map(|f| f.len() as u64).sum(),
        lines: files.iter().flatten().filter(|b| **b == b'\n').count() as u64,
        words: files
            .iter()
            .map(|f| f.split(white).filter(|w| !w.is_empty()).count() as u64)
            .sum(),
    }
}

proptest! {
    #[test]
    fn counts_do_not_depend_on_chunk_boundaries(
        files in proptest::collection::vec(proptest::collection::vec(prop_oneof![
            Just(b' '), Just(b'\n'), Just(b'\t'), Just(0x0b), Just(b'a'), any::<u8>()
        ], 0..60), 0..5),
        piece in 1usize..20,
    ) {
        let mut counter = WordCounter::new();
        for file in &files {
            counter.file();
            file.chunks(piece).for_each(|part| counter.data(part));
        }
        prop_assert_eq!(counter.counts(), naive(&files));
    }
}

struct Fixture {
    dir: tempfile::TempDir,
    work: TaskRunner,
    content: Content,
}

struct Waits;

impl TaskHandler for Waits {
    fn run(&self, context: TaskContext) -> BoxFuture<'static, Result<TaskResult, WorkError>> {
        Box::pin(async move {
            context.output("half done").await?;
            std::future::pending().await
        })
    }
}

struct Panics;

impl TaskHandler for Panics {
    fn run(&self, _: TaskContext) -> BoxFuture<'static, Result<TaskResult, WorkError>> {
        Box::pin(async { panic!("on purpose") })
    }
}

fn fixture() -> Fixture {
    let dir = tempfile::tempdir().unwrap();
    let repo = Repo::open(&dir.path().join("repo"), StoreOptions::default()).unwrap();
    let content = Content::new(repo, None, None);

    let mut registry = Registry::builtin();
    registry.register("waits", Waits).register("panics", Panics);
    Fixture {
        dir,
        work: TaskRunner::new(content.clone(), registry, 2),
        content,
    }
}

fn assignment(kind: &str, input: Option<Cid>, index: u64) -> Assignment {
    let spec = TaskSpec {
        cluster: ClusterId::of_key(b"a cluster"),
        author: Keypair::ed25519_from_bytes([1; 32])
            .unwrap()
            .public()
            .to_peer_id(),
        nonce: [7; 16],
        kind: kind.into(),
        input,
        params: BTreeMap::new(),
        not_after_ms: 1,
        priority: 0,
    };

    let fence = Fence { epoch: 1, index };
    Assignment {
        task: spec.id(),
        fence,
        spec,
        cancel: CancellationToken::new(),
    }
}

fn owners(content: &Content) -> Vec<String> {
    content
        .repo()
        .pins()
        .holds("")
        .unwrap()
        .into_iter()
        .map(|hold| hold.0)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn word_count_output_is_retained_until_released() {
    let fixture = fixture();
    let root = fixture.dir.path().join("tree");
    fs::create_dir_all(root.join("sub")).unwrap();
    fs::write(root.join("a"), "one two\nthree").unwrap();
    fs::write(root.join("sub/b"), "four\x0bfive\n\n").unwrap();
    fs::write(root.join("sub/c"), "").unwrap();
    fs::write(root.join("sub/big"), "word ".repeat(200_000)).unwrap();
    std::os::unix::fs::symlink("a", root.join("link")).unwrap();

    let options = AddOptions {
        pin: false,
        ..AddOptions::default()
    };
    let input = fixture
        .content
        .add_path(&root, true, options)
        .await
        .unwrap();
    assert!(fixture.work.holds(input.cid).await);

    let run = assignment("word-count", Some(input.cid), 5);
    let task = run.task;
    let fence = run.fence;
    let Outcome::Success {
        result: Some(cid),
        bytes,
        value: None,
    } = fixture.work.start(run).await
    else {
        panic!("it failed")
    };

    let json = fixture.content.cat_all(cid, 1000).await.unwrap();
    assert_eq!(json.len() as u64, bytes);
    assert_eq!(
        json,
        "{\"files\":4,\"bytes\":1000024,\"lines\":3,\"words\":200005}\n"
    );
    assert!(
        fixture
            .content
            .list_pins(PinFilter::Roots)
            .await
            .unwrap()
            .is_empty(),
        "held, not pinned"
    );
    assert_eq!(owners(&fixture.content), [format!("task:{task}:{fence}")]);

    // The refusal of another attempt keeps this hold.
    fixture
        .work
        .refused(task, Fence { epoch: 1, index: 4 })
        .await;
    assert_eq!(owners(&fixture.content).len(), 1);

    for _ in 0..2 {
        fixture.work.confirmed(task, fence, Some(cid)).await;
        assert_eq!(
            owners(&fixture.content),
            [format!("cluster:{task}:{fence}")]
        );
    }

    // The output becomes garbage when the cluster deletes the task.
    let collected = async || {
        let gone: Vec<Cid> = fixture.content.collect().try_collect().await.unwrap();
        gone.iter().any(|gone| gone.hash() == cid.hash())
    };
    assert!(!collected().await);
    fixture.work.refused(task, fence).await;
    assert!(owners(&fixture.content).is_empty() && collected().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn holds_of_killed_attempts_are_released_on_restart() {
    let fixture = fixture();
    let runs = [5, 6].map(|index| assignment("word-count", None, index));
    let input = fixture
        .content
        .add_bytes("a b c", AddOptions::default())
        .await
        .unwrap();
    let waiting = (runs[0].task, runs[0].fence);

    for mut run in runs {
        run.spec.input = Some(input.cid);
        assert!(matches!(
            fixture.work.start(run).await,
            Outcome::Success { .. }
        ));
    }
    assert_eq!(owners(&fixture.content).len(), 2);

    fixture.work.resume(vec![waiting]).await;
    assert_eq!(
        owners(&fixture.content),
        [format!("task:{}:{}", waiting.0, waiting.1)]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_and_stopped_attempts_hold_nothing() {
    let fixture = fixture();
    let input = fixture
        .content
        .add_bytes("a b c", AddOptions::default())
        .await
        .unwrap();

    let run = assignment("word-count", Some(input.cid), 5);
    let task = run.task;
    let fence = run.fence;
    assert!(matches!(
        fixture.work.start(run).await,
        Outcome::Success { .. }
    ));

    fixture.work.refused(task, fence).await;
    assert!(owners(&fixture.content).is_empty());

    let run = assignment("waits", None, 6);
    let cancel = run.cancel.clone();
    let running = fixture.work.start(run);
    let content = fixture.content.clone();
    let stop = async move {
        // The handler has started when it holds its output.
        while owners(&content).is_empty() {
            tokio::task::yield_now().await;
        }
        cancel.cancel();
    };

    let (outcome, ()) = tokio::join!(running, stop);
    assert!(
        matches!(
            outcome,
            Outcome::Failure {
                retryable: true,
                ..
            }
        ),
        "{outcome:?}"
    );
    assert!(owners(&fixture.content).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_input_of_a_running_attempt_is_not_collected() {
    let fixture = fixture();
    let content = &fixture.content;
    let unpinned = AddOptions {
        pin: false,
        ..AddOptions::default()
    };
    let input = content
        .add_bytes(vec![7; 1_000_000], unpinned)
        .await
        .unwrap()
        .cid;
    // It was added long ago.
    drop(content.repo().blocks().collect().unwrap());

    let run = assignment("waits", Some(input), 5);
    let cancel = run.cancel.clone();
    let collect = async {
        while owners(content).is_empty() {
            tokio::task::yield_now().await;
        }
        let removed = content.collect().try_collect::<Vec<_>>().await.unwrap();
        cancel.cancel();
        removed
    };

    assert_eq!(tokio::join!(fixture.work.start(run), collect).1, []);
    content.collect().try_collect::<Vec<_>>().await.unwrap();
    assert!(!fixture.work.holds(input).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_have_a_message_and_a_retryable_flag() {
    let fixture = fixture();
    let absent = "bafkreifzjut3te2nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e"
        .parse()
        .unwrap();
    let cbor = BlockFormat {
        codec: Codec::DagCbor,
        ..BlockFormat::default()
    };
    let no_file = fixture
        .content
        .block_put(vec![0xa0], cbor, false)
        .await
        .unwrap();

    for (kind, input, words, again) in [
        ("hash", Some(no_file), "codec", false),
        ("word-count", None, "need the CID", false),
        ("word-count", Some(absent), "not found locally", true),
        ("nonsense", None, "no handler", true),
        ("panics", None, "panicked", false),
    ] {
        match fixture.work.start(assignment(kind, input, 1)).await {
            Outcome::Failure { message, retryable } => {
                assert!(message.contains(words), "{kind}: {message}");
                assert_eq!(retryable, again, "{kind}: {message}");
            }
            other => panic!("{kind}: {other:?}"),
        }
    }

    assert_eq!(
        fixture.work.start(assignment("noop", None, 1)).await,
        Outcome::Success {
            result: None,
            bytes: 0,
            value: None
        }
    );

    assert_eq!(
        fixture.work.kinds(),
        [
            "car-export",
            "dag-stat",
            "fetch",
            "hash",
            "noop",
            "panics",
            "pin",
            "verify",
            "waits",
            "word-count"
        ]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn built_in_kinds_keep_check_measure_and_archive_their_input() {
    let fixture = fixture();
    let root = fixture.dir.path().join("tree");
    fs::create_dir_all(root.join("sub")).unwrap();
    fs::write(root.join("a"), "one").unwrap();
    fs::write(root.join("odd\n\\name"), "").unwrap();
    let bytes: Vec<u8> = (0..150_000u32).flat_map(u32::to_be_bytes).collect();
    fs::write(root.join("sub/b"), bytes).unwrap();

    let options = AddOptions {
        pin: false,
        ..AddOptions::default()
    };
    let input = fixture
        .content
        .add_path(&root, true, options.clone())
        .await
        .unwrap();

    let run = async |kind: &str, input| match fixture
        .work
        .start(assignment(kind, Some(input), 1))
        .await
    {
        Outcome::Success { result, .. } => result,
        Outcome::Failure { message, .. } => panic!("{kind}: {message}"),
    };
    let read = async |cid: Option<Cid>| {
        String::from_utf8(
            fixture
                .content
                .cat_all(cid.unwrap(), 1 << 20)
                .await
                .unwrap()
                .to_vec(),
        )
        .unwrap()
    };

    assert_eq!(run("fetch", input.cid).await, Some(input.cid));
    assert_eq!(run("pin", input.cid).await, None);
    assert!(fixture.content.pinned(&input.cid).unwrap().is_some());
    assert_eq!(
        read(run("verify", input.cid).await).await,
        "{\"bad\":[],\"ok\":true}\n"
    );

    let stat: serde_json::Value =
        serde_json::from_str(&read(run("dag-stat", input.cid).await).await).unwrap();
    assert!(
        stat["blocks"] == input.blocks && stat["bytes"].as_u64() > Some(600_000),
        "{stat}"
    );

    // The list is what `sha256sum` would write.
    let list = read(run("hash", input.cid).await).await;
    fs::write(fixture.dir.path().join("list"), &list).unwrap();
    let mut check = std::process::Command::new("sha256sum");
    let checked = check
        .args(["--check", "--strict", "../list"])
        .current_dir(&root)
        .output()
        .unwrap();
    assert!(
        checked.status.success() && list.lines().count() == 3,
        "{list}{}",
        String::from_utf8_lossy(&checked.stderr)
    );

    let file = fixture.content.add_bytes("one", options).await.unwrap();
    let hash = "7692c3ad3540bb803c020b3aee66cd8887123234ea0c6e7143c0add73ff431ed";
    assert_eq!(
        read(run("hash", file.cid).await).await,
        format!("{hash}  -\n")
    );

    let archive = run("car-export", input.cid).await.unwrap();
    let other = self::fixture();
    let bytes = fixture.content.cat_all(archive, 1 << 20).await.unwrap();
    let mut import = other.content.import();
    import
        .archive(futures::stream::iter([Ok(bytes)]))
        .await
        .unwrap();
    assert_eq!(import.finish().await.unwrap().0, [input.cid]);

    let Outcome::Success { result, .. } = other
        .work
        .start(assignment("verify", Some(input.cid), 1))
        .await
    else {
        panic!("it failed")
    };
    let report = other.content.cat_all(result.unwrap(), 1_000).await.unwrap();
    assert!(report.ends_with(b"\"ok\":true}\n"));
}

struct Unlucky;

impl TaskHandler for Unlucky {
    fn run(&self, _: TaskContext) -> BoxFuture<'static, Result<TaskResult, WorkError>> {
        Box::pin(async {
            Err(WorkError::NotStarted {
                message: "the licence server is down".into(),
            })
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kind_that_keeps_failing_to_start_on_this_worker_is_suspended() {
    let fixture = fixture();
    let mut registry = Registry::empty();
    registry
        .register("unlucky", Unlucky)
        .register("panics", Panics);
    let work = TaskRunner::new(fixture.content.clone(), registry, 1);

    for _ in 0..4 {
        work.start(assignment("unlucky", None, 1)).await;
        work.start(assignment("panics", None, 1)).await;
    }
    assert_eq!(work.kinds(), ["panics", "unlucky"]);

    work.start(assignment("unlucky", None, 1)).await;
    work.start(assignment("panics", None, 1)).await;
    assert_eq!(work.kinds(), ["panics", "!unlucky"]);
}

#[test]
fn only_inputs_that_are_read_whole_are_prefetched() {
    let registry = Registry::builtin();
    let others = registry
        .kinds()
        .into_iter()
        .filter(|kind| !registry.get(kind).unwrap().reads_whole_input());
    assert_eq!(others.collect::<Vec<_>>(), ["noop", "verify"]);
}
