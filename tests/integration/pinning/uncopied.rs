//! Pins whose only sources are the released copies of other pins. Nothing may delete those.

use std::{collections::HashSet, fs};

use super::{
    space::{await_reclaiming, data, disk, source, worker},
    spread::await_capacities,
    *,
};
use crate::common::{ABSENT, noise, run_on, stderr_of, until, until_copied};

const QUICK_RECLAIM: (&str, &str) = ("IPFS_KIT_STORAGE_RECLAIM_AFTER", "1s");
/// Stands for a large pin or a backlog: no folder of these tests is copied at this rate.
const STALL_COPIES: &str = "cluster config set pins.copy_rate 1KiB";
const RESUME_COPIES: &str = "cluster config set pins.copy_rate 100MiB";

fn stored(member: &Daemon) -> HashSet<String> {
    let cids = member.text(&["refs", "local"]);
    cids.lines().map(Into::into).collect()
}

fn stored_by_any(members: &[&Daemon]) -> HashSet<String> {
    members.iter().flat_map(|member| stored(member)).collect()
}

fn await_copies(master: &Daemon) {
    until_copied("all pins have their copies", || {
        listed(master, "--state pinned") == listed(master, "")
    });
}

/// Until a member has reported its copies, its removal is refused for another reason.
fn assert_stays_for(master: &Daemon, member: &Daemon, reason: &str) {
    until("the refusal names the reason", || {
        let refusal = master.fails(&["cluster", "remove", &member.peer]);
        refusal.contains(reason)
    });
}

/// Two workers that share the only copies of some pinned files.
struct PinnedFiles {
    master: Daemon,
    workers: [Daemon; 2],
    /// A node outside the cluster, which has none of the files.
    outsider: Daemon,
    files: Vec<String>,
    blocks: HashSet<String>,
}

impl PinnedFiles {
    fn start(folder: &Path, env: &[(&str, &str)]) -> Self {
        let master = founder(&folder.join("master"), env);
        master.json_line("cluster config set pins.target_copies 1");
        let workers = ["w0", "w1"].map(|name| worker(&master, name, env));
        let outsider = source(&[&master, &workers[0], &workers[1]]);

        // The first files may move from one worker to the other, which leaves them on both.
        let each_has_own_blocks = || {
            let [first, second] = workers.each_ref().map(stored);
            (&first - &second).len().min((&second - &first).len()) >= 15
        };
        let mut files = Vec::new();
        while !each_has_own_blocks() {
            for _ in 0..4 {
                let path = folder.join("file");
                fs::write(&path, data(files.len() as u8, 1)).unwrap();
                let added = outsider.json_line(&format!("add --pin=false {}", path.display()));
                files.push(text(&added["cid"]));
            }
            master.json_line(&format!("cluster pin add {}", files.join(" ")));
            await_copies(&master);
        }

        let blocks = &stored(&outsider) & &stored_by_any(&workers.each_ref());
        outsider.ok(&["repo", "gc"]);
        PinnedFiles {
            master,
            workers,
            outsider,
            files,
            blocks,
        }
    }

    /// Gathers the files in a folder on `builder`, pins that, and unpins the files at once.
    fn replace_by_folder(&self, builder: &Daemon) -> String {
        builder.ok(&["files", "mkdir", "-p", "/year/month"]);
        for (number, file) in self.files.iter().enumerate() {
            let target = format!("/year/month/{number}");
            builder.ok(&["files", "cp", "--lazy", &format!("/ipfs/{file}"), &target]);
        }
        let root = text(&builder.json_line("files stat /year")["cid"]);

        let master = &self.master;
        master.json_line(STALL_COPIES);
        master.json_line(&format!("cluster pin add {root}"));
        master.json_line(&format!("cluster pin rm {}", self.files.join(" ")));
        for worker in &self.workers {
            until("the worker has released the files", || {
                let held = worker.text(&["pin", "verify", "--verbose"]);
                !self.files.iter().any(|file| held.contains(file))
            });
        }
        root
    }

    /// The number of the worker that does not copy this pin.
    fn bystander(&self, root: &str) -> usize {
        let status = self.master.json_line(&format!("cluster pin status {root}"));
        usize::from(status.to_string().contains(&self.workers[0].peer))
    }

    #[track_caller]
    fn assert_nothing_lost(&self) {
        let lost = &self.blocks - &stored_by_any(&self.workers.each_ref());
        assert_eq!(lost.len(), 0, "blocks of {} are lost", self.blocks.len());
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn reclaiming_waits_for_a_folder_of_unpinned_files() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = PinnedFiles::start(folder.path(), &[QUICK_RECLAIM]);
    let master = &cluster.master;

    // No member has the folder's own blocks, and another pin will never have a copy.
    master.json_line(&format!("cluster pin add {ABSENT}"));
    let root = cluster.replace_by_folder(&cluster.outsider);
    cluster.workers.iter().for_each(await_reclaiming);
    cluster.assert_nothing_lost();

    let bystander = &cluster.workers[cluster.bystander(&root)];
    assert_stays_for(master, bystander, &root);

    master.json_line(RESUME_COPIES);
    until("the old copies go", || disk(bystander) < 1 << 20);
    cluster.assert_nothing_lost();

    until("an alert names the pin that no member has", || {
        let alerts = master.run(&["cluster", "alerts"]).stdout;
        String::from_utf8_lossy(&alerts).contains(&format!("{ABSENT} has no copy"))
    });
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn no_command_deletes_the_unpinned_files_of_a_folder() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = PinnedFiles::start(folder.path(), &[]);
    let master = &cluster.master;
    let root = cluster.replace_by_folder(master);
    let number = cluster.bystander(&root);
    let bystander = &cluster.workers[number];

    let garbage = add(bystander, "garbage");
    master.json_line("cluster gc");
    bystander.ok(&["repo", "gc"]);
    cluster.assert_nothing_lost();
    assert!(!stored(bystander).contains(&garbage));

    let kept = &stored(bystander) & &cluster.blocks;
    let refusal = bystander.fails(&["block", "rm", kept.iter().next().unwrap()]);
    assert!(refusal.contains("needed by a cluster pin"), "{refusal}");

    for command in ["remove", "ok-to-stop --destroy"] {
        let refusal = master.run(&Vec::from_iter(
            format!("cluster {command} {}", bystander.peer).split(' '),
        ));
        assert_eq!(refusal.status.code(), Some(1), "{refusal:?}");
        assert!(format!("{refusal:?}").contains(&root), "{refusal:?}");
    }

    // Without its daemon, a member collects only its user's garbage.
    let garbage = add(bystander, "more garbage");
    let mut workers = Vec::from(cluster.workers);
    let repo = workers.remove(number).stop();
    let refusal = stderr_of(run_on(&repo, &["repo", "gc"]));
    assert!(refusal.contains("start `ipfs-kit daemon`"), "{refusal}");

    let left = stored(&lone(&repo, &[]));
    assert!(left.is_superset(&kept) && !left.contains(&garbage));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn nothing_is_deleted_while_the_links_of_a_pin_are_on_a_stopped_member() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let builder = worker(&master, "builder", &[]);
    let keeper = worker(&master, "keeper", &[]);
    let file = add(&keeper, noise(1, 300_000));
    builder.ok(&["files", "cp", "--lazy", &format!("/ipfs/{file}"), "/file"]);
    let root = text(&builder.json_line("files stat /")["cid"]);

    let peer = builder.peer.clone();
    let repo = builder.stop();
    master.json_line(&format!("cluster pin add {root}"));
    let refusal = keeper.fails_line("repo gc");
    assert!(
        refusal.contains(&root) && refusal.contains(&peer),
        "{refusal}"
    );

    assert_stays_for(&master, &keeper, &peer);

    let is_paused = || {
        let alerts = master
            .run(&["--format", "json", "cluster", "alerts"])
            .stdout;
        String::from_utf8_lossy(&alerts).contains("deletions-paused")
    };
    until("the alert opens", is_paused);
    let _builder = lone(&repo, &[]);
    until("the alert closes", || !is_paused());
    assert!(survives_gc(&keeper, &file));
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_spread_folder_is_rearranged_on_nearly_full_workers() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let small = [("IPFS_KIT_STORAGE_MAX", "32MiB")];
    let workers = ["w0", "w1", "w2", "w3"].map(|name| worker(&master, name, &small));
    await_capacities(&master);

    let files = folder.path().join("files");
    let content = |number: u8| data(number, 1)[..512 << 10].to_vec();
    fs::create_dir(&files).unwrap();
    for number in 0..80 {
        fs::write(files.join(number.to_string()), content(number)).unwrap();
    }
    let old = master.text(&["add", "-rQ", "--pin=false", files.to_str().unwrap()]);
    let old = old.trim();
    master.json_line(&format!("cluster pin add {old}"));
    await_copies(&master);
    until("the upload goes", || {
        master.ok(&["repo", "gc"]);
        disk(&master) < 8 << 20
    });

    let new_name = |number: u8| format!("{}-{number}", number % 7);
    for number in 0..80 {
        let target = format!("/{}", new_name(number));
        master.ok(&[
            "files",
            "cp",
            "--lazy",
            &format!("/ipfs/{old}/{number}"),
            &target,
        ]);
    }
    let new = text(&master.json_line("files stat /")["cid"]);

    master.json_line(STALL_COPIES);
    master.json_line(&format!("cluster pin add {new}"));
    master.json_line(&format!("cluster pin rm {old}"));
    for worker in &workers {
        until("the worker has released the old parts", || {
            worker.text(&["pin", "verify", "--verbose"]).lines().count() < 12
        });
    }
    master.json_line("cluster gc");
    master.json_line(RESUME_COPIES);

    // The new copies fit only as the old ones go.
    until_copied("the new folder has its copies", || {
        master.json_line("cluster gc");
        listed(&master, "--state pinned") == [new.as_str()]
    });
    for number in 0..80 {
        let read = master.ok(&["cat", &format!("{new}/{}", new_name(number))]);
        assert!(read == content(number), "file {number} differs");
    }
}
