//! Fuzz target: uploads as multipart forms.

use axum::{
    body::Body,
    extract::FromRequest,
    http::{HeaderMap, HeaderValue, Request, header},
};
use futures::{TryStreamExt, executor::block_on};

use super::{form::Form, part::PartHeaders};

/// Parses the input as a form, and a form with the input's first line as part header: paths must
/// not leave their root, and the content must be the bytes between the boundaries.
pub(crate) fn upload(data: &[u8]) {
    let _ = parts(data.to_vec());

    let (line, content) = match data.iter().position(|byte| *byte == b'\n') {
        Some(at) => (&data[..at], &data[at + 1..]),
        None => (data, &b""[..]),
    };
    let Ok(value) = HeaderValue::from_bytes(line) else {
        return;
    };
    let head = checked(&HeaderMap::from_iter([(
        header::CONTENT_DISPOSITION,
        value,
    )]));

    let form = [
        &b"--X\r\nContent-Disposition: "[..],
        line,
        b"\r\n\r\n",
        content,
        b"\r\n--X--\r\n",
    ]
    .concat();
    if content.windows(3).any(|bytes| bytes == b"--X") {
        return;
    }

    // The parser may reject the header.
    if let Some(found) = parts(form) {
        assert!(
            matches!(&found[..], [(path, bytes)] if *path == head.path && bytes == content),
            "{found:?}"
        );
    }
}

/// The path and the content of each part; `None` if the form is malformed.
fn parts(body: Vec<u8>) -> Option<Vec<(Vec<u8>, Vec<u8>)>> {
    let request =
        Request::post("/").header(header::CONTENT_TYPE, "multipart/form-data; boundary=X");
    let request = request.body(Body::from(body)).expect("it is a request");

    block_on(async {
        let mut form = <Form as FromRequest<()>>::from_request(request, &())
            .await
            .ok()?;
        let mut out = Vec::new();
        while let Some(part) = form.next_part().await.ok()? {
            let head = checked(part.headers());
            let bytes: Vec<_> = part.pieces().try_collect().await.ok()?;
            out.push((head.path, bytes.concat()));
        }
        Some(out)
    })
}

/// Parses the headers of a part, and asserts their invariants.
fn checked(headers: &HeaderMap) -> PartHeaders {
    let head = PartHeaders::read(headers);
    let names = || head.path.split(|byte| *byte == b'/');
    assert!(head.path.is_empty() || names().all(|name| !matches!(name, b"" | b"." | b"..")));
    assert!(
        head.attributes
            .mtime
            .is_none_or(|(_, nanos)| nanos < 1_000_000_000)
    );
    assert!(head.attributes.mode.is_none_or(|mode| mode <= 0o7777));
    head
}
