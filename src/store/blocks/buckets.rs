//! Sans-IO: the name by which nodes find that they archive to the same bucket.

use url::Url;

/// `s3://BUCKET at HOST`, without the prefix. At Amazon, where all regions share the names, just
/// `s3://BUCKET`.
pub(crate) fn bucket_name(url: &str, endpoint: Option<&str>) -> String {
    let bucket = url
        .trim_start_matches("s3://")
        .split('/')
        .next()
        .unwrap_or_default();
    match endpoint.and_then(server) {
        Some(server) => format!("s3://{bucket} at {server}"),
        None => format!("s3://{bucket}"),
    }
}

fn server(endpoint: &str) -> Option<String> {
    let url = Url::parse(endpoint).ok()?;
    let host = url.host_str()?.trim_end_matches('.');
    let is_amazon =
        host.ends_with(".amazonaws.com") && host.split(['.', '-']).any(|part| part == "s3");

    let port = url
        .port()
        .map(|port| format!(":{port}"))
        .unwrap_or_default();
    (!is_amazon).then(|| format!("{host}{port}{}", url.path().trim_end_matches('/')))
}
