//! CAR and tar responses, also of incomplete and hostile DAGs.

use std::{fs, process::Command};

use ipfs_kit_base::{
    Block, Codec, Hash,
    dag::{
        car::{self, CarReader, Item},
        pb::{PbLink, PbNode},
        unixfs::{DataType, UnixFs},
    },
};

use super::{Answer, Gateway, counting};
use crate::common::{require, until, with_rising_limit};

/// The CIDs in a complete CAR response, whose blocks are verified.
fn blocks(answer: Answer) -> Vec<String> {
    assert!(
        answer.status == 200 && answer.is_complete,
        "{}",
        answer.head
    );

    let mut reader = CarReader::new();
    reader.feed(answer.body.into()).unwrap();
    let cid = |item| {
        if let Item::Section(section) = item {
            Some(*section.verify().unwrap().cid())
        } else {
            None
        }
    };
    std::iter::from_fn(|| reader.next_item())
        .filter_map(cid)
        .map(|cid| cid.to_string())
        .collect()
}

/// Builds nodes that `add` would not make.
#[derive(Default)]
struct Dag(Vec<u8>);

impl Dag {
    fn node(&mut self, node: UnixFs, links: &[(&str, &str)]) -> String {
        let link = |(name, cid): &(&str, &str)| PbLink {
            cid: cid.parse().unwrap(),
            name: (*name).into(),
            tsize: 0,
        };
        let node = PbNode {
            links: links.iter().map(link).collect(),
            data: Some(node.encode().into()),
        };
        let block = Block::new(
            Codec::DagPb,
            Hash::parse("sha2-256").unwrap(),
            node.encode(),
        )
        .unwrap();

        if self.0.is_empty() {
            self.0 = car::header(&[*block.cid()]);
        }
        self.0.extend(
            car::section_head(block.cid(), block.data().len())
                .iter()
                .chain(block.data()),
        );
        block.cid().to_string()
    }

    fn leaf(&mut self, kind: DataType) -> String {
        self.node(
            UnixFs {
                data: Some("x".into()),
                ..UnixFs::new(kind)
            },
            &[],
        )
    }

    fn folder(&mut self, links: &[(&str, &str)]) -> String {
        self.node(UnixFs::new(DataType::Directory), links)
    }

    /// A file of two equal parts, each said to have `size` bytes.
    fn twice(&mut self, part: &str, size: u64) -> String {
        self.node(
            UnixFs {
                blocksizes: vec![size; 2],
                ..UnixFs::new(DataType::File)
            },
            &[("", part), ("", part)],
        )
    }

    fn store(self, gateway: &Gateway) {
        let file = gateway.folder.path().join("dag.car");
        fs::write(&file, self.0).unwrap();
        gateway.run(&["dag", "import", file.to_str().unwrap()]);
    }
}

#[test]
fn archives_have_their_scope_and_never_look_complete_without_it() {
    let gateway = Gateway::start("serve: local");
    let data = counting(3000);
    let root = gateway.add(&[("a", &data), ("in/b", &data)], &["--chunker=size-1000"]);
    let file = gateway.cid_of(&root, "a");
    let car = |rest: &str| blocks(gateway.ipfs(&root, rest));
    let leaves = gateway.run(&["refs", &file]);
    let leaves: Vec<_> = leaves.lines().collect();

    assert!(
        gateway.ipfs(&root, "?format=car").body == gateway.daemon.ok(&["dag", "export", &root])
    );
    assert_eq!(car("?format=car&car-dups=y").len(), 10);
    assert_eq!(car("/a?format=car&dag-scope=block"), [&*root, &file]);

    let folder = gateway.folder.path();
    fs::write(
        folder.join("all.tar"),
        gateway.ipfs(&root, "?format=tar").body,
    )
    .unwrap();
    assert!(
        Command::new("tar")
            .args(["xf", "all.tar"])
            .current_dir(folder)
            .status()
            .unwrap()
            .success()
    );
    assert!(fs::read(folder.join(&root).join("in/b")).unwrap() == data);

    gateway.run(&["block", "rm", leaves[1]]);
    assert_eq!(
        car("/a?format=car&entity-bytes=-1000:*"),
        [&*root, &file, leaves[2]]
    );
    for rest in ["/a", "?format=car", "?format=tar"] {
        assert!(!gateway.ipfs(&root, rest).is_complete, "{rest}");
    }
    gateway
        .get(&format!("/ipfs/{file}"), &["Range: bytes=1000-"])
        .expect(404, leaves[1]);
}

#[test]
fn hostile_dags_meet_limits() {
    let gateway = Gateway::start("");
    let mut dag = Dag::default();
    let leaf = dag.leaf(DataType::File);
    let symlink = dag.leaf(DataType::Symlink);
    let huge = (0..32).fold(leaf.clone(), |part, level| dag.twice(&part, 1 << level));
    let too_deep = dag.twice(&huge, 1 << 32);
    let lying = dag.twice(&leaf, 2);
    let chain = (0..1030).fold(leaf.clone(), |below, _| dag.folder(&[("d", &below)]));
    let outside = dag.folder(&[("../a", &leaf)]);
    let inside = dag.folder(&[("b", &outside)]);
    let over_link = dag.folder(&[("a", &symlink), ("b", &outside)]);
    let through_link = dag.folder(&[("a", &symlink), ("a/b", &leaf)]);
    dag.store(&gateway);

    assert_eq!(
        blocks(gateway.ipfs(&huge, "?format=car&dag-scope=entity")).len(),
        33
    );
    gateway.ipfs(&too_deep, "").expect(422, "levels of a file");
    gateway
        .ipfs(&lying, "")
        .expect(422, "2 bytes declared, 1 found");
    gateway
        .ipfs(&chain, &"/d".repeat(257))
        .expect(400, "256 segments");
    gateway
        .ipfs(&outside, "?format=tar")
        .expect(422, "out of the archive");
    gateway
        .ipfs(&inside, "?format=tar")
        .expect(200, &format!("{inside}/a\0"));
    gateway
        .ipfs(&through_link, "?format=tar")
        .expect(422, "slash");
    for (root, rest) in [
        (&chain, "?format=car"),
        (&chain, "?format=tar"),
        (&over_link, "?format=tar"),
    ] {
        assert!(!gateway.ipfs(root, rest).is_complete, "{root}{rest}");
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn an_endless_response_holds_its_slot_until_its_time_is_up() {
    with_rising_limit(3, |seconds| {
        let mut dag = Dag::default();
        let leaf = dag.leaf(DataType::File);
        let huge = (0..32).fold(leaf.clone(), |part, level| dag.twice(&part, 1 << level));

        let gateway = Gateway::start(&format!("max_requests: 1, max_duration: {seconds}s"));
        dag.store(&gateway);

        let endless = gateway.send(&format!("GET /ipfs/{huge}"), &[]);
        endless.peek(&mut [0]).unwrap();
        let refused = gateway.ipfs(&leaf, "?format=car");
        require(refused.status == 429, &refused.head)?;
        refused.expect(429, "retry-after: ");
        gateway.ipfs(&leaf, "").expect(200, "\r\n\r\nx");

        assert!(!Answer::read(endless).is_complete);
        until("the slot is free", || {
            gateway.ipfs(&leaf, "?format=car").status == 200
        });
        Ok(())
    });
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_denied_path_cuts_off_an_archive_however_its_root_is_linked() {
    let gateway = Gateway::start("");
    let [site, other] =
        ["secret 1", "secret 2"].map(|text| gateway.add(&[("drafts/a", text)], &[]));
    let wrap = |key: &str, cid: &str| {
        let node = serde_json::json!({key: [{"/": cid}], "z": {"/": other}});
        gateway.run(&["dag", "put", &gateway.file(node.to_string())])
    };
    let around_site = wrap("a", &site);
    let with_own_rule = wrap("b", &other);
    let allowed = wrap("long", &gateway.add(&[("a", "fine")], &[]));
    let mut dag = Dag::default();
    let unnamed = dag.folder(&[("", &site)]);
    let relative = dag.folder(&[("../moved", &site)]);
    let moved = dag.folder(&[("in", &relative)]);
    dag.store(&gateway);

    let lists = gateway.daemon.repo.join("denylists");
    fs::create_dir_all(&lists).unwrap();
    fs::write(
        lists.join("own.deny"),
        format!("/ipfs/{with_own_rule}/b/0/drafts/a\n/ipfs/{site}/drafts*\n"),
    )
    .unwrap();
    until("the list is read", || {
        gateway.ipfs(&site, "/drafts").status == 410
    });

    for (root, format) in [
        (&around_site, "car"),
        (&with_own_rule, "car"),
        (&unnamed, "car"),
        (&moved, "tar"),
    ] {
        let answer = gateway.ipfs(root, &format!("?format={format}"));
        assert!(
            !answer.is_complete && !String::from_utf8_lossy(&answer.body).contains("secret"),
            "{root}"
        );
    }

    assert!(
        gateway.ipfs(&allowed, "?format=car").body
            == gateway.daemon.ok(&["dag", "export", &allowed])
    );
}
