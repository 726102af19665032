//! Sans-IO: detects the media type of a file by its first bytes and its name.

/// How many bytes at the start of a file [`detect`] needs.
pub const HEAD_BYTES: u64 = 4096;

/// The media type of a file that begins with `head`. The content decides where it has a signature,
/// else the name.
pub fn detect(name: Option<&str>, head: &[u8]) -> String {
    let by_name = name.and_then(|name| mime_guess::from_path(name).first_raw());
    // Documents of office programs, books and packages are ZIP archives: their names say more.
    let by_content = infer::get(head)
        .map(|found| found.mime_type())
        .filter(|found| *found != "application/zip");
    let text = || match std::str::from_utf8(head) {
        Err(e) if e.error_len().is_some() => "application/octet-stream",
        _ if head.contains(&0) => "application/octet-stream",
        _ => "text/plain",
    };
    let archive = || infer::get(head).map(|found| found.mime_type());

    by_content
        .or(by_name)
        .or_else(archive)
        .unwrap_or_else(text)
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_decides_before_the_name() {
        let png = b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR";
        for (name, head, expected) in [
            (Some("a.pdf"), &b"%PDF-1.7"[..], "application/pdf"),
            (Some("wrong.txt"), png, "image/png"),
            (Some("page.html"), b"<p>hello", "text/html"),
            (Some("book.epub"), b"PK\x03\x04", "application/epub+zip"),
            (None, b"PK\x03\x04", "application/zip"),
            (None, b"gr\xc3\xbc\xc3", "text/plain"),
            (None, b"", "text/plain"),
            (None, b"\xff\xfe\0", "application/octet-stream"),
            (Some("odd."), b"a\0b", "application/octet-stream"),
        ] {
            assert_eq!(detect(name, head), expected, "{name:?}");
        }
    }
}
