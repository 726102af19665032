//! Sans-IO: takes the keys that are no paths out of a bucket's listing. object_store fails the
//! whole listing for one of them, or drops its last slash, so that it names another object.

use object_store::path::Path;
use quick_xml::escape::unescape;

/// Returns the listing without those objects, and their keys and sizes. Empty objects by which
/// programs mark folders are only dropped.
pub(super) fn without_unusual_keys(xml: &str) -> (String, Vec<(String, u64)>) {
    const END: &str = "</Contents>";

    let mut kept = String::with_capacity(xml.len());
    let mut unusual = Vec::new();
    for piece in xml.split_inclusive(END) {
        let Some((start, (key, size))) = piece.find("<Contents>").zip(key_and_size(piece)) else {
            kept.push_str(piece);
            continue;
        };

        if Path::parse(&key).is_ok_and(|path| path.as_ref() == key) {
            kept.push_str(piece);
            continue;
        }
        kept.push_str(&piece[..start]);
        if size > 0 || !key.ends_with('/') {
            unusual.push((key, size));
        }
    }
    (kept, unusual)
}

fn key_and_size(object: &str) -> Option<(String, u64)> {
    let text_of = |tag: &str| Some(object.split_once(tag)?.1.split_once('<')?.0);
    let key = unescape(text_of("<Key>")?).ok()?;
    Some((key.into_owned(), text_of("<Size>")?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_that_are_paths_stay() {
        let listing = |objects: &[(&str, u64)]| {
            let element = |(key, size): &(&str, u64)| {
                format!("<Contents><Key>{key}</Key><Size>{size}</Size></Contents>")
            };
            format!(
                "<List><Name>b</Name>{}</List>",
                String::from_iter(objects.iter().map(element))
            )
        };

        let (kept, unusual) = without_unusual_keys(&listing(&[
            ("logs//a", 1),
            ("a &amp; b", 2),
            ("folder/", 0),
            ("full/", 3),
            ("a/./b", 0),
            ("line&#13;", 4),
        ]));
        assert_eq!(kept, listing(&[("a &amp; b", 2)]));
        let expected = [("logs//a", 1), ("full/", 3), ("a/./b", 0), ("line\r", 4)];
        assert_eq!(unusual, expected.map(|(key, size)| (key.to_owned(), size)));
    }
}
