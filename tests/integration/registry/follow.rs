//! Folders that follow a dataset: `status`, pushes that would undo others' work, local edits, modes
//! and ignore rules.

use std::{
    collections::BTreeMap,
    fs::{self, Permissions},
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::PathBuf,
    process::{Child, Output, Stdio},
};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::{Value, json};

use crate::common::{Cluster, Daemon, files_below, noise, timed, write_file};

/// A folder of a user who works with the dataset `d`.
pub(super) struct Work<'a> {
    daemon: &'a Daemon,
    pub path: PathBuf,
}

type Files = BTreeMap<String, String>;

impl<'a> Work<'a> {
    /// A folder with files such as `name=text`.
    pub fn new(daemon: &'a Daemon, path: PathBuf, files: &str) -> Work<'a> {
        let work = Work { daemon, path };
        work.write(files);
        work
    }

    pub fn write(&self, files: &str) {
        for (name, text) in files.split(' ').filter_map(|file| file.split_once('=')) {
            write_file(&self.path.join(name), text);
        }
    }

    fn remove(&self, name: &str) {
        fs::remove_file(self.path.join(name)).unwrap();
    }

    fn chmod(&self, name: &str, mode: u32) {
        fs::set_permissions(self.path.join(name), Permissions::from_mode(mode)).unwrap();
    }

    fn mode(&self, name: &str) -> u32 {
        self.path.join(name).metadata().unwrap().mode() & 0o777
    }

    /// Starts `dataset WORDS FOLDER`.
    fn start(&self, words: &str) -> Child {
        let mut command = self.daemon.command();
        command.env("XDG_CACHE_HOME", self.path.with_file_name("cache"));
        command.args(["--format", "json", "dataset"]);
        command.args(words.split(' ')).arg(&self.path);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().unwrap()
    }

    fn run(&self, words: &str) -> Output {
        self.start(words).wait_with_output().unwrap()
    }

    pub fn ok(&self, words: &str) -> Value {
        let output = self.run(words);
        assert!(output.status.success(), "{words}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    fn refused(&self, words: &str, why: &str) {
        let before = self.files();
        let output = self.run(words);
        let says_why = String::from_utf8_lossy(&output.stderr).contains(why);
        assert!(!output.status.success() && says_why, "{why}: {output:?}");
        assert_eq!(self.files(), before);
    }

    /// The added, changed and deleted files.
    fn changes(&self) -> Value {
        let status = self.ok("status");
        json!([status["added"], status["changed"], status["deleted"]])
    }

    fn files(&self) -> Files {
        let named = |file: PathBuf| {
            let name = file.strip_prefix(&self.path).unwrap().to_str().unwrap();
            let is_staged = name.starts_with(".ipfs-kit-update.part");
            (!is_staged).then(|| (name.to_owned(), fs::read_to_string(&file).unwrap()))
        };
        files_below(&self.path)
            .into_iter()
            .filter_map(named)
            .collect()
    }

    fn text(&self) -> String {
        let files = self.files().into_iter();
        Vec::from_iter(files.map(|(name, text)| format!("{name}={text}"))).join(" ")
    }
}

/// Runs a test with a folder that has pushed `files`, and one that has pulled them.
fn with_two(files: &str, test: impl FnOnce(Work, Work)) {
    let scratch = tempfile::tempdir().unwrap();
    let daemon = super::alone(scratch.path(), "repo");
    let first = Work::new(&daemon, scratch.path().join("first"), files);
    let second = Work::new(&daemon, scratch.path().join("second"), "");

    first.ok("push d");
    second.ok("pull d -o");
    test(first, second);
}

#[test]
fn a_push_from_an_outdated_folder_is_refused_and_an_update_keeps_its_edits() {
    with_two("a=1 b=1 c=1 deep/d=1", |first, second| {
        second.remove("b");
        second.write("theirs=2");
        assert_eq!(second.changes(), json!([["theirs"], [], ["b"]]));
        second.ok("push d");
        assert_eq!(second.changes(), json!([[], [], []]));

        first.write("a=2 mine=2");
        first.remove("deep/d");
        assert_eq!(first.ok("status")["latest"], "dataset:d@2");
        first.refused("push d", "would undo the changes up to d@2");

        first.ok("pull d --update -o");
        assert_eq!(first.text(), "a=2 c=1 mine=2 theirs=2");
        assert_eq!(first.changes(), json!([["mine"], ["a"], ["deep/d"]]));
        assert_eq!(first.ok("push d")["version"], 3);

        // What was pushed is no local change, and an earlier version is pushed only by force.
        first.ok("pull d@1 --update -o");
        assert_eq!(first.text(), "a=1 b=1 c=1 deep/d=1");
        first.refused("push d", "would undo");
        assert_eq!(first.ok("push d --force")["version"], 4);
    });
}

#[test]
fn edits_of_the_same_file_stop_an_update_unless_it_is_forced() {
    with_two("a=1 b=1 c=1 x.db=1", |first, second| {
        first.write("a=2 x.db=2");
        first.ok("push d");
        second.write("a=3 b=3 mine=3 x.db-wal=3");
        second.remove("c");

        second.refused("pull d --update -o", "local changes: a, x.db-wal;");
        second.refused("pull d --update --force -o", "local changes: x.db-wal;");
        second.remove("x.db-wal");
        second.ok("pull d --update --force -o");
        assert_eq!(second.text(), "a=2 b=1 c=1 mine=3 x.db=2");
    });
}

#[test]
fn a_push_does_not_drop_what_a_folder_has_not_got() {
    with_two("a=1 docs/b=1", |first, second| {
        first.write(".config=1");
        first.ok("push d --hidden");
        second.ok("pull d --update -o");
        for work in [&first, &second] {
            work.refused("push d", "hidden or ignored: .config.");
            work.refused("push d --hidden --ignore b", "hidden or ignored: docs/b.");
        }
        assert_eq!(second.ok("push d --hidden")["version"], 2);

        let part = Work::new(first.daemon, first.path.with_file_name("part"), "");
        part.ok("pull d@1/docs -o");
        assert_eq!(part.text(), "b=1");
        part.refused("push d", "has only /docs of dataset:d@1");
    });
}

#[test]
fn a_push_checks_every_path_that_it_leaves_out() {
    with_two("a=1 b=1 z/last.log=1", |first, _| {
        for number in 0..1001 {
            first.write(&format!("{number}.log=1"));
        }
        first.write("a=2 new/0.log=1");
        first.remove("b");
        first.refused("push d --ignore *.log", "hidden or ignored: z/last.log.");

        first.remove("z/last.log");
        assert_eq!(first.ok("push d --ignore *.log")["warnings"], json!([]));
    });
}

#[test]
fn an_update_does_not_destroy_the_last_copy_of_a_removed_version() {
    with_two("a=1", |_, second| {
        second.write("only=2");
        second.ok("push d");
        second.daemon.ok(&["dataset", "rm", "d@2"]);

        assert!(
            second.ok("status")["warnings"]
                .to_string()
                .contains("d@2 is removed")
        );
        second.refused("pull d --update -o", "which is removed");
        second.ok("pull d --update --force -o");
        assert_eq!(second.text(), "a=1");
    });
}

#[test]
fn a_push_under_another_name_ends_no_local_change() {
    with_two("a=1 b=1", |first, second| {
        first.write("a=2");
        first.ok("push d");
        second.write("b=2 new=2");
        second.ok("push fork");

        second.ok("pull d --update -o");
        assert_eq!(second.text(), "a=2 b=2 new=2");

        // Nor does it let an update to a third name remove the folder's own files.
        let own = Work::new(first.daemon, first.path.with_file_name("own"), "mine=1");
        own.ok("push own");
        own.ok("pull d --update -o");
        assert_eq!(own.text(), "a=2 b=1 mine=1");
    });
}

#[test]
fn a_folder_does_not_inherit_the_version_of_another_at_its_path() {
    with_two("a=1", |first, second| {
        first.write("a=2");
        first.ok("push d");
        let aside = second.path.with_file_name("aside");
        fs::rename(&second.path, &aside).unwrap();
        second.ok("pull d -o");
        fs::remove_dir_all(&second.path).unwrap();
        fs::rename(&aside, &second.path).unwrap();

        second.refused("pull d --update -o", "another folder was at this path");
        let stderr = String::from_utf8(second.run("push d").stderr).unwrap();
        assert!(stderr.contains("was not checked"), "{stderr}");
    });
}

#[test]
fn run_bits_survive_and_an_update_keeps_who_may_read() {
    with_two("run=1 secret=1 bin/tool=1", |first, second| {
        let plain = first.ok("push d");
        first.chmod("run", 0o755);
        first.chmod("bin/tool", 0o700);
        assert_eq!(first.changes(), json!([[], ["bin/tool", "run"], []]));

        let pushed = first.ok("push d");
        assert_eq!(
            (&pushed["cid"], &pushed["version"]),
            (&plain["cid"], &json!(2))
        );
        assert!(
            pushed["warnings"][0]
                .as_str()
                .unwrap()
                .ends_with("read here: bin/tool")
        );

        first.write("secret=2");
        first.ok("push d");
        second.chmod("secret", 0o600);
        second.ok("pull d --update -o");
        assert_eq!(second.mode("secret"), 0o600);
        assert_eq!(second.changes(), json!([[], ["secret"], []]));
        second.ok("pull d --update --force -o");
        assert_eq!(second.mode("secret"), 0o600);
        second.chmod("secret", 0o644);

        // They also survive a removal, and reach a new folder and an empty one.
        first.daemon.ok(&["dataset", "rm", "d@3"]);
        first.daemon.ok(&["dataset", "restore", "d@3"]);
        let new = Work::new(first.daemon, first.path.with_file_name("new"), "");
        let empty = Work::new(first.daemon, first.path.with_file_name("empty"), "");
        fs::create_dir(&empty.path).unwrap();
        new.ok("pull d -o");
        empty.ok("pull d -o");
        for work in [&second, &new, &empty] {
            let run_bits = ["run", "bin/tool", "secret"].map(|name| work.mode(name) & 0o100);
            assert_eq!(run_bits, [0o100, 0o100, 0]);
            assert_eq!(work.changes(), json!([[], [], []]));
        }

        second.ok("pull d@1 --update -o");
        assert_eq!(second.mode("run") & 0o111, 0);
    });
}

#[test]
fn ignore_rules_apply_to_paths_and_travel_with_the_files() {
    with_two("a=1", |first, second| {
        let rules = "\u{feff}*.tmp\r\n!keep.tmp\r\n/build/\r\n";
        write_file(&first.path.join(".ipfsignore"), rules);
        first.write("x.tmp=1 src/keep.tmp=1 build/o=1 src/build/o=1 notes=1");
        let added = first.ok("status --ignore notes")["added"].clone();
        assert_eq!(added, json!([".ipfsignore", "src/build/o", "src/keep.tmp"]));

        assert_eq!(first.ok("push d --ignore notes")["warnings"], json!([]));
        second.ok("pull d --update -o");
        let names = Vec::from_iter(second.files().into_keys());
        assert_eq!(names, [".ipfsignore", "a", "src/build/o", "src/keep.tmp"]);
        first.refused("push d --ignore [z-a]", "invalid ignore rule");
    });
}

#[test]
fn with_a_remembered_chunker_an_insertion_costs_little() {
    with_two("a=1", |first, second| {
        let rows = noise(1, 4 << 20);
        write_file(&first.path.join("rows"), &rows);
        first.ok("push d --chunker buzhash");
        second.ok("pull d --update -o");

        // Another folder pushes, without the option.
        let inserted = [&rows[..1000], b"one more row", &rows[1000..]].concat();
        write_file(&second.path.join("rows"), &inserted);
        assert_eq!(second.ok("push d")["chunker"], "buzhash");

        let fetched = first.ok("pull d --update -o")["fetched"].as_u64().unwrap();
        assert!((1..=1 << 20).contains(&fetched), "{fetched}");
        assert!(fs::read(first.path.join("rows")).unwrap() == inserted);
    });
}

#[test]
fn of_two_pushes_that_race_on_two_members_one_is_refused() {
    let cluster = Cluster::start_with_stable_leader(1, 1);
    let scratch = tempfile::tempdir().unwrap();
    let first = Work::new(&cluster.masters[0], scratch.path().join("first"), "a=1");
    let second = Work::new(&cluster.workers[0], scratch.path().join("second"), "");
    first.ok("push d");
    second.ok("pull d -o");

    for round in 0..3 {
        first.write(&format!("first={round}"));
        second.write(&format!("second={round}"));
        let pushes = [&first, &second].map(|work| work.start("push d"));
        let passed = pushes.map(|push| push.wait_with_output().unwrap().status.success());
        assert!(passed[0] != passed[1], "{passed:?}");

        let (winner, loser) = if passed[0] {
            (&first, &second)
        } else {
            (&second, &first)
        };
        loser.ok("pull d --update -o");
        loser.ok("push d");
        winner.ok("pull d --update -o");
        assert_eq!(winner.text(), format!("a=1 first={round} second={round}"));
    }
}

/// Two users edit, push and update at random, and commands are killed. Each edit writes a new
/// text, and a user takes the other's text only after a refusal.
struct Team<'a> {
    works: [Work<'a>; 2],
    random: StdRng,
    /// For each user, the files that they have changed and not pushed for certain: the new text, or
    /// `None` after a deletion.
    unpushed: [BTreeMap<String, Option<String>>; 2],
    /// The files of each version, by its number.
    versions: Vec<Files>,
}

impl Team<'_> {
    const NAMES: [&'static str; 6] = ["a", "b", "c", "x/d", "x/e", "x/y/f"];

    fn edit(&mut self, user: usize, step: usize) {
        let name = Team::NAMES[self.random.random_range(0..Team::NAMES.len())];
        let work = &self.works[user];
        if self.random.random_bool(0.25) && work.path.join(name).exists() {
            work.remove(name);
            self.unpushed[user].insert(name.into(), None);
        } else {
            work.write(&format!("{name}={step}"));
            self.unpushed[user].insert(name.into(), Some(step.to_string()));
        }
    }

    /// Runs a command, and may kill it at some point of the time that commands take.
    fn attempt(&mut self, user: usize, words: &str, may_kill: bool) -> Output {
        let work = &self.works[user];
        let (_, usual) = timed(|| work.run("status"));
        let delay = usual.mul_f64(self.random.random_range(0.5..2.5));

        let mut child = work.start(words);
        if may_kill && self.random.random_bool(0.4) {
            #[allow(clippy::disallowed_methods, reason = "the kill comes at a random time")]
            std::thread::sleep(delay);
            child.kill().unwrap();
        }
        child.wait_with_output().unwrap()
    }

    /// Checks that a new version differs from the last one only by the edits of `user`.
    fn push(&mut self, user: usize, may_kill: bool) -> bool {
        let output = self.attempt(user, "push d", may_kill);

        // A tag waits for the commit of a killed push.
        let daemon = self.works[user].daemon;
        daemon.ok(&["dataset", "tag", "d@1", "first"]);
        let number = daemon.json(&["dataset", "ls"])["versions"][0]["version"].as_u64();
        let number = number.unwrap() as usize;
        while self.versions.len() <= number {
            let next = self.versions.len();
            let copy = Work::new(
                daemon,
                self.works[0].path.with_file_name(format!("v{next}")),
                "",
            );
            copy.ok(&format!("pull d@{next} -o"));

            let (last, files) = (&self.versions[next - 1], copy.files());
            for name in Team::NAMES
                .into_iter()
                .filter(|name| last.get(*name) != files.get(*name))
            {
                let edit = self.unpushed[user].get(name).map(Option::as_ref);
                assert_eq!(edit, Some(files.get(name)), "version {next} undoes {name}");
            }
            self.versions.push(files);
        }

        if output.status.success() {
            assert_eq!(self.versions.last(), Some(&self.works[user].files()));
            self.unpushed[user].clear();
        }
        output.status.success()
    }

    /// Checks that an update keeps the user's edits. After a refusal the user gives them up.
    fn update(&mut self, user: usize, may_kill: bool) {
        let output = self.attempt(user, "pull d --update -o", may_kill);
        let files = self.works[user].files();

        // A deleted file returns if the other user has written it since. A text may be replaced if a
        // push that was killed has put it into a version.
        self.unpushed[user].retain(|name, edit| {
            let is_kept = files.get(name) == edit.as_ref();
            let is_latest = files.get(name) == self.versions.last().unwrap().get(name);
            let mut versions = self.versions.iter();
            let is_safe =
                edit.is_none() || versions.any(|version| version.get(name) == edit.as_ref());
            assert!(
                is_kept || (is_latest && is_safe),
                "{name}={edit:?} is lost: {output:?}"
            );
            is_kept
        });

        if output.status.code() == Some(1) {
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert!(stderr.contains("local changes"), "{stderr}");
            self.works[user].ok("pull d --update --force -o");
            self.unpushed[user].clear();

            // Its own new files stay.
            let latest = self.versions.last().unwrap();
            for (name, text) in self.works[user].files() {
                if !latest.contains_key(&name) {
                    self.unpushed[user].insert(name, Some(text));
                }
            }
        }
    }
}

#[test]
fn no_edit_is_lost_without_a_refusal() {
    let seeds = std::env::var("SEEDS").map_or(1, |count| count.parse().unwrap());
    for seed in 0..seeds {
        with_two("a=0 x/d=0 keep=0", |first, second| {
            println!("seed {seed}");
            let mut team = Team {
                versions: vec![Files::new(), first.files()],
                works: [first, second],
                random: StdRng::seed_from_u64(seed),
                unpushed: Default::default(),
            };

            for step in 1..=60 {
                let user = team.random.random_range(0..2);
                match team.random.random_range(0..4) {
                    0 => drop(team.push(user, true)),
                    1 => team.update(user, true),
                    _ => team.edit(user, step),
                }
            }

            for user in [0, 1, 0] {
                team.update(user, false);
                assert!(team.push(user, false));
            }
            assert_eq!(team.works[0].files(), team.works[1].files());
        });
    }
}

#[test]
fn a_folder_without_a_record_is_tracked_after_an_update_to_its_version() {
    with_two("a=1 b=1", |first, _| {
        let moved = Work::new(first.daemon, first.path.with_file_name("moved"), "a=1 b=1");
        moved.refused("status", "no pull or push of this folder is recorded");
        moved.ok("pull d@1 --update -o");

        first.remove("b");
        first.ok("push d");
        moved.ok("pull d --update -o");
        assert_eq!(moved.text(), "a=1");
    });
}
