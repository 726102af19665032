//! Sans-IO: a canonical name for a bucket, by which nodes detect that they archive to the same one.

use url::Url;

/// Returns `s3://BUCKET at HOST`, without the key prefix. For Amazon S3, whose bucket names are
/// global, it is just `s3://BUCKET`.
pub fn bucket_name(url: &str, endpoint: Option<&str>) -> String {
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

/// The host, port and path of an endpoint; `None` for Amazon S3 and for an invalid URL.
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
