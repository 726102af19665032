//! Streaming writer and reader of tar archives: POSIX ustar, with pax headers for values that do
//! not fit.
//!
//! The reader accepts untrusted archives: it checks sizes and checksums, and supports only files,
//! folders and symbolic links. It returns names unchecked; [`super::extract_tar_with`] writes
//! them safely.
//!
//! The `tar` crate encodes the headers. Its reader is not used: it gives a file with a newline in
//! its pax name another name, without an error, and reads a long name of any size into memory.

use bytes::{Buf, Bytes, BytesMut};
use futures::{FutureExt, Stream, StreamExt};
use tar::{Builder, EntryType, Header};

use ipfs_kit_base::{Cid, dag::unixfs::Attributes, time};

use super::{
    Content, ContentError, TreeEvent,
    block_source::{channel_stream, stream_closed},
};

/// The size of a header. Data is padded to a multiple of it.
const RECORD_BYTES: usize = 512;
/// The size of the name and link name fields of a header.
const NAME_FIELD_BYTES: usize = 100;
/// The first size that the 11 octal digits of a header field cannot hold.
const MAX_SIZE: u64 = 1 << 33;
/// The first time, in seconds since 1970, that a header field cannot hold.
const MAX_TIME: i64 = 1 << 33;
/// Approximate size of the buffers in which a stream is sent.
const PIECE_BYTES: usize = 256 * 1024;
/// Data above this size is sent as it is, without a copy.
const MAX_COPIED_BYTES: usize = 32 * 1024;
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
    /// The recorded modes and times, or default modes and the current time. Times are rounded to
    /// seconds.
    Seconds,
    /// Like [`TarMetadata::Seconds`], but with fractions of seconds.
    Fractions,
    /// Only recorded modes and times. Items without them have mode 0 and an empty time field, which
    /// tar readers take for 0.
    Recorded,
}

/// Encodes the events of a tree as a tar stream.
#[derive(Debug)]
pub struct TarWriter {
    root: Vec<u8>,
    /// Zeros that have to follow the data of the current file.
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
        TarWriter {
            root: root.to_vec(),
            padding: 0,
            attributes: Attributes::default(),
            now: 0,
            metadata,
        }
    }

    /// Appends one event. Large data is returned instead; the caller sends it after `out`.
    pub fn write(&mut self, event: TreeEvent, out: &mut BytesMut) -> Option<Bytes> {
        match event {
            TreeEvent::Data(bytes) if bytes.len() > MAX_COPIED_BYTES => return Some(bytes),
            TreeEvent::Data(bytes) => out.extend_from_slice(&bytes),
            TreeEvent::Attributes(attributes) => self.attributes = attributes,
            TreeEvent::Dir { path } => self.write_headers(path, EntryType::Directory, 0, b"", out),
            TreeEvent::File { path, size } => {
                self.write_headers(path, EntryType::Regular, size, b"", out)
            }
            TreeEvent::Symlink { path, target } => {
                self.write_headers(path, EntryType::Symlink, 0, &target, out)
            }
        }
        None
    }

    /// The mode to write for an item.
    fn mode(&self, recorded: Option<u32>, kind: EntryType) -> u32 {
        let permissions = recorded.unwrap_or(0) & 0o7777;
        if permissions != 0 || self.metadata == TarMetadata::Recorded {
            return permissions;
        }

        match kind {
            EntryType::Directory => 0o755,
            EntryType::Symlink => 0o777,
            _ => 0o644,
        }
    }

    /// The time to write for an item, in seconds and nanoseconds.
    fn mtime(&self, recorded: Option<(i64, u32)>) -> Option<(i64, u32)> {
        let (seconds, nanos) = recorded.unwrap_or((self.now, 0));
        match self.metadata {
            TarMetadata::Recorded => recorded,
            TarMetadata::Fractions => Some((seconds, nanos)),
            // Rounded to the nearest second, as in Go.
            TarMetadata::Seconds => {
                Some((seconds.saturating_add(i64::from(nanos >= 500_000_000)), 0))
            }
        }
    }

    /// Appends an item's header, preceded by a pax header if a value does not fit.
    fn write_headers(
        &mut self,
        path: Vec<Vec<u8>>,
        kind: EntryType,
        size: u64,
        target: &[u8],
        out: &mut BytesMut,
    ) {
        let attributes = std::mem::take(&mut self.attributes);
        let mtime = self.mtime(attributes.mtime);
        let mut name = self.root.clone();
        for part in path {
            name.push(b'/');
            name.extend_from_slice(&part);
        }

        out.reserve(PIECE_BYTES.saturating_sub(out.len()));
        out.resize(out.len() + std::mem::take(&mut self.padding), 0);

        let records = pax_records(&name, target, size, mtime);
        if !records.is_empty() {
            let mut pax = Builder::new(Vec::new());
            let records = records.iter().map(|(key, value)| (*key, &value[..]));
            pax.append_pax_extensions(records)
                .expect("writing to memory succeeds");
            out.extend_from_slice(pax.get_ref());
        }

        let metadata = HeaderMetadata {
            mode: self.mode(attributes.mode, kind),
            seconds: mtime.map(|(seconds, _)| seconds.clamp(0, MAX_TIME - 1) as u64),
        };
        out.extend_from_slice(header(&name, kind, size, target, metadata).as_bytes());
        self.padding = padding_of(size);
    }

    /// Appends the end of the stream.
    pub fn finish(&mut self, out: &mut BytesMut) {
        out.resize(
            out.len() + std::mem::take(&mut self.padding) + 2 * RECORD_BYTES,
            0,
        );
    }
}

fn padding_of(size: u64) -> usize {
    (RECORD_BYTES - (size % RECORD_BYTES as u64) as usize) % RECORD_BYTES
}

/// The pax records for the values that a ustar header cannot hold.
fn pax_records(
    name: &[u8],
    target: &[u8],
    size: u64,
    mtime: Option<(i64, u32)>,
) -> Vec<(&'static str, Vec<u8>)> {
    let mut pax = Vec::new();
    for (key, value) in [("path", name), ("linkpath", target)] {
        if value.len() > NAME_FIELD_BYTES || !value.is_ascii() {
            pax.push((key, value.to_vec()));
        }
    }

    if size >= MAX_SIZE {
        pax.push(("size", size.to_string().into()));
    }
    if let Some((seconds, nanos)) = mtime
        && (nanos != 0 || !(0..MAX_TIME).contains(&seconds))
    {
        pax.push(("mtime", decimal_time(seconds, nanos).into()));
    }
    pax
}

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
    seconds: Option<u64>,
}

/// A ustar header. A name that does not fit is truncated, and such a size is written as 0.
fn header(
    name: &[u8],
    kind: EntryType,
    size: u64,
    target: &[u8],
    metadata: HeaderMetadata,
) -> Header {
    let mut header = Header::new_ustar();
    header.set_entry_type(kind);
    header.set_mode(metadata.mode);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(if size < MAX_SIZE { size } else { 0 });
    match metadata.seconds {
        Some(seconds) => header.set_mtime(seconds),
        None => header.as_old_mut().mtime.fill(0),
    }

    // `set_path` would normalise the name, and refuse a long one.
    copy_truncated(&mut header.as_old_mut().name, name);
    copy_truncated(&mut header.as_old_mut().linkname, target);

    header.set_cksum();
    header
}

fn copy_truncated(field: &mut [u8], value: &[u8]) {
    let len = value.len().min(field.len());
    field[..len].copy_from_slice(&value[..len]);
}

/// The sum of a header's bytes, with spaces in place of its checksum field.
fn checksum(header: &Header) -> u64 {
    let mut blank = header.clone();
    blank.as_old_mut().cksum.fill(b' ');
    blank.as_bytes().iter().copied().map(u64::from).sum()
}

/// Parses the format of [`decimal_time`]; drops digits below a nanosecond.
fn read_time(field: &[u8]) -> Result<(i64, u32), ContentError> {
    let (negative, digits) = field
        .strip_prefix(b"-")
        .map_or((false, field), |digits| (true, digits));
    let (whole, fraction) = split_once(digits, b'.').unwrap_or((digits, &[]));
    let seconds =
        i64::try_from(decimal(whole)?).map_err(|_| malformed("a timestamp is out of range"))?;

    let mut nanos = 0;
    for position in 0..9 {
        let digit = fraction.get(position).copied().unwrap_or(b'0');
        if !digit.is_ascii_digit() {
            return Err(malformed("invalid timestamp"));
        }
        nanos = nanos * 10 + u32::from(digit - b'0');
    }

    Ok(match (negative, nanos) {
        (false, _) => (seconds, nanos),
        (true, 0) => (-seconds, 0),
        (true, _) => (-seconds - 1, 1_000_000_000 - nanos),
    })
}

/// Incremental parser of a tar stream. Paths omit their first component, the root's name.
#[derive(Debug, Default)]
pub(crate) struct TarReader {
    input: BytesMut,
    state: State,
    pax: Extension,
    /// The item that follows the attributes just returned.
    next: Option<TreeEvent>,
    ended: bool,
}

/// Values from pax and GNU extension headers, which override those of the next header.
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
    Extension(EntryType, u64),
    /// Bytes to skip.
    Skip(u64),
}

impl TarReader {
    /// A reader at the beginning.
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Adds the next bytes; call [`TarReader::next_event`] until `None` before the next push.
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    /// Parses the next bytes into events. Bytes that continue a file are not copied.
    pub(super) fn events_of(&mut self, mut bytes: Bytes) -> Result<Vec<TreeEvent>, ContentError> {
        let mut events = Vec::new();
        if let State::Data(remaining, _) = &mut self.state
            && self.input.is_empty()
        {
            let length = (*remaining).min(bytes.len() as u64);
            *remaining -= length;
            events.push(TreeEvent::Data(bytes.split_to(length as usize)));
        }

        self.push(&bytes);
        while let Some(event) = self.next_event()? {
            events.push(event);
        }
        Ok(events)
    }

    /// The next event; `None` when more bytes are needed.
    pub(crate) fn next_event(&mut self) -> Result<Option<TreeEvent>, ContentError> {
        if let Some(event) = self.next.take() {
            return Ok(Some(event));
        }

        loop {
            match &mut self.state {
                State::Skip(remaining) => {
                    let count = (*remaining).min(self.input.len() as u64);
                    self.input.advance(count as usize);
                    *remaining -= count;
                    if *remaining > 0 {
                        return Ok(None);
                    }
                    self.state = State::Header;
                }
                State::Data(0, padding) => self.state = State::Skip(*padding as u64),
                State::Data(remaining, _) => {
                    let count = (*remaining).min(self.input.len() as u64);
                    if count == 0 {
                        return Ok(None);
                    }
                    *remaining -= count;
                    return Ok(Some(TreeEvent::Data(
                        self.input.split_to(count as usize).freeze(),
                    )));
                }
                State::Extension(kind, size) => {
                    let kind = *kind;
                    let size = *size;
                    if (self.input.len() as u64) < size {
                        return Ok(None);
                    }
                    let body = self.input.split_to(size as usize);
                    self.read_extension(kind, &body)?;
                    self.state = State::Skip(padding_of(size) as u64);
                }
                State::Header => {
                    if self.ended {
                        self.input.clear();
                        return Ok(None);
                    }
                    if self.input.len() < RECORD_BYTES {
                        return Ok(None);
                    }

                    let record = self.input.split_to(RECORD_BYTES);
                    if record.iter().all(|b| *b == 0) {
                        self.ended = true;
                        continue;
                    }
                    if let Some(event) = self.read_header(Header::from_byte_slice(&record))? {
                        return Ok(Some(event));
                    }
                }
            }
        }
    }

    /// Errors when the stream is incomplete.
    pub(crate) fn check_end(&self) -> Result<(), ContentError> {
        if self.ended && matches!(self.state, State::Header) {
            Ok(())
        } else {
            Err(malformed("it ends too early"))
        }
    }

    /// Returns the first event of an item; `None` for an extension header.
    fn read_header(&mut self, header: &Header) -> Result<Option<TreeEvent>, ContentError> {
        let fields = header.as_old();
        if octal(&fields.cksum)? != checksum(header) {
            return Err(malformed("header checksum mismatch"));
        }

        let kind = header.entry_type();
        let size = match self.pax.size.take() {
            Some(size) if kind != EntryType::XHeader => size,
            _ => octal(&fields.size)?,
        };
        if matches!(
            kind,
            EntryType::XHeader
                | EntryType::XGlobalHeader
                | EntryType::GNULongName
                | EntryType::GNULongLink
        ) {
            if size > MAX_EXTENSION_BYTES {
                return Err(malformed("a name is too long"));
            }
            self.state = State::Extension(kind, size);
            return Ok(None);
        }

        let extension = std::mem::take(&mut self.pax);
        let path = extension
            .path
            .unwrap_or_else(|| header.path_bytes().into_owned());
        let path = path.strip_suffix(b"/").unwrap_or(&path);
        // The extractor checks names; the output path replaces the root's name.
        let path: Vec<Vec<u8>> = path
            .split(|b| *b == b'/')
            .skip(1)
            .map(<[u8]>::to_vec)
            .collect();

        let mode = Some(octal(&fields.mode)? as u32 & 0o7777).filter(|mode| *mode != 0);
        let mtime = match (extension.mtime, &fields.mtime) {
            (None, [0, ..]) => None,
            // Twelve octal digits fit.
            (None, seconds) => Some((octal(seconds)? as i64, 0)),
            (finer, _) => finer,
        };

        let event = match kind {
            EntryType::Regular => {
                self.state = State::Data(size, padding_of(size));
                TreeEvent::File { path, size }
            }
            EntryType::Directory if size == 0 => TreeEvent::Dir { path },
            EntryType::Symlink if size == 0 => {
                let target = extension
                    .target
                    .unwrap_or_else(|| text(&fields.linkname).to_vec());
                TreeEvent::Symlink { path, target }
            }
            _ => {
                let kind = char::from(kind.as_byte());
                return Err(malformed(format!(
                    "unsupported entry of type {kind:?}: expected a file, folder or symbolic link"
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

    fn read_extension(&mut self, kind: EntryType, body: &[u8]) -> Result<(), ContentError> {
        match kind {
            EntryType::GNULongName => self.pax.path = Some(text(body).to_vec()),
            EntryType::GNULongLink => self.pax.target = Some(text(body).to_vec()),
            EntryType::XHeader => {
                let mut rest = body;
                while !rest.is_empty() {
                    let (key, value) = take_pax_record(&mut rest)
                        .ok_or_else(|| malformed("invalid pax record"))?;
                    match key {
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

/// Removes one `"LENGTH KEY=VALUE\n"` from the start of `rest`, and returns its key and value.
fn take_pax_record<'a>(rest: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let (digits, _) = split_once(rest, b' ')?;
    let start = digits.len() + 1;
    let len = decimal(digits).ok()? as usize;

    let record = rest.split_off(..len)?;
    split_once(record.get(start..len.saturating_sub(1))?, b'=')
}

fn split_once(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let index = bytes.iter().position(|byte| *byte == separator)?;
    Some((&bytes[..index], &bytes[index + 1..]))
}

fn malformed(reason: impl Into<String>) -> ContentError {
    ContentError::Tar {
        reason: reason.into(),
    }
}

/// The text of a header field, up to the first NUL.
fn text(field: &[u8]) -> &[u8] {
    field.split(|b| *b == 0).next().unwrap_or_default()
}

/// Parses a numeric header field; an empty one is 0.
fn octal(field: &[u8]) -> Result<u64, ContentError> {
    let digits = field
        .iter()
        .skip_while(|b| **b == b' ')
        .take_while(|b| !matches!(**b, b' ' | 0));
    digits.into_iter().try_fold(0u64, |sum, b| match b {
        b'0'..=b'7' => Ok(sum << 3 | u64::from(b - b'0')),
        _ => Err(malformed("invalid octal number")),
    })
}

fn decimal(field: &[u8]) -> Result<u64, ContentError> {
    let text = std::str::from_utf8(field)
        .ok()
        .filter(|t| t.bytes().all(|b| b.is_ascii_digit()));
    text.and_then(|t| t.parse().ok())
        .ok_or_else(|| malformed("invalid decimal number"))
}

#[cfg(test)]
mod tests;
