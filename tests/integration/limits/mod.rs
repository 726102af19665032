//! No request freezes the daemon: each route and codec gets its largest input, within the caps of
//! [`Watched`].
//!
//! The routes come from the daemon's OpenAPI document, so a new one needs no line here. The caps
//! are in the daemon's processor time, and scaled by the machine's speed. `--nocapture`
//! prints what the costlier requests took.
#![cfg(target_os = "linux")]

mod blocks;
mod routes;
mod watched;

use watched::{Request, Watched};

use ipfs_kit_base::{Cid, cid::Multihash};

/// The empty directory, which every node has. It is a valid peer ID too.
const EMPTY_DIR: &str = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn";
/// What a URL of 64 KiB leaves for one value.
const URL_BYTES: usize = 64_000;

/// Valid base58, with or without its first letter as the multibase.
fn base58(bytes: usize) -> String {
    format!("z{}", "2".repeat(bytes - 1))
}

#[test]
fn the_longest_cid_is_read_in_every_base() {
    let largest_code = u64::MAX >> 1;
    let cid = Cid::new_v1(
        largest_code,
        Multihash::wrap(largest_code, &[0xff; 128]).unwrap(),
    );

    for (name, base) in ipfs_kit_base::dag::cids::BASES
        .iter()
        .filter(|(name, _)| *name != "identity")
    {
        let text = multibase::encode(*base, cid.to_bytes());
        assert_eq!(ipfs_kit_base::cid::decode_text(&text), Ok(cid), "{name}");
    }
}

#[test]
fn input_over_a_limit_is_refused_by_name() {
    let daemon = Watched::start();
    let post = |route: String| Request::api("POST", &format!("/api/v0/{route}"));

    for (request, message) in [
        (
            post(format!("cid/inspect?arg={}", base58(1201))),
            "longer than 1200 bytes",
        ),
        (
            post(format!("swarm/connect?arg=/p2p/{}", base58(2044))),
            "longer than 2048 bytes",
        ),
        (
            post(format!(
                "cid/format?arg={EMPTY_DIR}&f={}",
                "%25s".repeat(129)
            )),
            "longer than 256 bytes",
        ),
        (
            post(format!("refs?arg={EMPTY_DIR}&format={}", "x".repeat(257))),
            "longer than 256 bytes",
        ),
        (
            post("cid/base32".into()).file(base58(16_000_000)),
            "longer than 65536 bytes",
        ),
        (
            post("cid/base32".into()).file("a\n".repeat(8_000_000)),
            "more than 400000 arguments",
        ),
    ] {
        let reply = daemon.call(&request);
        assert!(
            reply.text.contains(message),
            "{message}: {:.300}",
            reply.text
        );
    }
    daemon.finish();
}
