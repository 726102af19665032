//! Lists in files, checked through [`DenyList`].

use std::{fs, path::Path};

use super::*;
use crate::cid;

/// One multihash as dag-pb, raw and CIDv0. These CIDs and the double hashes are the specification's
/// examples.
const PB: &str = "bafybeihvvulpp4evxj7x7armbqcyg6uezzuig6jp3lktpbovlqfkuqeuoq";
const RAW: &str = "bafkreihvvulpp4evxj7x7armbqcyg6uezzuig6jp3lktpbovlqfkuqeuoq";
const V0: &str = "QmesfgDQ3q6prBy2Kg2gKbW4MAGuWiRP2DVuGA5MZSERLo";

async fn open(folder: &Path) -> Result<DenyList, Unreadable> {
    let stopped = Tasks::new();
    stopped.stop();
    DenyList::watch(vec![folder.join("absent"), folder.into()], &stopped).await
}

async fn list(text: impl AsRef<[u8]>) -> Result<DenyList, Unreadable> {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("a.deny"), text).unwrap();
    open(folder.path()).await
}

/// The status for `ROOT/PATH`; 200 if it is allowed.
fn status(lists: &DenyList, path: &str) -> u16 {
    let parts: Vec<String> = path.split('/').map(Into::into).collect();
    let cid = cid::parse(&parts[0]);
    let key = parts[0].parse();
    let root = cid
        .as_ref()
        .map(Root::Cid)
        .or(key.as_ref().map(Root::Key))
        .unwrap_or(Root::Domain(&parts[0]));

    lists
        .check(root, &parts[1..])
        .map_or_else(|denied| denied.status(), |()| 200)
}

async fn expect(rules: &str, denied: &[&str], allowed: &[&str]) {
    let lists = list(rules.replace("CID", PB)).await.unwrap();
    assert_eq!(lists.files()[0].faults(), None);

    for (paths, wanted) in [(denied, 410), (allowed, 200)] {
        for path in paths {
            assert_eq!(
                status(&lists, &path.replace("CID", V0)),
                wanted,
                "{path} under {rules}"
            );
        }
    }
}

#[tokio::test]
async fn paths_match_in_every_spelling() {
    expect("/ipfs/CID", &[PB, RAW, V0, "CID/below"], &["a.example"]).await;
    expect("/ipfs/CID/*", &["CID", "CID/a/b"], &[]).await;
    expect(
        "/ipfs/CID/a%20b/c+d/",
        &["CID/a b/c+d", "CID//a b/c+d/"],
        &["CID", "CID/a b", "CID/a b/c+d/e"],
    )
    .await;
    expect(
        "/ipfs/CID/ab/*",
        &["CID/ab", "CID/abc", "CID/ab/c"],
        &["CID", "CID/a", "CID/x/ab"],
    )
    .await;
    expect("/ipfs/CID/a%2A", &["CID/a*"], &["CID/ab"]).await;

    expect(
        "/ipns/My-Site.example.",
        &["my-site.EXAMPLE", "my--site-example/a"],
        &["www.my-site.example"],
    )
    .await;
    expect(
        "/ipns/bücher.example/a*",
        &["xn--bcher-kva.example/ab"],
        &["xn--bcher-kva.example"],
    )
    .await;

    let key = "/ipns/k51qzi5uqu5dhmzyv3zac033i7rl9hkgczxyl81lwoukda2htteop7d3x0y1mf";
    expect(
        key,
        &["12D3KooWDkNqEJNmreF3NYYFK1ws7Ra2fuW6cHBTu567SPV3LdYA"],
        &[],
    )
    .await;

    for empty in ["bafkqaaa", "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn"] {
        expect(&format!("/ipfs/{empty}"), &[], &[empty]).await;
    }
}

#[tokio::test]
async fn double_hashes_match() {
    let legacy = "bafybeiefwqslmf6zyyrxodaxx4vwqircuxpza5ri45ws3y5a62ypxti42e";
    let blake3 = "bafyb4ieqht3b2rssdmc7sjv2cy2gfdilxkfh7623nvndziyqnawkmo266a";

    for (hash, path) in [
        (
            "QmX9dhRcQcKUw3Ws8485T5a9dtjrSCQaUAHnG4iK9i4ceM",
            "QmVTF1yEejXd9iMgoRTFDxBv7HAz9kuZcQNBzHrceuK9HR",
        ),
        (
            "gW813G35CnLsy7gRYYHuf63hrz71U1xoLFDVeV7actx6oX",
            &format!("{blake3}/path"),
        ),
        (
            "d9d295bde21f422d471a90f2a37ec53049fdf3e5fa3ee2e8f20e10003da429e7",
            legacy,
        ),
        (
            "3f8b9febd851873b3774b937cce126910699ceac56e72e64b866f8e258d09572",
            &format!("{legacy}/path"),
        ),
        (
            "c555c4de78827ba42527dd3dc5398db38d6c0a8c345a88e0158b2d100f317e50",
            "bad-domain-name.tld",
        ),
    ] {
        expect(
            &format!("//{hash}"),
            &[path],
            &[PB, blake3, &format!("{path}2")],
        )
        .await;

        let namespace = if path.contains('.') { "ipns" } else { "ipfs" };
        expect(&format!("//{hash}\n!/{namespace}/{path}"), &[], &[path]).await;
        expect(&format!("/{namespace}/{path}\n!//{hash}"), &[], &[path]).await;
    }
}

#[tokio::test]
async fn the_last_rule_decides_and_hints_set_the_status() {
    expect(
        "!/ipfs/CID/a1\n/ipfs/CID/a*\n!/ipfs/CID/a2",
        &["CID/a1", "CID/a3"],
        &["CID/a2"],
    )
    .await;
    expect("# only a comment\n---\n/ipfs/CID", &["CID"], &[]).await;

    let text = "\u{feff}own: [{version: 2}]\r\nversion: 1\r\nhints:\r\n  gateway_status: 451\r\n---\r\n\
                /ipns/a.example why:law # note\r\n\r\n  /ipns/b.example gateway_status:404";
    let lists = list(text).await.unwrap();
    assert_eq!(
        ["a.example", "b.example"].map(|name| status(&lists, name)),
        [451, 404]
    );
}

#[tokio::test]
async fn faulty_lines_are_reported_and_faulty_files_refused() {
    let lists = list(format!(
        "---\n{PB}\n/ipfs/x\n//12\n/ipns/*.a\n/ipns/a.example/b c\n/ipfs/{PB}"
    ))
    .await
    .unwrap();
    assert_eq!(
        lists.files()[0].faults().unwrap(),
        "line 2: a rule must begin with `/ipfs/`, `/ipns/` or `//` (5 invalid lines in total)"
    );
    assert_eq!(status(&lists, PB), 410);

    for (text, why) in [
        (&b"version: 2\n---\n"[..], "only 1"),
        (b"name: [\n---\n", "header"),
        (b"/ipns/a.example\n---\n", "`name: value`"),
        (b"/\0i\0", "UTF-8"),
        (&vec![b'#'; 3 << 20], "line 1 exceeds 2 MiB"),
    ] {
        let reason = list(text).await.err().expect(why).reason;
        assert!(reason.contains(why), "{reason}");
    }
}

#[tokio::test]
async fn changes_apply_and_a_damaged_list_keeps_its_rules() {
    let folder = tempfile::tempdir().unwrap();
    let lists = open(folder.path()).await.unwrap();

    for (name, text, wanted) in [
        ("b.txt", Some("/ipns/a.example"), 200),
        ("b.deny", Some("/ipns/a.example"), 410),
        ("a.deny", Some("!/ipns/a.example"), 410),
        ("c.deny", Some("!/ipns/a.example"), 200),
        ("c.deny", None, 410),
        ("b.deny", Some("version: 9\n---\n\n"), 410),
        ("b.deny", Some(""), 200),
    ] {
        let path = folder.path().join(name);
        text.map_or_else(|| fs::remove_file(&path), |text| fs::write(&path, text))
            .unwrap();
        lists.reload().await;
        assert_eq!(status(&lists, "a.example"), wanted, "{name}: {text:?}");
    }

    assert!(lists.files().iter().all(|file| file.error.is_none()));
}
