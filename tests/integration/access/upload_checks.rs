//! `api.allowed_types` and `api.scanner`. tests/rigs/clamav.sh uses a real scanner.

use std::{collections::BTreeSet, fs, path::Path, thread};

use serde_json::json;
use tempfile::TempDir;

use super::{call, local, remote, routes::operations, start, try_start};
use crate::common::{ABSENT, Daemon, FORM, form, http, until, write_file};

const TYPES: &str = "IPFS_KIT_API_ALLOWED_TYPES";
const SCANNER: &str = "IPFS_KIT_API_SCANNER";
const PNG: &[u8] = b"\x89PNG\r\n\x1a\n and so on";

/// Refuses files with a marker. It runs in the repo, and waits there at the word `pause`.
const SCRIPT: &str = r#"
case $(cat) in
*unwanted*) echo "stdin: Marker FOUND"; exit 1 ;;
*crash*) kill -KILL $$ ;;
*pause*) touch paused; until [ -e resume ]; do sleep 0.02; done ;;
esac
[ -z "$IPFS_KIT_API_SCANNER" ]
"#;

/// The routes below `admin` that can keep content, and cannot check it.
const REFUSED: &[&str] = &[
    "POST /api/v0/block/put",
    "POST /api/v0/dag/import",
    "POST /api/v0/dag/put",
    "POST /api/v0/name/put",
    "POST /api/v0/pin/remote/add",
    "POST /api/v0/pin/update",
    "POST /api/v0/routing/provide",
    "POST /api/v0/routing/put",
    "POST /api/v2/cluster/pins/import",
    "POST /api/v2/cluster/pins/restore",
    "POST /api/v2/cluster/pins/update",
    "POST /api/v2/jobs",
    "POST /api/v2/jobs/pack",
    "POST /api/v2/jobs/retry",
    "POST /api/v2/jobs/submit",
    "POST /api/v2/registry/restore",
    "POST /api/v2/tasks",
    "POST /api/v2/tasks/batch",
    "POST /api/v2/tasks/retry",
    "POST /api/v2/tasks/run",
    "POST /api/v2/tasks/stream",
    "POST /api/v2/uploads",
    "POST /api/v2/uploads/blocks",
    "POST /api/v2/uploads/terms",
    "POST /pinning/pins",
    "POST /pinning/pins/{requestid}",
];

/// A daemon that checks uploads, and a token with every scope but `admin`.
struct Checked {
    daemon: Daemon,
    token: String,
    folder: TempDir,
}

impl Checked {
    fn start(env: &[(&str, &str)]) -> Checked {
        let folder = tempfile::tempdir().unwrap();
        write_file(&folder.path().join("scan.sh"), SCRIPT);
        let daemon = start(folder.path(), env);

        let create = "auth create user --scope read,write,tasks,pinning";
        Checked {
            token: local(&daemon.repo, create).unwrap(),
            daemon,
            folder,
        }
    }

    fn with_scanner() -> Checked {
        Checked::start(&[(SCANNER, "sh ../scan.sh")])
    }

    fn file(&self, name: &str, bytes: impl AsRef<[u8]>) -> String {
        write_file(&self.folder.path().join(name), bytes)
    }

    fn as_user(&self, line: &str) -> Result<String, String> {
        remote(&self.daemon.api, &self.token, line)
    }

    fn as_owner(&self, line: &str) -> String {
        local(&self.daemon.repo, line).unwrap()
    }

    #[track_caller]
    fn assert_refused(&self, line: &str, reason: &str) {
        let error = self.as_user(line).unwrap_err();
        assert!(error.contains(reason), "{line}: {error}");
    }

    /// Sends one file in a form, and returns the status and the body of the reply.
    fn post(&self, route: &str, name: &str, bytes: &[u8]) -> (u16, String) {
        let bearer = format!("Bearer {}", self.token);
        let headers = [FORM, ("Authorization", &bearer)];
        let request = format!("POST /api/v0/{route}");
        let (status, _, reply) = http(&self.daemon, &request, &headers, form(name, bytes));
        (status, reply)
    }
}

fn parent(path: &str) -> &str {
    Path::new(path).parent().unwrap().to_str().unwrap()
}

#[test]
fn the_type_of_a_file_comes_from_its_bytes() {
    let node = Checked::start(&[(TYPES, "Image/*, application/json")]);
    for (name, bytes) in [("picture.exe", PNG), ("list.bin", b"[1, 2]")] {
        let path = node.file(name, bytes);
        let cid = node.as_user(&format!("add -q {path}")).unwrap();
        let stored = node.as_owner(&format!("cat {cid}"));
        assert_eq!(stored, String::from_utf8_lossy(bytes));
    }

    let page = node.file("site/page.png", "<html><script>1</script>");
    let reason = "\"site/page.png\" is refused: its type is text/html, and `api.allowed_types` has \
        only image/*, application/json";
    node.assert_refused(&format!("add -r {}", parent(&page)), reason);

    let picture = node.file("links/picture.png", PNG);
    std::os::unix::fs::symlink("picture.png", format!("{picture}.link")).unwrap();
    node.assert_refused(&format!("add -r {}", parent(&picture)), "inode/symlink");

    // Only `admin` is exempt, and a caller cannot become one by sending no token.
    let admin = node.as_owner("auth create admin --scope admin");
    remote(&node.daemon.api, &admin, &format!("add {page}")).unwrap();
    assert_eq!(call(&node.daemon, "", "POST /api/v0/add", "").0, 401);
}

#[test]
fn a_refused_file_leaves_no_block() {
    let node = Checked::with_scanner();
    let blocks = node.as_owner("refs local");

    // The marker comes after more bytes than the store takes in one batch.
    let large = node.file("large.txt", "text ".repeat(1 << 20) + "unwanted");
    let reason = "large.txt\" is refused: the scanner reported \"stdin: Marker FOUND\"";
    for command in [
        "add",
        "add --incremental",
        "dataset push notes",
        "files write --create --truncate /large.txt",
    ] {
        node.assert_refused(&format!("{command} {large}"), reason);
    }

    for (route, name) in [
        ("add", ""),
        ("add?wrap-with-directory=true", ""),
        ("add?inline=true", "a"),
        ("add?to-files=/", "a"),
    ] {
        let (status, reply) = node.post(route, name, b"unwanted");
        assert!(status == 403 && reply.contains("FOUND"), "{route}: {reply}");
    }

    let link = node.folder.path().join("link");
    std::os::unix::fs::symlink("unwanted", &link).unwrap();
    node.assert_refused(&format!("add {}", link.display()), "FOUND");

    assert_eq!(node.as_owner("refs local"), blocks);
    assert_eq!(node.as_owner("pin ls"), "");
}

#[test]
fn a_file_is_stored_only_after_its_scan() {
    let node = Checked::with_scanner();
    let blocks = node.as_owner("refs local");
    let text = "text ".repeat(1 << 20) + "pause";
    let path = node.file("large.txt", &text);

    let cid = thread::scope(|scope| {
        let adding = scope.spawn(|| node.as_user(&format!("add -q {path}")));
        let paused = node.daemon.repo.join("paused");
        until("the scanner has read the file", || paused.exists());

        let meanwhile = node.as_owner("refs local");
        fs::write(node.daemon.repo.join("resume"), "").unwrap();
        assert_eq!(meanwhile, blocks);
        adding.join().unwrap().unwrap()
    });
    assert!(node.as_user(&format!("cat {cid}")).unwrap() == text);
}

#[test]
fn a_scanner_that_fails_refuses_the_file() {
    let (status, reply) = Checked::with_scanner().post("add", "a.txt", b"crash");
    assert!(status == 403 && reply.contains("SIGKILL"), "{reply}");

    let missing = Checked::start(&[(SCANNER, "./no-such-scanner -")]);
    let (status, reply) = missing.post("add", "a.txt", b"text");
    let reason = "failed to run the scanner ./no-such-scanner";
    assert!(status == 403 && reply.contains(reason), "{reply}");

    let (_, _, report) = call(&missing.daemon, &missing.token, "GET /api/v2/doctor", "");
    assert!(report.contains("no-such-scanner is missing"), "{report}");
}

#[test]
fn a_scanner_that_leaves_bytes_unread_admits_nothing() {
    let node = Checked::start(&[(SCANNER, "dd bs=1 count=4")]);
    for bytes in [5, 1_000_000] {
        let (status, reply) = node.post("add", "a.txt", &vec![b'a'; bytes]);
        assert!(
            status == 403 && reply.contains("has not read all of it"),
            "{reply}"
        );
    }
}

#[test]
fn a_file_cannot_be_written_in_pieces() {
    let node = Checked::with_scanner();
    let write = |options: &str, bytes: &[u8]| {
        node.post(
            &format!("files/write?arg=/a&create=true&{options}"),
            "",
            bytes,
        )
    };
    assert_eq!(write("exclusive=true", b"first").0, 200);
    assert_eq!(write("truncate=true", b"unwan").0, 200);

    for options in ["", "append=true", "o=5", "t=true&offset=5", "t=true&n=1"] {
        let (status, reply) = write(options, b"ted");
        assert!(status == 403 && reply.contains("--truncate"), "{options}");
    }
    assert_eq!(node.as_user("files read /a").unwrap(), "unwan");
}

#[test]
fn only_checked_or_pinned_roots_can_be_kept() {
    let node = Checked::with_scanner();
    node.as_owner("cluster init");
    let commands = |cid: &str, name: &str| {
        [
            format!("cluster pin add {cid}"),
            format!("cluster pin add {cid} --name {name}"),
            format!("files cp /ipfs/{cid} /{name}"),
            format!("pin add {cid}"),
        ]
    };
    let requests = |cid: &str| {
        let push = json!({"kind": "dataset", "content": cid, "version": {"name": "by-cid"}});
        let pin = format!("POST /api/v0/cluster/pin/add?arg={cid}");
        [
            ("POST /api/v2/registry/push", push.to_string()),
            (&pin, String::new()),
        ]
        .map(|(request, body)| call(&node.daemon, &node.token, request, &body).0)
    };

    let good = node.file("notes/good.txt", "good");
    let bad = node.file("bad.txt", "unwanted");
    let checked = node.as_user(&format!("add -q --pin=false {good}")).unwrap();
    let pinned = node.as_owner(&format!("add -q --raw-leaves {bad}"));
    for (cid, name) in [(&checked, "checked"), (&pinned, "pinned")] {
        assert_eq!(requests(cid), [200, 200], "{name}");
        for line in commands(cid, name) {
            node.as_user(&line).unwrap();
        }
    }

    // Reading a peer's content leaves it like this: stored, but not pinned.
    let cached = node.as_owner(&format!("add -q --pin=false {bad}"));
    let inline = node.as_owner(&format!("add -qn --inline --cid-version 1 {bad}"));
    let recoded = node.as_owner(&format!("cid format --cid-version 1 --mc raw {checked}"));
    for cid in [&cached, &inline, &recoded, ABSENT] {
        assert_eq!(requests(cid), [403, 403], "{cid}");
        for line in commands(cid, "other") {
            node.assert_refused(&line, "this node checks uploads");
        }
    }

    let follow = json!({"cids": [checked], "follow": true}).to_string();
    let request = "POST /api/v2/cluster/pins";
    assert_eq!(call(&node.daemon, &node.token, request, &follow).0, 403);
    node.assert_refused(&format!("add --hash sha1 {good}"), "sha1 needs the scope");

    // These commands upload and then keep the root.
    let notes = parent(&good);
    for line in [
        format!("dataset push notes {notes}"),
        format!("dataset push single {good}"),
        format!("cluster-add -r --cid-version 1 {notes}"),
        "files cp /checked /copy".to_owned(),
    ] {
        node.as_user(&line).unwrap();
    }
    assert_eq!(node.as_user("cat dataset:notes/good.txt").unwrap(), "good");
}

/// A new route fails this test until it is admitted in `upload_checks/routes.rs`, or listed here.
#[test]
fn every_route_is_admitted_or_known_to_be_refused() {
    let node = Checked::start(&[(TYPES, "text/plain"), ("IPFS_KIT_API_MAX_BODY", "200")]);
    // The body limit is the last check, so 413 shows that a request was admitted.
    let body = " ".repeat(201);

    let mut refused = BTreeSet::new();
    for (request, scopes) in operations(&node.daemon, &node.token) {
        let (status, _, reply) = call(&node.daemon, &node.token, &request, &body);
        if reply.contains("this node checks uploads") {
            refused.insert(request.replace("/api/v1/", "/api/v2/"));
        } else if scopes == ["admin"] {
            assert!(status == 403, "{request}: {reply}");
        } else {
            assert!(status == 413 || scopes.is_empty(), "{request}: {reply}");
        }
    }
    assert_eq!(Vec::from_iter(refused), REFUSED);
}

#[test]
fn a_malformed_type_stops_the_daemon() {
    let folder = tempfile::tempdir().unwrap();
    let error = try_start(folder.path(), &[(TYPES, "png")]).err().unwrap();
    assert!(
        error.contains("'png', which is not TYPE/SUBTYPE"),
        "{error}"
    );
}
