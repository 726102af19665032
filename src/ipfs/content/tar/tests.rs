//! Tests of the tar writer and reader.

use proptest::prelude::*;

use super::{super::fuzz::read, *};

const PLAIN: HeaderMetadata = HeaderMetadata {
    mode: 0o644,
    seconds: Some(0),
};

fn attributes() -> impl Strategy<Value = Vec<TreeEvent>> {
    let mtime = proptest::option::of((-(1i64 << 40)..1 << 40, 0u32..1_000_000_000));
    (proptest::option::of(1u32..0o10000), mtime).prop_map(|(mode, mtime)| {
        let attributes = Attributes { mode, mtime };
        if attributes.is_empty() {
            Vec::new()
        } else {
            vec![TreeEvent::Attributes(attributes)]
        }
    })
}

fn tree() -> impl Strategy<Value = Vec<TreeEvent>> {
    let name = proptest::collection::vec(1u8..255, 1..150).prop_map(|n| {
        n.into_iter()
            .map(|b| if b == b'/' { b'_' } else { b })
            .collect::<Vec<u8>>()
    });
    let path = proptest::collection::vec(name, 1..4);

    let item = prop_oneof![
        (attributes(), path.clone()).prop_map(|(attributes, path)| [
            attributes,
            vec![TreeEvent::Dir { path }]
        ]
        .concat()),
        (path.clone(), proptest::collection::vec(1u8..255, 1..200))
            .prop_map(|(path, target)| vec![TreeEvent::Symlink { path, target }]),
        (
            attributes(),
            path,
            proptest::collection::vec(any::<u8>(), 1..2000)
        )
            .prop_map(|(attributes, path, data)| {
                [
                    attributes,
                    vec![
                        TreeEvent::File {
                            path,
                            size: data.len() as u64,
                        },
                        TreeEvent::Data(data.into()),
                    ],
                ]
                .concat()
            }),
    ];
    proptest::collection::vec(item, 0..6).prop_map(|items| items.concat())
}

fn written(events: impl IntoIterator<Item = TreeEvent>) -> Vec<u8> {
    let mut writer = TarWriter::new(b"root", TarMetadata::Recorded);
    let mut out = BytesMut::new();
    for event in events {
        if let Some(large) = writer.write(event, &mut out) {
            out.extend_from_slice(&large);
        }
    }
    writer.finish(&mut out);
    out.to_vec()
}

proptest! {
    #[test]
    fn what_is_written_is_read(events in tree(), piece in 1usize..1500) {
        let bytes = written(events.iter().cloned());
        prop_assert_eq!(bytes.len() % RECORD_BYTES, 0);
        prop_assert_eq!(read(&bytes, piece).unwrap(), events);
        prop_assert!(read(&bytes[..bytes.len() - 2 * RECORD_BYTES], piece).is_err(), "no end");
    }

    #[test]
    fn damage_never_panics(events in tree(), at: prop::sample::Index, to: u8) {
        let mut bytes = written(events);
        let at = at.index(bytes.len());
        bytes[at] = to;
        let _ = read(&bytes, 700);
    }
}

#[test]
fn modes_and_times_are_in_their_header_fields() {
    let file = || TreeEvent::File {
        path: Vec::new(),
        size: 0,
    };
    let head = |attributes, metadata| {
        let mut writer = TarWriter {
            now: 7,
            ..TarWriter::new(b"root", metadata)
        };
        let mut first = BytesMut::new();
        let mut next = BytesMut::new();
        assert_eq!(
            writer.write(TreeEvent::Attributes(attributes), &mut first),
            None
        );
        assert!(first.is_empty());
        writer.write(file(), &mut first);
        // The next item has no attributes.
        writer.write(file(), &mut next);
        assert_eq!(
            (&next[100..107], &next[136..147]),
            (&b"0000644"[..], &b"00000000007"[..])
        );
        first
    };

    let kept = Attributes {
        mode: Some(0o4750),
        mtime: Some((0o123, 600_000_000)),
    };
    let plain = head(kept, TarMetadata::Seconds);
    assert_eq!(
        (&plain[100..107], &plain[136..147]),
        (&b"0004750"[..], &b"00000000124"[..]),
        "rounded"
    );
    let fine = head(kept, TarMetadata::Fractions);
    assert!(
        fine.windows(13).any(|w| w == b"mtime=83.6\n\0\0"),
        "with its fraction"
    );
    let old = head(
        Attributes {
            mode: None,
            mtime: Some((-5, 0)),
        },
        TarMetadata::Seconds,
    );
    assert!(old.windows(9).any(|w| w == b"mtime=-5\n"), "before 1970");

    for ((seconds, nanos), text) in [
        ((0, 0), "0"),
        ((-1, 999_999_999), "-0.000000001"),
        ((-2, 500_000_000), "-1.5"),
        ((100, 10), "100.00000001"),
    ] {
        assert_eq!(decimal_time(seconds, nanos), text);
        assert_eq!(read_time(text.as_bytes()).unwrap(), (seconds, nanos));
    }

    assert_eq!(
        read_time(b"1.1234567899").unwrap(),
        (1, 123_456_789),
        "no finer than that"
    );
    for wrong in ["", "-", "1.x", "+1", "1e3", "9223372036854775808"] {
        assert!(read_time(wrong.as_bytes()).is_err(), "{wrong:?}");
    }
}

#[test]
fn devices_and_hard_links_are_refused() {
    for kind in *b"13467S" {
        let refused = header(b"root/x", EntryType::new(kind), 0, b"", PLAIN);
        let mut bytes = refused.as_bytes().to_vec();
        bytes.extend_from_slice(&[0; 1024]);
        assert!(
            matches!(read(&bytes, 512), Err(ContentError::Tar { .. })),
            "{}",
            char::from(kind)
        );
    }

    let endless = header(b"x", EntryType::XHeader, 1 << 30, b"", PLAIN);
    assert!(read(endless.as_bytes(), 512).is_err(), "an endless name");
}
