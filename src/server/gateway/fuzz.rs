//! Fuzz targets: requests and `_redirects` files.

use axum::http::HeaderValue;

use ipfs_kit_config::gateway::Hosts;

use super::{
    redirects,
    reply::{disposition, sniff},
    request::{Route, Scope, Url, Wanted, decode_segments, route},
};

/// The lines of the input are a host, a path, a query, an `Accept` header and an item of
/// `gateway.hosts`. Paths survive encoding, redirects stay on the gateway, and no name breaks out
/// of a header.
pub(crate) fn request(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let mut lines = text.lines();
    let [host, path, query, accept, listed] =
        std::array::from_fn(|_| lines.next().unwrap_or_default());

    let _ = Hosts::parse(&[listed]);
    let _ = sniff(data);

    let hosts = Hosts::parse(&["any", "site.example=dnslink"]).expect("the hosts are valid");
    let url = Url {
        https: false,
        host,
        path,
        query,
    };
    match route(&hosts, url) {
        Ok(Route::Content(path, _)) => {
            assert!(
                (path.prefix() + &path.rest())
                    .bytes()
                    .all(|byte| byte.is_ascii_graphic())
            );
            assert!(
                decode_segments(&path.rest())
                    .ok()
                    .is_none_or(|segments| segments == path.segments)
            );
        }
        Ok(Route::Redirect(_, location)) => match location.strip_prefix("http://") {
            Some(rest) => {
                let host = rest
                    .split(['/', ':', '?', '#', '\\'])
                    .next()
                    .unwrap_or_default();
                assert!(
                    host.trim_end_matches('.').ends_with(".localhost"),
                    "{location}"
                );
            }
            None => assert!(
                location.starts_with('/') && !location.starts_with("//"),
                "{location}"
            ),
        },
        _ => {}
    }

    let Ok(wanted) = Wanted::parse(query, accept) else {
        return;
    };
    let header = disposition(wanted.download, &wanted.filename.unwrap_or_default());
    assert!(
        header.is_ascii()
            && header.matches('"').count() == 2
            && HeaderValue::try_from(header).is_ok()
    );

    if let Scope::Entity(bytes) = wanted.car.scope {
        assert!(
            [0, 1000, u64::MAX]
                .into_iter()
                .all(|size| bytes.within(size).end <= size)
        );
    }
}

/// The first line of the input is a requested path, the rest is the file. Only the file can name
/// another host.
pub(crate) fn redirects(data: &[u8]) {
    let (request, file) = data.split_at(
        data.iter()
            .position(|byte| *byte == b'\n')
            .map_or(0, |at| at + 1),
    );
    let request = String::from_utf8_lossy(request);
    let (path, query) = request
        .trim_end()
        .split_once('?')
        .unwrap_or((request.trim_end(), ""));
    let (Ok(rules), Ok(path)) = (redirects::parse(file), decode_segments(path)) else {
        return;
    };

    let names_hosts = encoding_rs::UTF_8.decode(file).0.contains("//");
    for target in rules
        .iter()
        .filter_map(|rule| rule.target(&path, request.trim_end().ends_with('/')))
    {
        let location = redirects::merge_query(&target, query);
        assert!(
            names_hosts || location.starts_with('/') && !location.starts_with("//"),
            "{location}"
        );
    }
}
