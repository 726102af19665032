//! Streaming writer and reader of tar archives: POSIX ustar, with pax headers for values that do
//! not fit.
//!
//! The reader accepts untrusted archives: it checks sizes and checksums, and supports only files,
//! folders and symbolic links. It returns names unchecked; [`super::extract_tar`] writes them
//! safely.

use bytes::{Buf, Bytes, BytesMut};
use futures::{FutureExt, Stream, StreamExt};

use super::{
    Content, ContentError, TreeEvent,
    block_source::{channel_stream, stream_closed},
};
use crate::{
    base::{Cid, time},
    dag::unixfs::Attributes,
};

const RECORD: usize = 512;
/// Approximate size of the buffers in which a stream is sent.
const PIECE_BYTES: usize = 256 * 1024;
/// Data above this size is sent as it is, without a copy.
const WHOLE_BYTES: usize = 32 * 1024;
/// Maximum bytes of a pax header or long name.
const MAX_EXTENSION_BYTES: u64 = 64 * 1024;

impl Content {
    /// The DAG of `root` as a tar stream; `name` is the first component of every path, as in Kubo's
    /// `get`.
    pub fn tar(
        &self,
        root: Cid,
        name: &str,
        metadata: TarMetadata,
    ) -> impl Stream<Item = Result<Bytes, ContentError>> + Send + Unpin + 'static {
        let events = self.walk(root);
        let mut writer = TarWriter {
            now: (time::unix_ms() / 1000) as i64,
            ..TarWriter::new(name.as_bytes(), metadata)
        };
        channel_stream(4, move |sender| async move {
            let mut events = std::pin::pin!(events);
            let mut out = BytesMut::new();
            loop {
                let event = match events.next().now_or_never() {
                    Some(event) => event,
                    // Flushes the buffer while the next event waits for the network.
                    None if !out.is_empty() => {
                        sender
                            .send(Ok(out.split().freeze()))
                            .await
                            .map_err(stream_closed)?;
                        continue;
                    }
                    None => events.next().await,
                };
                let Some(event) = event else { break };
                if let Some(data) = writer.write(event?, &mut out) {
                    if !out.is_empty() {
                        sender
                            .send(Ok(out.split().freeze()))
                            .await
                            .map_err(stream_closed)?;
                    }
                    sender.send(Ok(data)).await.map_err(stream_closed)?;
                } else if out.len() >= PIECE_BYTES {
                    sender
                        .send(Ok(out.split().freeze()))
                        .await
                        .map_err(stream_closed)?;
                }
            }
            writer.finish(&mut out);
            sender.send(Ok(out.freeze())).await.map_err(stream_closed)
        })
    }
}

/// How a tar stream records modes and times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TarMetadata {
    /// Recorded ones, or default modes and the current time; times to the nearest second.
    Seconds,
    /// The same with fractions of seconds.
    Fractions,
    /// Only recorded ones. Items without them have mode 0 and an empty time field, which tar
    /// readers take for 0.
    Recorded,
}

/// Encodes the events of a tree as a tar stream.
#[derive(Debug)]
pub struct TarWriter {
    root: Vec<u8>,
    padding: usize,
    /// Attributes of the next item.
    attributes: Attributes,
    /// Default modification time, in seconds since 1970.
    now: i64,
    metadata: TarMetadata,
}

impl TarWriter {
    /// A writer whose paths all begin with `root`. Its default time is 0.
    pub fn new(root: &[u8], metadata: TarMetadata) -> Self {
        let attributes = Attributes::default();
        TarWriter {
            root: root.to_vec(),
            padding: 0,
            attributes,
            now: 0,
            metadata,
        }
    }

    /// Appends one event. Large data is returned instead; the caller sends it after `out`.
    pub fn write(&mut self, event: TreeEvent, out: &mut BytesMut) -> Option<Bytes> {
        let (path, kind, size, target, default_mode) = match event {
            TreeEvent::Data(bytes) if bytes.len() > WHOLE_BYTES => return Some(bytes),
            TreeEvent::Data(bytes) => {
                out.extend_from_slice(&bytes);
                return None;
            }
            TreeEvent::Attributes(attributes) => {
                self.attributes = attributes;
                return None;
            }
            TreeEvent::Dir { path } => (path, b'5', 0, Vec::new(), 0o755),
            TreeEvent::File { path, size } => (path, b'0', size, Vec::new(), 0o644),
            TreeEvent::Symlink { path, target } => (path, b'2', 0, target, 0o777),
        };
        let Attributes { mode, mtime } = std::mem::take(&mut self.attributes);
        let default_mode = if self.metadata == TarMetadata::Recorded {
            0
        } else {
            default_mode
        };
        let mode = mode
            .map(|mode| mode & 0o7777)
            .filter(|mode| *mode != 0)
            .unwrap_or(default_mode);
        let no_time = self.metadata == TarMetadata::Recorded && mtime.is_none();
        let (mut seconds, mut nanos) = mtime.unwrap_or((self.now, 0));
        if self.metadata == TarMetadata::Seconds {
            // Rounded to the nearest second, as in Go.
            seconds = seconds.saturating_add(i64::from(nanos >= 500_000_000));
            nanos = 0;
        }
        let mut name = self.root.clone();
        for part in path {
            name.push(b'/');
            name.extend_from_slice(&part);
        }
        out.reserve(PIECE_BYTES.saturating_sub(out.len()).min(PIECE_BYTES));
        out.resize(out.len() + std::mem::take(&mut self.padding), 0);
        let mut pax = Vec::new();
        if name.len() > 100 || !name.is_ascii() {
            pax_record(&mut pax, "path", &name);
        }
        if target.len() > 100 || !target.is_ascii() {
            pax_record(&mut pax, "linkpath", &target);
        }
        if size >= 1 << 33 {
            pax_record(&mut pax, "size", size.to_string().as_bytes());
        }
        if !no_time && (nanos != 0 || !(0..MAX_TIME).contains(&seconds)) {
            pax_record(&mut pax, "mtime", decimal_time(seconds, nanos).as_bytes());
        }
        let item_metadata = HeaderMetadata {
            mode,
            seconds: (!no_time).then(|| seconds.clamp(0, MAX_TIME - 1)),
        };
        if !pax.is_empty() {
            let plain = HeaderMetadata {
                mode: 0o644,
                seconds: Some(0),
            };
            out.extend_from_slice(&header(b"pax_header", b'x', pax.len() as u64, b"", plain));
            out.extend_from_slice(&pax);
            out.resize(out.len() + pad(pax.len() as u64), 0);
        }
        out.extend_from_slice(&header(&name, kind, size, &target, item_metadata));
        self.padding = pad(size);
        None
    }

    /// Appends the end of the stream.
    pub fn finish(&mut self, out: &mut BytesMut) {
        out.resize(
            out.len() + std::mem::take(&mut self.padding) + 2 * RECORD,
            0,
        );
    }
}

fn pad(size: u64) -> usize {
    (RECORD - (size % RECORD as u64) as usize) % RECORD
}

/// `"LENGTH KEY=VALUE\n"`, where the length counts itself.
fn pax_record(out: &mut Vec<u8>, key: &str, value: &[u8]) {
    let rest = key.len() + value.len() + 3;
    let mut len = rest + 1;
    while rest + len.to_string().len() != len {
        len += 1;
    }
    out.extend_from_slice(format!("{len} {key}=").as_bytes());
    out.extend_from_slice(value);
    out.push(b'\n');
}

/// The first time, in seconds since 1970, that the header field cannot hold.
const MAX_TIME: i64 = 1 << 33;

/// Seconds with their fraction as in pax headers, where the fraction of a negative time counts
/// down.
fn decimal_time(seconds: i64, nanos: u32) -> String {
    let (sign, whole, part) = match (seconds < 0, nanos) {
        (true, 1..) => ("-", (seconds + 1).unsigned_abs(), 1_000_000_000 - nanos),
        (true, 0) => ("-", seconds.unsigned_abs(), 0),
        (false, _) => ("", seconds.unsigned_abs(), nanos),
    };
    let text = format!("{sign}{whole}.{part:09}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Mode and time in a header.
#[derive(Clone, Copy)]
struct HeaderMetadata {
    mode: u32,
    seconds: Option<i64>,
}

fn header(
    name: &[u8],
    kind: u8,
    size: u64,
    target: &[u8],
    item_metadata: HeaderMetadata,
) -> [u8; RECORD] {
    let mut out = [0u8; RECORD];
    let mut put = |at: usize, bytes: &[u8], most: usize| {
        let len = bytes.len().min(most);
        out[at..at + len].copy_from_slice(&bytes[..len]);
    };
    put(0, name, 100);
    put(100, format!("{:07o}\0", item_metadata.mode).as_bytes(), 8);
    put(108, b"0000000\0", 8);
    put(116, b"0000000\0", 8);
    put(
        124,
        format!("{:011o}\0", if size >= 1 << 33 { 0 } else { size }).as_bytes(),
        12,
    );
    if let Some(seconds) = item_metadata.seconds {
        put(136, format!("{seconds:011o}\0").as_bytes(), 12);
    }
    put(148, b"        ", 8);
    put(156, &[kind], 1);
    put(157, target, 100);
    put(257, b"ustar\x0000", 8);
    let sum: u32 = out.iter().map(|b| u32::from(*b)).sum();
    out[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    out
}

/// Parses the format of [`decimal_time`]; drops digits below a nanosecond.
fn read_time(field: &[u8]) -> Result<(i64, u32), ContentError> {
    let (negative, digits) = field
        .strip_prefix(b"-")
        .map_or((false, field), |digits| (true, digits));
    let (whole, part) = match digits.iter().position(|b| *b == b'.') {
        Some(at) => (&digits[..at], &digits[at + 1..]),
        None => (digits, &b""[..]),
    };
    let seconds = i64::try_from(decimal(whole)?).map_err(|_| bad("a time is out of reach"))?;
    let nanos = part
        .iter()
        .map(Some)
        .chain(std::iter::repeat(None))
        .take(9)
        .try_fold(0, |sum, digit| match digit {
            None => Ok(sum * 10),
            Some(b @ b'0'..=b'9') => Ok(sum * 10 + u32::from(b - b'0')),
            Some(_) => Err(bad("a time is no number")),
        })?;
    Ok(match (negative, nanos) {
        (false, _) => (seconds, nanos),
        (true, 0) => (-seconds, 0),
        (true, _) => (-seconds - 1, 1_000_000_000 - nanos),
    })
}

/// Incremental parser of a tar stream. Paths omit their first component, the root's name.
#[derive(Debug, Default)]
pub struct TarReader {
    input: BytesMut,
    state: State,
    pax: Extension,
    /// The item that follows the attributes just returned.
    next: Option<TreeEvent>,
    ended: bool,
}

#[derive(Debug, Default)]
struct Extension {
    path: Option<Vec<u8>>,
    target: Option<Vec<u8>>,
    size: Option<u64>,
    mtime: Option<(i64, u32)>,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Header,
    /// Remaining bytes of a file, then bytes of padding.
    Data(u64, usize),
    /// An extension header of this type and size.
    Extension(u8, u64),
    /// Bytes to skip.
    Skip(u64),
}

impl TarReader {
    /// A reader at the beginning.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the next bytes; call [`TarReader::next_event`] until `None` before the next push.
    pub fn push(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    /// The events of the next bytes. Those that continue a file are not copied.
    pub(super) fn events_of(&mut self, mut bytes: Bytes) -> Result<Vec<TreeEvent>, ContentError> {
        let mut events = Vec::new();
        if let State::Data(left, _) = &mut self.state
            && self.input.is_empty()
        {
            let length = (*left).min(bytes.len() as u64);
            *left -= length;
            events.push(TreeEvent::Data(bytes.split_to(length as usize)));
        }

        self.push(&bytes);
        while let Some(event) = self.next_event()? {
            events.push(event);
        }
        Ok(events)
    }

    /// The next event; `None` when more bytes are needed.
    pub fn next_event(&mut self) -> Result<Option<TreeEvent>, ContentError> {
        if let Some(event) = self.next.take() {
            return Ok(Some(event));
        }
        loop {
            match &mut self.state {
                State::Skip(left) => {
                    let now = (*left).min(self.input.len() as u64);
                    self.input.advance(now as usize);
                    *left -= now;
                    if *left > 0 {
                        return Ok(None);
                    }
                    self.state = State::Header;
                }
                State::Data(0, padding) => self.state = State::Skip(*padding as u64),
                State::Data(left, _) => {
                    let now = (*left).min(self.input.len() as u64);
                    if now == 0 {
                        return Ok(None);
                    }
                    *left -= now;
                    return Ok(Some(TreeEvent::Data(
                        self.input.split_to(now as usize).freeze(),
                    )));
                }
                State::Extension(kind, size) => {
                    let kind = *kind;
                    let size = *size;
                    if (self.input.len() as u64) < size {
                        return Ok(None);
                    }
                    let body = self.input.split_to(size as usize);
                    self.extension(kind, &body)?;
                    self.state = State::Skip(pad(size) as u64);
                }
                State::Header => {
                    if self.ended {
                        self.input.clear();
                        return Ok(None);
                    }
                    if self.input.len() < RECORD {
                        return Ok(None);
                    }
                    let record = self.input.split_to(RECORD);
                    if record.iter().all(|b| *b == 0) {
                        self.ended = true;
                        continue;
                    }
                    if let Some(event) = self.header(&record)? {
                        return Ok(Some(event));
                    }
                }
            }
        }
    }

    /// Errors when the stream is incomplete.
    pub fn check_end(&self) -> Result<(), ContentError> {
        if self.ended && matches!(self.state, State::Header) {
            Ok(())
        } else {
            Err(bad("it ends too early"))
        }
    }

    fn header(&mut self, record: &[u8]) -> Result<Option<TreeEvent>, ContentError> {
        let declared = octal(&record[148..156])?;
        let sum: u64 = record
            .iter()
            .enumerate()
            .map(|(i, b)| {
                if (148..156).contains(&i) {
                    32
                } else {
                    u64::from(*b)
                }
            })
            .sum();
        if declared != sum {
            return Err(bad("a header's checksum is wrong"));
        }
        let kind = record[156];
        let size = match self.pax.size.take() {
            Some(size) if kind != b'x' => size,
            _ => octal(&record[124..136])?,
        };
        if matches!(kind, b'x' | b'g' | b'L' | b'K') {
            if size > MAX_EXTENSION_BYTES {
                return Err(bad("a name is too long"));
            }
            self.state = State::Extension(kind, size);
            return Ok(None);
        }
        let extension = std::mem::take(&mut self.pax);
        let path = extension.path.unwrap_or_else(|| {
            let prefix = text(&record[345..500]);
            let name = text(&record[..100]);
            let ustar = &record[257..262] == b"ustar" && !prefix.is_empty();
            if ustar {
                [prefix, b"/", name].concat()
            } else {
                name.to_vec()
            }
        });
        let path = path.strip_suffix(b"/").unwrap_or(&path);
        // The extractor checks names; the output path replaces the root's name.
        let path: Vec<Vec<u8>> = path
            .split(|b| *b == b'/')
            .skip(1)
            .map(<[u8]>::to_vec)
            .collect();
        let mode = Some(octal(&record[100..108])? as u32 & 0o7777).filter(|mode| *mode != 0);
        let mtime = match (extension.mtime, &record[136..148]) {
            (None, [0, ..]) => None,
            // Twelve octal digits fit.
            (None, seconds) => Some((octal(seconds)? as i64, 0)),
            (finer, _) => finer,
        };
        let event = match kind {
            b'0' | 0 => {
                self.state = State::Data(size, pad(size));
                TreeEvent::File { path, size }
            }
            b'5' if size == 0 => TreeEvent::Dir { path },
            b'2' if size == 0 => {
                let target = extension
                    .target
                    .unwrap_or_else(|| text(&record[157..257]).to_vec());
                TreeEvent::Symlink { path, target }
            }
            _ => {
                let kind = char::from(kind);
                return Err(bad(format!(
                    "an item of type {kind:?} is neither file, folder nor symbolic link"
                )));
            }
        };
        // The mode of a symbolic link has no meaning.
        let mode = if matches!(event, TreeEvent::Symlink { .. }) {
            None
        } else {
            mode
        };
        let attributes = Attributes { mode, mtime };
        if attributes.is_empty() {
            return Ok(Some(event));
        }
        self.next = Some(event);
        Ok(Some(TreeEvent::Attributes(attributes)))
    }

    fn extension(&mut self, kind: u8, body: &[u8]) -> Result<(), ContentError> {
        match kind {
            b'L' => self.pax.path = Some(text(body).to_vec()),
            b'K' => self.pax.target = Some(text(body).to_vec()),
            b'x' => {
                let mut rest = body;
                while !rest.is_empty() {
                    let space = rest
                        .iter()
                        .position(|b| *b == b' ')
                        .ok_or_else(|| bad("a pax record"))?;
                    let len = decimal(&rest[..space])? as usize;
                    let record = rest
                        .get(space + 1..len.saturating_sub(1))
                        .ok_or_else(|| bad("a pax record"))?;
                    rest = rest.get(len..).ok_or_else(|| bad("a pax record"))?;
                    let equals = record
                        .iter()
                        .position(|b| *b == b'=')
                        .ok_or_else(|| bad("a pax record"))?;
                    let value = &record[equals + 1..];
                    match &record[..equals] {
                        b"path" => self.pax.path = Some(value.to_vec()),
                        b"linkpath" => self.pax.target = Some(value.to_vec()),
                        b"size" => self.pax.size = Some(decimal(value)?),
                        b"mtime" => self.pax.mtime = Some(read_time(value)?),
                        _ => {}
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn bad(reason: impl Into<String>) -> ContentError {
    ContentError::Tar {
        reason: reason.into(),
    }
}

/// The text of a header field, up to the first NUL.
fn text(field: &[u8]) -> &[u8] {
    field.split(|b| *b == 0).next().unwrap_or_default()
}

fn octal(field: &[u8]) -> Result<u64, ContentError> {
    let digits = field
        .iter()
        .skip_while(|b| **b == b' ')
        .take_while(|b| !matches!(**b, b' ' | 0));
    digits.into_iter().try_fold(0u64, |sum, b| match b {
        b'0'..=b'7' => Ok(sum << 3 | u64::from(b - b'0')),
        _ => Err(bad("a number is not octal")),
    })
}

fn decimal(field: &[u8]) -> Result<u64, ContentError> {
    let text = std::str::from_utf8(field)
        .ok()
        .filter(|t| t.bytes().all(|b| b.is_ascii_digit()));
    text.and_then(|t| t.parse().ok())
        .ok_or_else(|| bad("a number is not one"))
}

#[allow(deprecated)]
pub use super::compat::Stamps;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{super::fuzz::read, *};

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
            (attributes(), path.clone()).prop_map(|(said, path)| [
                said,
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
                .prop_map(|(said, path, data)| {
                    [
                        said,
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
            prop_assert_eq!(bytes.len() % RECORD, 0);
            prop_assert_eq!(read(&bytes, piece).unwrap(), events);
            prop_assert!(read(&bytes[..bytes.len() - 2 * RECORD], piece).is_err(), "no end");
        }

        #[test]
        fn damage_never_panics(events in tree(), at: prop::sample::Index, to: u8) {
            let mut bytes = written(events);
            let at = at.index(bytes.len());
            bytes[at] = to;
            let _ = read(&bytes, 700);
        }
    }

    const PLAIN: HeaderMetadata = HeaderMetadata {
        mode: 0o644,
        seconds: Some(0),
    };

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
        for kind in [b'1', b'3', b'4', b'6', b'7', b'S'] {
            let mut bytes = header(b"root/x", kind, 0, b"", PLAIN).to_vec();
            bytes.extend_from_slice(&[0; 1024]);
            assert!(
                matches!(read(&bytes, 512), Err(ContentError::Tar { .. })),
                "{}",
                char::from(kind)
            );
        }
        assert!(
            read(&header(b"x", b'x', 1 << 30, b"", PLAIN), 512).is_err(),
            "an endless name"
        );
    }
}
