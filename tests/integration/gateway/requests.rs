//! Unusual URLs and headers, as browsers, tools and reverse proxies send and need them.

use super::{Gateway, MISSING, ONE, TWO, subdomain};
use crate::common::{http, until};

#[test]
fn untidy_urls_lead_to_their_content() {
    let gateway = Gateway::start("");
    let root = gateway.add(&[("docs/index.html", "the docs")], &[]);
    gateway
        .ipfs(&root, "/docs?go-get=1")
        .expect(200, "the docs");

    for (path, status, location) in [
        ("/ipfs/ipfs/ROOT/docs/?a", 301, "/ipfs/ROOT/docs/?a"),
        (
            "/ipfs//ipns/site.example.org",
            301,
            "/ipns/site.example.org",
        ),
        ("/ipfs/ROOT/x/.././docs?a", 307, "/ipfs/ROOT/docs?a"),
        ("/ipfs/ROOT/docs/..", 307, "/ipfs/ROOT/"),
        ("/../..//other.example", 307, "/other.example"),
        ("/./\\other.example", 307, "/%5Cother.example"),
        ("/ipfs/ROOT/%2e%2e/x", 400, ""),
    ] {
        let answer = gateway.get(&path.replace("ROOT", &root), &[]);
        assert_eq!(
            (answer.status, answer.header("location")),
            (status, &*location.replace("ROOT", &root)),
            "{path}"
        );
    }
}

#[test]
fn a_splat_keeps_its_spelling_in_a_path_only() {
    let gateway = Gateway::start("");
    let rules = "/old/* /new/:splat\n/page/* /:splat.html\n/find/* /?q=:splat\n/host/* \
        https://example.org:splat\n";
    let host = subdomain(&gateway.add(&[("_redirects", rules)], &[]));

    for (path, location) in [
        ("/old/@me/a,b/", "/new/@me/a,b/"),
        ("/old/a_(b)%3F%23", "/new/a_(b)%3F%23"),
        ("/old/", "/new/"),
        ("/page/a/", "/a.html"),
        ("/find/a&b=c", "/?q=a%26b%3Dc"),
        (
            "/host/@other.example",
            "https://example.org%40other.example",
        ),
    ] {
        assert_eq!(gateway.get(path, &[&host]).header("location"), location);
    }
}

#[test]
fn a_client_that_accepts_a_page_gets_it() {
    let gateway = Gateway::start("");
    let host = subdomain(&gateway.add(&[("index.html", "the page")], &[]));
    let get = |accept: &str| gateway.get("/", &[&host, &format!("Accept: {accept}")]);

    for accept in [
        "text/html,application/cbor;q=0.1",
        "text/html,application/x-tar;q=0.9",
        "application/cbor,*/*",
    ] {
        assert_eq!(get(accept).text(), "the page", "{accept}");
    }
    get("text/html;q=0.5,application/vnd.ipld.raw")
        .expect(200, "content-type: application/vnd.ipld.raw");
    get("application/cbor,text/html;q=0").expect(406, "cannot convert");
}

#[test]
fn files_have_their_registered_types() {
    let gateway = Gateway::start("");
    let files: [(&str, &[u8], &str); 5] = [
        ("song.M4A", b"", "audio/mp4"),
        (
            "latin",
            b"Gr\xfc\xdfe\n",
            "text/plain; charset=windows-1252",
        ),
        ("page", b"<html\n lang=de>", "text/html"),
        ("latin-page", b"<!DOCTYPE html>\xe4", "text/html"),
        ("sound", b"\xff\xfb\x90\x64\x55\x55", "audio/mpeg"),
    ];
    let root = gateway.add(&files.map(|(name, bytes, _)| (name, bytes)), &[]);

    for (name, _, media_type) in files {
        assert_eq!(
            gateway
                .ipfs(&root, &format!("/{name}"))
                .header("content-type"),
            media_type,
            "{name}"
        );
    }
}

#[test]
fn the_head_for_a_long_path_fits_the_buffer_of_nginx() {
    let gateway = Gateway::start("");
    let name = "語".repeat(75);
    let paths = [
        [&*name; 2].join("/"),
        ["x", &name, &name, &name, &name, &name, &name].join("/"),
        ["d"; 90].join("/"),
    ];
    let root = gateway.add(&paths.each_ref().map(|path| (path, "text")), &[]);

    for path in paths {
        for (query, accept) in [
            ("", "*/*"),
            ("?download=true", "*/*"),
            ("", "application/vnd.ipld.raw"),
        ] {
            let url = format!("/ipfs/{root}/{}{query}", path.replace('語', "%E8%AA%9E"));
            let answer = gateway.get(&url, &[&format!("Accept: {accept}")]);
            assert!(
                answer.status == 200 && answer.head.len() + 4 <= 4096,
                "{}",
                answer.head
            );
        }
    }
    gateway.ipfs(&root, "/d/").expect(200, "ipfs-uri: ");
}

#[test]
fn every_answer_about_a_path_names_it_in_one_spelling() {
    let gateway = Gateway::with_env("", &[("IPFS_NS_MAP", "nodot:/ipfs/bafkqaaa")]);
    let root = gateway.add(&[("a+b/c#d", "text"), ("ä", "text")], &["--cid-version=1"]);

    for (path, status, uri, plain) in [
        ("/a+b/c%23d", 200, "/a%2Bb/c%23d", Some("/a+b/c#d")),
        ("/a%2bb", 301, "/a%2Bb", Some("/a+b")),
        ("/x%2F..%2F%c3%a4", 200, "/%C3%A4", None),
        ("/absent/", 404, "/absent/", Some("/absent/")),
    ] {
        let answer = gateway.ipfs(&root, path);
        let plain = plain.map(|plain| format!("/ipfs/{root}{plain}"));
        assert_eq!(answer.status, status, "{path}");
        assert_eq!(answer.header("ipfs-uri"), format!("ipfs://{root}{uri}"));
        assert_eq!(answer.header("x-ipfs-path"), plain.unwrap_or_default());
    }
}

#[test]
fn a_name_has_a_date_and_a_capped_ttl() {
    let gateway = Gateway::with_env("", &[("IPFS_KIT_NAMES_MAX_TTL", "30s")]);
    let path = format!(
        "/ipns/{}",
        gateway.run(&["name", "publish", "-Q", "--ttl", "1h", ONE])
    );
    let first = gateway.get(&path, &[]);
    let date = first.header("last-modified");
    assert!(date.ends_with(" GMT"), "{}", first.head);

    assert!(
        first
            .header("cache-control")
            .replace("public, max-age=", "")
            .parse::<u64>()
            .unwrap()
            <= 30
    );
    gateway
        .get(&format!("{path}?format=ipns-record"), &[])
        .expect(200, "max-age=30\r");

    gateway.run(&["name", "publish", TWO]);
    gateway
        .get(&path, &[&format!("If-Modified-Since: {date}")])
        .expect(200, "\r\n\r\ntwo");
}

#[test]
fn a_visitor_behind_a_proxy_has_a_share_of_the_slots() {
    let gateway = Gateway::start("max_requests: 4, timeout: 10m");
    let _waiting = gateway.send(
        &format!("GET /ipfs/{MISSING}"),
        &["X-Forwarded-For: 192.0.2.1"],
    );
    until("its slot is taken", || {
        http(&gateway.daemon, "GET /metrics", &[], "")
            .2
            .contains("\nipfs_kit_gateway_requests 1")
    });

    let status = |hops| {
        gateway
            .get(
                &format!("{ONE}?format=car"),
                &[&format!("X-Forwarded-For: {hops}")],
            )
            .status
    };
    assert_eq!(
        [
            "192.0.2.1",
            "192.0.2.9, 192.0.2.1:80, 10.0.0.1",
            "192.0.2.2"
        ]
        .map(status),
        [429, 429, 200]
    );
}
