//! Files, sites and listings.

use super::{Answer, Gateway, counting, subdomain};

#[test]
fn ranges_and_validators_of_a_file() {
    let gateway = Gateway::start("");
    let data = counting(40_000);
    for layout in ["--trickle", "--raw-leaves"] {
        let root = gateway.add(
            &[("film.mp4", &data[..]), ("empty", &[])],
            &["--chunker=size-100", layout],
        );
        let path = format!("/ipfs/{root}/film.mp4");

        let whole = gateway.get(&path, &[]);
        assert!(
            whole.is_complete && whole.body == data && whole.header("content-type") == "video/mp4"
        );

        for (text, range) in [
            ("0-0", 0..1),
            ("99-17400", 99..17_401),
            ("39000-", 39_000..40_000),
            ("-1", 39_999..40_000),
        ] {
            let part = gateway.get(&path, &[&format!("Range: bytes={text}")]);
            part.expect(
                206,
                &format!(
                    "content-range: bytes {}-{}/40000",
                    range.start,
                    range.end - 1
                ),
            );
            assert!(part.is_complete && part.body == data[range], "{text}");
        }

        gateway
            .get(&path, &["Range: bytes=40000-"])
            .expect(416, "bytes */40000");
        gateway
            .get(&path, &["Range: bytes=0-1,260-260"])
            .expect(206, "bytes 260-260/40000\r\n\r\nA\r\n--");

        let tag = whole.header("etag");
        assert_eq!(
            gateway
                .get(&path, &["Range: bytes=1-2", &format!("If-Range: {tag}")])
                .status,
            206
        );
        assert_eq!(
            gateway
                .get(&path, &["Range: bytes=1-2", "If-Range: \"other\""])
                .status,
            200
        );
        gateway
            .get(&path, &[&format!("If-None-Match: \"other\", W/{tag}")])
            .expect(304, "immutable");

        Answer::read(gateway.send(&format!("HEAD {path}"), &[]))
            .expect(200, "content-length: 40000");
        assert_eq!(
            Answer::read(gateway.send(&format!("HEAD {path}?format=car"), &[]))
                .header("content-length"),
            ""
        );
        gateway
            .ipfs(&root, "/empty")
            .expect(200, "content-length: 0");
    }
}

#[test]
fn a_site_has_its_own_origin_with_index_and_redirects() {
    let gateway = Gateway::start("");
    let rules = "/old/* /docs/:splat 302\n/app/* /docs 200\n/* /404.html 404\n";
    let root = gateway.add(
        &[
            ("docs/index.html", "the docs"),
            ("404.html", "lost"),
            ("_redirects", rules),
        ],
        &[],
    );
    let host = subdomain(&root);

    gateway
        .get(&format!("/ipfs/{root}/docs"), &["Host: localhost"])
        .expect(301, &format!("//{}/docs", &host[6..]));
    gateway
        .get("//docs?a=b", &[&host])
        .expect(301, "location: /docs/?a=b\r");
    gateway.get("/docs/", &[&host]).expect(200, "the docs");

    gateway
        .get("/old/x?y", &[&host])
        .expect(302, "location: /docs/x?y\r");
    gateway
        .get("/app/settings", &[&host])
        .expect(200, "the docs");
    gateway
        .get("/none", &[&host, "Range: bytes=0-0", "If-None-Match: *"])
        .expect(404, "lost");

    gateway
        .ipfs(&root, "/old/x")
        .expect(404, &format!("no entry named 'old' in /ipfs/{root}"));
    gateway
        .get(&format!("/ipfs/{root}"), &["Service-Worker: script"])
        .expect(400, "service worker");
}

#[test]
fn a_name_follows_its_publisher() {
    let gateway = Gateway::start("");
    let path = gateway
        .get(&format!("/ipns/{}/", gateway.daemon.peer), &[])
        .header("location")
        .to_owned();
    gateway.get(&path, &[]).expect(502, "could not resolve");

    for text in ["first", "second"] {
        gateway.run(&[
            "name",
            "publish",
            "--ttl",
            "1m",
            &gateway.add(&[("index.html", text)], &[]),
        ]);
        let page = gateway.get(&path, &[]);
        let age = page.header("cache-control").replace("public, max-age=", "");
        assert!(
            page.text() == text && age.parse::<u64>().unwrap() <= 60,
            "{}",
            page.head
        );
    }

    assert_eq!(
        gateway
            .get(&format!("{path}?format=ipns-record"), &[])
            .header("cache-control"),
        "public, max-age=60"
    );
}

#[test]
fn names_stay_text_in_pages_and_headers() {
    let gateway = Gateway::start("");
    let name = "\"><img src=x>'&?#%41\\\r\nSet-Cookie: ä";
    let root = gateway.add(&[(format!("{name}/{name}.txt"), "<html>")], &[]);

    let folder = gateway
        .get(&entry_links(&gateway.ipfs(&root, "/"))[0], &[])
        .header("location")
        .to_owned();
    let listing = gateway.get(&folder, &[]);
    let file = &entry_links(&listing)[1];
    let error = gateway.get(&format!("{file}x"), &["Accept: text/html"]);
    for page in [&listing, &error] {
        assert!(
            page.text().contains("&lt;img") && !page.text().contains("<img"),
            "{}",
            page.text()
        );
    }

    let download = gateway.get(&format!("{file}?download=true"), &[]);
    download.expect(
        200,
        "attachment; filename=\"_><img src=x>'&?#_41___Set-Cookie: _.txt\"; \
         filename*=UTF-8''%22%3E",
    );
    assert!(download.head.is_ascii() && !download.head.contains("\nSet-Cookie"));
    gateway
        .get(&format!("{file}?filename=a.html"), &[])
        .expect(200, "content-type: text/plain");
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn the_pages_of_a_listing_have_every_entry_once() {
    let gateway = Gateway::start("");
    // The long names make it a sharded directory.
    for (width, is_sharded) in [(4, false), (120, true)] {
        let files: Vec<_> = (0..2100).map(|n| (format!("{n:0width$}"), "")).collect();
        let root = gateway.add(&files, &[]);

        let mut names = Vec::new();
        let mut counts = Vec::new();
        let mut next = Some(String::new());
        while let Some(query) = next {
            let page = gateway.ipfs(&root, &format!("/{query}"));
            assert_eq!(page.text().contains("not in order of names"), is_sharded);
            names.extend(
                entry_links(&page)
                    .iter()
                    .map(|link| link.rsplit('/').next().unwrap().to_owned()),
            );
            counts.push(names.len());
            next = page
                .text()
                .split_once("rel=\"next\" href=\"")
                .map(|(_, rest)| rest.split('"').next().unwrap().into());
        }

        names.sort();
        assert_eq!(counts, [1000, 2000, 2100]);
        assert!(names.iter().eq(files.iter().map(|(name, _)| name)));
        assert_eq!(
            gateway.ipfs(&root, &format!("/{}", names[1234])).status,
            200
        );
    }
}

fn entry_links(page: &Answer) -> Vec<String> {
    page.text()
        .split("\"><a href=\"")
        .skip(1)
        .map(|rest| rest.split('"').next().unwrap().replace("&amp;", "&"))
        .collect()
}
