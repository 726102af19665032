//! Pushes, pulls and other uploads of folders.

mod syncs;

use std::{
    fs::{self, Permissions},
    os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
};

use serde_json::{Value, json};
use tempfile::TempDir;

use ipfs_kit::Node;
use ipfs_kit_base::{HasKind, Kind};
use ipfs_kit_client::api::PushOptions;
use ipfs_kit_ipfs::content::AddOptions;

use crate::common::{
    Daemon, JSON, Start, binary, files_below, folder_on_disk, http, run_on, stderr_of, stdout_of,
    text_at, write_file,
};

/// A daemon, and a user's working folder with its own cache.
struct Site {
    daemon: Daemon,
    folder: TempDir,
}

impl Site {
    fn new() -> Site {
        let folder = folder_on_disk();
        let daemon = Daemon::start(&folder.path().join("repo"), &Start::default());
        Site { daemon, folder }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Writes files that contain their own paths.
    fn write(&self, names: &str) {
        for name in names.split(' ') {
            write_file(&self.path(name), name);
            self.chmod(name, 0o644);
        }
    }

    fn chmod(&self, name: &str, mode: u32) {
        fs::set_permissions(self.path(name), Permissions::from_mode(mode)).unwrap();
    }

    /// The permission bits of files, in octal.
    fn modes(&self, folder: &str, names: &str) -> String {
        let mode = |name| self.path(folder).join(name).metadata().unwrap().mode() & 0o777;
        Vec::from_iter(names.split(' ').map(|name| format!("{:o}", mode(name)))).join(" ")
    }

    /// A command of the daemon, after the words of a `wrapper` and under a umask.
    fn command(&self, umask: &str, wrapper: &[&str], line: &str) -> Command {
        let plain = self.daemon.command();
        let mut command = crate::common::program("sh");
        command.args(["-c", &format!(r#"umask {umask} && exec "$@""#), "sh"]);
        command.args(wrapper).arg(plain.get_program());
        command.args(plain.get_args()).args(line.split(' '));
        command.env("XDG_CACHE_HOME", self.path("cache"));
        command.current_dir(self.folder.path());
        command
    }

    fn start(&self, line: &str) -> Child {
        let mut command = self.command("022", &[], line);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().unwrap()
    }

    fn run(&self, line: &str) -> Output {
        self.start(line).wait_with_output().unwrap()
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&stdout_of(self.run(&format!("--format json {line}")))).unwrap()
    }

    #[track_caller]
    fn refused(&self, line: &str, why: &str) {
        let error = stderr_of(self.run(line));
        assert!(error.contains(why), "{line}: {error}");
    }

    /// The paths of the files below a CID or a version.
    fn stored(&self, path: &str) -> String {
        let out = tempfile::tempdir().unwrap();
        self.json(&format!("get {path} -o {}", out.path().display()));
        names_below(out.path())
    }
}

fn names_below(folder: &Path) -> String {
    let name = |file: PathBuf| file.strip_prefix(folder).unwrap().display().to_string();
    let mut names = Vec::from_iter(files_below(folder).into_iter().map(name));
    names.sort();
    names.join(" ")
}

/// Fills a folder of which the ignore files leave only [`NOT_IGNORED`].
fn write_ignoring_folder(folder: &Path) {
    for name in [
        "data",
        "secrets.yaml",
        "a.log",
        "sub/key.pem",
        "sub/secrets.yaml",
        "sub/kept.log",
        "sub/top",
        "sub/deep/top",
        "sub/deep/key.pem",
        "z/key.pem",
    ] {
        write_file(&folder.join(name), name);
    }
    write_file(&folder.join(".ipfsignore"), "secrets.yaml\n*.log\n");
    write_file(&folder.join("sub/.ipfsignore"), "*.pem\n!kept.log\n/top\n");
}

const NOT_IGNORED: &str = "data sub/deep/top sub/kept.log z/key.pem";

#[test]
fn every_upload_of_a_folder_obeys_every_ignore_file() {
    let site = Site::new();
    write_ignoring_folder(&site.path("in"));

    for line in ["add -r in", "add -r --incremental in"] {
        assert_eq!(site.stored(&text_at(&site.json(line), "cid")), NOT_IGNORED);

        let notes = String::from_utf8(site.run(line).stderr).unwrap();
        let says_so = notes.contains("left out by ignore rules: in/a.log, in/secrets.yaml");
        assert!(says_so && !notes.contains("hidden"), "{notes}");
    }

    site.json("job run hash --over in -o results");
    let results = fs::read_dir(site.path("results")).unwrap().count();
    assert!(results > 0);
    let secret = text_at(&site.json("add --only-hash in/sub/key.pem"), "cid");
    assert!(
        !site
            .run(&format!("cat --offline {secret}"))
            .status
            .success()
    );

    // A push keeps the ignore files, and its own rules come last.
    site.json("dataset push d in --ignore !a.log --ignore kept.log");
    assert_eq!(
        site.stored("dataset:d"),
        ".ipfsignore a.log data sub/.ipfsignore sub/deep/top z/key.pem"
    );
}

#[test]
fn an_unusable_ignore_file_stops_the_upload() {
    let site = Site::new();
    site.write("in/sub/key.pem");
    let rules = site.path("in/sub/.ipfsignore");

    write_file(&rules, "[z-a]\nkey.pem");
    site.refused("add -r in", "sub/.ipfsignore: invalid ignore rule");

    fs::remove_file(&rules).unwrap();
    symlink("missing", &rules).unwrap();
    site.refused("add -r in", "sub/.ipfsignore");
}

#[test]
fn add_obeys_rules_for_paths_and_refuses_those_that_it_cannot_apply() {
    let site = Site::new();
    site.write("in/data in/keys/a in/conf/key.pem in/key.pem in/a.log in/conf/kept.log");
    write_file(&site.path("rules"), "keys/\n*.log\n!conf/kept.log\n");

    let added = site.json("add -r in --ignore-rules-path rules --ignore conf/key.pem");
    assert_eq!(
        site.stored(&text_at(&added, "cid")),
        "conf/kept.log data key.pem"
    );

    site.refused("add -r in --ignore [z-a]", "invalid ignore rule");
    write_file(&site.path("rules"), b"schl\xfcssel");
    site.refused("add -r in --ignore-rules-path rules", "is not UTF-8");
}

#[test]
fn add_names_the_hidden_files_that_it_leaves_out() {
    let site = Site::new();
    site.write("store/.zarray store/0.0");

    let notes = |line| String::from_utf8(site.run(line).stderr).unwrap();
    for line in ["add -r store", "add -r --incremental store"] {
        let notes = notes(line);
        assert!(
            notes.contains("left out hidden files: store/.zarray; pass `--hidden`"),
            "{notes}"
        );
    }
    assert_eq!(notes("add -r --hidden store"), "");
}

#[test]
fn a_private_file_comes_back_private() {
    const NAMES: &str = "data key run bin/own";
    const MODES: &str = "644 600 755 700";

    let site = Site::new();
    site.write("in/data in/key in/run in/bin/own");
    site.json("dataset push d in");
    site.json("dataset pull d -o updated");

    for (name, mode) in [("in/key", 0o600), ("in/run", 0o755), ("in/bin/own", 0o700)] {
        site.chmod(name, mode);
    }
    site.json("dataset push d in");
    fs::create_dir(site.path("empty")).unwrap();
    for (line, folder) in [
        ("dataset pull d -o", "new"),
        ("dataset pull d -o", "empty"),
        ("dataset pull d --update -o", "updated"),
    ] {
        site.json(&format!("{line} {folder}"));
        assert_eq!(site.modes(folder, NAMES), MODES, "{folder}");
        assert_eq!(
            site.json(&format!("dataset status {folder}"))["changed"],
            json!([])
        );
        assert_eq!(site.json(&format!("dataset push d {folder}"))["version"], 2);
    }

    site.json("get dataset:d -o got");
    assert_eq!(site.modes("got", NAMES), MODES);
    site.chmod("got/data", 0o600);
    site.json("get dataset:d -o got");
    assert_eq!(site.modes("got", "data run"), "600 755");
    site.json("dataset pull d/key");
    site.json("dataset pull d/bin");
    assert_eq!(site.modes("", "key bin/own"), "600 700");

    // An update writes a new private file as such, and opens one that the version has opened.
    site.write("in/token");
    site.chmod("in/token", 0o600);
    site.chmod("in/key", 0o644);
    assert_eq!(site.json("dataset status in")["changed"], json!(["key"]));
    site.json("dataset push d in");
    site.json("dataset pull d --update -o updated");
    assert_eq!(site.modes("updated", "token key"), "600 644");

    // The umask of a pull is no local change.
    let strictly = |line| stdout_of(site.command("077", &[], line).output().unwrap());
    strictly("dataset pull d -o strict");
    assert_eq!(site.modes("strict", NAMES), "600 600 700 700");
    assert!(strictly("dataset status strict").contains("no local changes"));
}

#[test]
fn a_comparison_lists_files_whose_mode_has_changed() {
    let site = Site::new();
    site.write("in/bin/run.sh in/bin/tool in/data in/key");
    site.chmod("in/bin/run.sh", 0o755);
    site.chmod("in/bin/tool", 0o755);
    site.json("dataset push d in");
    site.chmod("in/bin/run.sh", 0o644);
    site.chmod("in/key", 0o600);
    site.json("dataset push d in");

    let expected = json!([
        {"path": "bin/run.sh", "from_size": 13, "to_size": 13, "from_mode": "755", "to_mode": "644"},
        {"path": "key", "from_size": 6, "to_size": 6, "from_mode": "644", "to_mode": "600"},
    ]);
    assert_eq!(site.json("dataset diff d@1 d@2")["files"], expected);
    assert!(stdout_of(site.run("dataset diff d@2 d@1")).contains("mode 644 -> 755"));
}

#[test]
fn a_push_from_a_moved_folder_drops_no_files_of_others() {
    let site = Site::new();
    site.write("theirs/old theirs/deep/old");
    site.json("dataset push d theirs");
    site.json("dataset pull d -o ours");
    site.write("theirs/deep/new");
    site.json("dataset push d theirs");

    fs::rename(site.path("ours"), site.path("moved")).unwrap();
    site.write("moved/mine");
    site.refused("dataset push d moved", "d@2, and lacks its files deep/new.");

    // The command of the message repairs the folder.
    site.json("dataset pull d@2 --update -o moved");
    assert_eq!(site.json("dataset push d moved")["version"], 3);
    assert_eq!(site.stored("dataset:d"), "deep/new deep/old mine old");

    // A file in place of a folder drops the folder's files.
    site.write("other/old other/mine other/deep");
    site.refused(
        "dataset push d other",
        "lacks its files deep/new, deep/old.",
    );
    assert_eq!(site.json("dataset push d other --force")["version"], 4);

    // The version of another cluster says nothing about this one's.
    let foreign = text_at(&site.json("model push m other"), "id");
    let content = site.json("add -r theirs")["cid"].clone();
    let version = json!({"name": "d", "based_on": foreign});
    let push = json!({"kind": "dataset", "content": content, "version": version}).to_string();
    let (status, _, reply) = http(&site.daemon, "POST /api/v2/registry/push", &[JSON], push);
    assert_eq!(status, 409, "{reply}");
}

#[test]
fn a_push_from_a_moved_folder_undoes_no_change_of_another_member() {
    let site = Site::new();
    site.daemon.ok(&["cluster", "init"]);
    let colleague = site
        .daemon
        .admit(&site.path("worker"), "worker", Start::default());
    site.write("ours/deep/edited ours/deleted ours/mine");
    site.json("dataset push d ours");

    let theirs = site.path("theirs").display().to_string();
    colleague.ok(&["dataset", "pull", "d", "-o", &theirs]);
    site.write("theirs/deep/edited");
    fs::remove_file(site.path("theirs/deleted")).unwrap();
    colleague.ok(&["dataset", "push", "d", &theirs]);

    fs::rename(site.path("ours"), site.path("moved")).unwrap();
    site.write("moved/mine");
    site.refused(
        "dataset push d moved",
        "has deep/edited, deleted as they were",
    );

    // The steps of the message merge the changes.
    fs::rename(site.path("moved/mine"), site.path("away")).unwrap();
    site.json("dataset pull d@1 --update -o moved");
    fs::rename(site.path("away"), site.path("moved/mine")).unwrap();
    site.json("dataset pull d@2 --update -o moved");
    assert_eq!(site.json("dataset push d moved")["version"], 3);
    for (path, text) in [
        ("deep/edited", "theirs/deep/edited"),
        ("mine", "moved/mine"),
    ] {
        assert_eq!(colleague.text(&["cat", &format!("dataset:d/{path}")]), text);
    }

    // A new folder may still replace files by new bytes.
    site.write("fresh/deep/edited fresh/mine");
    assert_eq!(site.json("dataset push d fresh")["version"], 4);
}

#[test]
fn of_new_folders_that_are_pushed_at_once_none_drops_anothers_files() {
    let site = Site::new();
    let pushes = Vec::from_iter((0..6).map(|number| {
        site.write(&format!("{number}/shared {number}/only-{number}"));
        format!("dataset push d {number}")
    }));

    let pushes = Vec::from_iter(pushes.iter().map(|line| site.start(line)));
    let outputs = pushes
        .into_iter()
        .map(|push| push.wait_with_output().unwrap());
    let (passed, refused): (Vec<_>, Vec<_>) = outputs.partition(|out| out.status.success());
    assert_eq!(passed.len(), 1);
    for output in refused {
        assert!(stderr_of(output).contains("lacks its files only-"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_library_ignores_protects_and_refuses_as_the_commands_do() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let swarm = vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()];
    let builder = Node::builder().repo(at("repo")).swarm(swarm);
    let node = builder.start().await.unwrap();

    let input = at("in");
    write_ignoring_folder(&input);
    let content = node.content();
    let adding = content.add_path(&input, true, AddOptions::default());
    let root = adding.await.unwrap().cid.into();
    content.get_to(&root, &at("added")).await.unwrap();
    assert_eq!(names_below(&at("added")), NOT_IGNORED);

    let datasets = node.datasets();
    let options = || PushOptions::default().cache_folder(at("cache"));
    fs::set_permissions(at("in/data"), Permissions::from_mode(0o600)).unwrap();
    datasets.push("d", &input, options()).await.unwrap();
    datasets.pull("d", at("out")).await.unwrap();
    assert!(!at("out/sub/key.pem").exists());
    assert_eq!(at("out/data").metadata().unwrap().mode() & 0o777, 0o600);

    write_file(&at("other/data"), "other");
    let refused = datasets.push("d", at("other"), options()).await;
    assert_eq!(refused.unwrap_err().kind(), Kind::Conflict);
    let forced = datasets.push("d", at("other"), options().force(true)).await;
    assert_eq!(forced.unwrap().number, 2);

    // A pull fails at a link that is too long for the disk, and leaves nothing of the version.
    let mut tree = content.add_tree(AddOptions::default()).unwrap();
    for (path, target) in [
        (b"root/a", "../in/data".into()),
        (b"root/z", "z".repeat(4096)),
    ] {
        let adding = tree.symlink(path, Default::default(), target.as_bytes());
        adding.await.unwrap();
    }
    let cid = tree.finish().await.unwrap()[0].cid;
    datasets.push_cid("long", cid, options()).await.unwrap();
    fs::create_dir(at("part")).unwrap();
    datasets.pull("long", at("part")).await.unwrap_err();
    assert_eq!(fs::read_dir(at("part")).unwrap().count(), 0);

    fs::create_dir(at("whole")).unwrap();
    datasets.pull("d", at("whole")).await.unwrap();
    datasets.push("copy", at("whole"), options()).await.unwrap();
    node.stop().await;
}

#[test]
fn an_alias_that_has_moved_is_neither_removed_nor_moved() {
    let site = Site::new();
    site.write("in/weights");
    let ids = [1, 2, 3].map(|run| {
        let pushed = site.json(&format!("model push net in -m {run} --alias production"));
        text_at(&pushed, "id")
    });
    let tag = |reference: &str, remove: bool, expected: &str| {
        let request = json!({
            "kind": "model", "reference": reference, "alias": "production",
            "remove": remove, "expected": expected,
        });
        http(
            &site.daemon,
            "POST /api/v2/registry/tag",
            &[JSON],
            request.to_string(),
        )
        .0
    };

    site.refused("model tag net@2 production --remove", "but on net@3");
    assert_eq!(tag("net", true, &ids[1]), 409);
    assert_eq!(tag("net@1", false, "2"), 409);
    assert_eq!(tag("net@1", false, ""), 409);
    assert_eq!(
        site.json("model ls")["versions"][0]["aliases"],
        json!(["production"])
    );

    // A request that is repeated after a lost reply finds its work done.
    assert_eq!(
        [tag("net@1", false, "3"), tag("net@1", false, "3")],
        [200, 200]
    );
    assert_eq!(tag("net", true, &ids[0]), 200);
    assert_eq!(tag("net@2", false, "1"), 409);
    assert_eq!(tag("net@2", false, ""), 200);
    site.json("model tag net@2 production --remove");
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_rolled_back_alias_is_not_served_without_the_leader() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let master = Daemon::found(&at("master"), &Start::default());
    let worker = master.admit(&at("worker"), "worker", Start::default());
    for weights in ["good", "bad"] {
        write_file(&at("in/w"), weights);
        worker.json_line(&format!(
            "model push net {} --alias production",
            at("in").display()
        ));
    }
    let out = at("out").display().to_string();
    worker.ok(&["model", "pull", "net@1", "-o", &out]);

    let repo = worker.stop();
    master.ok(&["model", "tag", "net@1", "production"]);
    master.stop();

    let new = at("new").display().to_string();
    let pull = ["model", "pull", "net@production", "-o", &new];
    let error = stderr_of(run_on(&repo, &pull));
    assert!(error.contains("last known as model:net@2"), "{error}");

    // Each waits for the leader, so they run together.
    let worker = Daemon::start(&repo, &Start::default());
    let start = |line: &str| {
        let mut command = binary();
        command.arg("--repo").arg(&repo).args(line.split(' '));
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().unwrap()
    };
    let refused = [
        pull.join(" "),
        format!("model pull net -o {new}"),
        format!("model pull net@production/w -o {new}"),
        "model diff net@1 net@production".into(),
        "job run hash --over model:net@production".into(),
    ]
    .map(|line| start(&line));
    let by_number = start(&format!("model pull net@1 -o {}", at("first").display()));

    let route = "GET /api/v2/registry/version?kind=model&arg=net@production";
    let (status, _, reply) = http(&worker, route, &[], "");
    assert_eq!(status, 503, "{reply}");
    for command in refused {
        let error = stderr_of(command.wait_with_output().unwrap());
        assert!(error.contains("leader"), "{error}");
    }
    assert!(!at("new").exists());

    stdout_of(by_number.wait_with_output().unwrap());
    assert_eq!(fs::read(at("first/w")).unwrap(), b"good");

    worker.stop();
    let status = stdout_of(run_on(&repo, &["model", "status", &out]));
    assert!(status.contains("no local changes"), "{status}");
}
