//! Entry points of fuzz targets: tar streams, ignore rules, and paths of the files tree.

use bytes::BytesMut;

use super::{
    ContentError, IgnoreRules, TreeEvent,
    mfs::FilesPath,
    tar::{TarMetadata, TarReader, TarWriter},
};

/// Parsing does not depend on how the input is split, and written events parse to the same events.
pub(crate) fn tar(data: &[u8]) {
    let whole = read(data, data.len().max(1));
    for piece in [1, 100] {
        assert_eq!(
            read(data, piece).ok(),
            whole.as_ref().ok().cloned(),
            "in pieces of {piece}"
        );
    }

    let Ok(events) = whole else { return };
    let plain = |parts: &[Vec<u8>]| {
        parts
            .iter()
            .all(|part| !part.is_empty() && !part.contains(&0))
    };
    let representable = events.iter().all(|event| match event {
        TreeEvent::Attributes(_) | TreeEvent::Data(_) => true,
        TreeEvent::Dir { path } | TreeEvent::File { path, .. } => plain(path),
        TreeEvent::Symlink { path, target } => plain(path) && !target.contains(&0),
    });
    if !representable {
        return;
    }

    let mut writer = TarWriter::new(b"root", TarMetadata::Recorded);
    let mut again = BytesMut::new();
    for event in &events {
        if let Some(data) = writer.write(event.clone(), &mut again) {
            again.extend_from_slice(&data);
        }
    }
    writer.finish(&mut again);

    assert_eq!(
        read(&again, again.len()).expect("what was written is read"),
        events
    );
}

pub(super) fn read(bytes: &[u8], piece: usize) -> Result<Vec<TreeEvent>, ContentError> {
    let mut reader = TarReader::new();
    let mut out: Vec<TreeEvent> = Vec::new();
    for part in bytes.chunks(piece) {
        reader.push(part);
        while let Some(event) = reader.next_event()? {
            match (out.last_mut(), event) {
                (Some(TreeEvent::Data(all)), TreeEvent::Data(more)) => {
                    *all = [&all[..], &more].concat().into()
                }
                (_, event) => out.push(event),
            }
        }
    }
    reader.check_end().map(|()| out)
}

/// Every line is a rule, an invalid rule or a comment, and the rules accept any name. The first
/// line is the name.
pub(crate) fn rules(data: &[u8]) {
    let (name, lines) = match data.iter().position(|byte| *byte == b'\n') {
        Some(at) => (&data[..at], &data[at + 1..]),
        None => (data, &b""[..]),
    };
    let text = String::from_utf8_lossy(lines);
    let (rules, invalid) = IgnoreRules::parse(text.lines());
    assert!(invalid.len() <= text.lines().count());

    // After `!*` nothing is ignored.
    let left_out = rules.leaves_out(name);
    let (kept, _) = IgnoreRules::parse(text.lines().chain(["!*"]));
    assert!(!kept.leaves_out(name));
    let (none, _) = IgnoreRules::parse(text.lines().chain(["*"]));
    assert!(none.leaves_out(name) || !left_out);
}

/// A parsed path has no `..`, and parses to itself when written.
pub(crate) fn files_path(data: &[u8]) {
    let Ok(path) = FilesPath::parse(&String::from_utf8_lossy(data)) else {
        return;
    };
    assert!(
        path.names()
            .iter()
            .all(|name| !matches!(name.as_str(), "" | "." | "..") && !name.contains(['/', '\0']))
    );
    let again = FilesPath::parse(&path.to_string()).expect("what was written is read");
    assert_eq!(again.names(), path.names());
}
