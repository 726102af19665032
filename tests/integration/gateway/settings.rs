//! The settings that change a gateway's responses: compression and the operator's headers.

use std::io::Read;

use super::{Gateway, ONE, counting};

const GZIP: &str = "Accept-Encoding: br, gzip;q=0.5";

#[test]
fn only_whole_responses_of_text_are_compressed() {
    let text = String::from_iter((0..100_000).map(|number| format!("line {number}\n")));
    let files = [
        ("a.txt", text.clone().into_bytes()),
        ("b.bin", counting(50_000)),
    ];
    let gateway = Gateway::start("gzip: true");
    let root = gateway.add(&files, &[]);
    let path = format!("/ipfs/{root}/a.txt");

    let answer = gateway.get(&path, &[GZIP]);
    let mut unpacked = String::new();
    flate2::read::GzDecoder::new(&answer.body[..])
        .read_to_string(&mut unpacked)
        .unwrap();
    assert!(answer.is_complete && unpacked == text && answer.body.len() < text.len() / 2);
    assert!(
        answer.head.contains("vary: Accept-Encoding"),
        "{}",
        answer.head
    );

    // The tag of the compressed bytes revalidates, but does not resume.
    let etag = answer.header("etag");
    assert_eq!(
        gateway
            .get(&path, &[GZIP, &format!("If-None-Match: {etag}")])
            .status,
        304
    );
    let resumed = gateway.get(&path, &[&format!("If-Range: {etag}"), "Range: bytes=5-"]);
    assert_eq!(resumed.status, 200);

    for (path, headers) in [
        (path.clone(), &[][..]),
        (path.clone(), &["Accept-Encoding: gzip;q=0"]),
        (path.clone(), &[GZIP, "Range: bytes=0-9999"]),
        (format!("{path}?format=car"), &[GZIP]),
        (format!("/ipfs/{root}/b.bin"), &[GZIP]),
        (ONE.into(), &[GZIP]),
    ] {
        let answer = gateway.get(&path, headers);
        let is_plain = answer.status < 300 && !answer.head.contains("content-encoding");
        assert!(is_plain, "{path} {headers:?}: {}", answer.head);
    }

    // A response that lacks a block must not look complete.
    let last = gateway.run(&["refs", &gateway.cid_of(&root, "a.txt")]);
    let local = Gateway::start("gzip: true, serve: local");
    assert_eq!(local.add(&files, &[]), root);
    local.run(&["block", "rm", last.lines().last().unwrap()]);
    let answer = local.get(&path, &[GZIP]);
    assert!(answer.status != 200 || !answer.is_complete);
}

#[test]
fn the_operators_headers_replace_the_gateways_own() {
    let headers = "X-Frame-Options: DENY,Access-Control-Allow-Origin: https://a.test,\
                   Cache-Control: public, max-age=5,Expires: Thu, 01 Jan 2099 00:00:00 GMT";
    let gateway = Gateway::with_env("", &[("IPFS_KIT_GATEWAY_HEADERS", headers)]);

    for path in [ONE, "/ipfs/nonsense"] {
        let answer = gateway.get(path, &[GZIP]);
        assert_eq!(answer.header("x-frame-options"), "DENY");
        assert_eq!(
            answer.header("access-control-allow-origin"),
            "https://a.test"
        );
        let may_be_cached = answer.header("cache-control") == "public, max-age=5";
        assert_eq!(may_be_cached, path == ONE);
    }
    let answer = gateway.get(ONE, &[]);
    assert_eq!(answer.header("expires"), "Thu, 01 Jan 2099 00:00:00 GMT");

    let repo = gateway.daemon.stop();
    for (value, reason) in [
        ("Content-Length: 1", "only the gateway"),
        ("DENY", "NAME: VALUE"),
    ] {
        let mut command = crate::common::binary();
        command
            .env("IPFS_KIT_GATEWAY_HEADERS", value)
            .arg("--repo")
            .arg(&repo);
        let error = crate::common::stderr_of(command.args(["config", "show"]).output().unwrap());
        assert!(error.contains(reason), "{error}");
    }
}
