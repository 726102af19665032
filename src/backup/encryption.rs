//! Encrypts objects with [age](https://age-encryption.org/v1), and reads parts of them.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    iter,
    ops::Range,
    path::Path,
};

use age::{Decryptor, pq, stream::StreamReader, x25519};
use bytes::Bytes;

use ipfs_kit_base::{HasKind, Kind, text_file};

use crate::{DestinationError, Result};

/// The first bytes of an encrypted object.
pub(crate) const MAGIC: &[u8] = b"age-encryption.org/";
/// The header for one recipient is shorter.
const MAX_HEADER_BYTES: u64 = 4_096;
/// age encrypts chunks of this size, and adds a tag to each.
const CHUNK_BYTES: u64 = 64 << 10;
const TAG_BYTES: u64 = 16;
const MAX_KEY_FILE_BYTES: u64 = 64 << 10;

#[derive(Clone)]
pub enum SecretKey {
    Classic(x25519::Identity),
    PostQuantum(Box<pq::Identity>),
}

impl SecretKey {
    /// Reads a file as `age-keygen` writes it. Errors never quote it.
    pub fn read(path: &Path) -> Result<SecretKey> {
        let failed = |kind, reason: String| {
            let message = format!("failed to read the key in {}: {reason}", path.display());
            DestinationError::new(kind, message)
        };
        let text = File::open(path)
            .and_then(|file| text_file::read_lossy(file, MAX_KEY_FILE_BYTES))
            .map_err(|error| failed(HasKind::kind(&error), error.to_string()))?;

        let lines = text.lines().map(str::trim);
        let mut keys = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        match (keys.next().and_then(SecretKey::parse), keys.next()) {
            (Some(key), None) => Ok(key),
            _ => Err(failed(
                Kind::Invalid,
                "expected one line AGE-SECRET-KEY-…, as `age-keygen -o FILE` writes it".into(),
            )),
        }
    }

    fn parse(line: &str) -> Option<SecretKey> {
        let classic = line.parse().ok().map(SecretKey::Classic);
        classic.or_else(|| Some(SecretKey::PostQuantum(Box::new(line.parse().ok()?))))
    }

    fn encrypt(&self, plain: &[u8]) -> Vec<u8> {
        let encrypted = match self {
            SecretKey::Classic(identity) => age::encrypt(&identity.to_public(), plain),
            SecretKey::PostQuantum(identity) => age::encrypt(&identity.to_public(), plain),
        };
        encrypted.expect("encrypting into memory cannot fail")
    }

    /// A reader of the plain bytes; `None` if the header is damaged, or is for another key.
    pub(crate) fn decrypt<R: Read>(&self, encrypted: R) -> Option<StreamReader<R>> {
        let identity: &dyn age::Identity = match self {
            SecretKey::Classic(identity) => identity,
            SecretKey::PostQuantum(identity) => &**identity,
        };
        let decryptor = Decryptor::new(encrypted).ok()?;
        decryptor.decrypt(iter::once(identity)).ok()
    }
}

/// The bytes of an object with this content. Blocks.
pub(crate) fn seal(key: Option<&SecretKey>, plain: Vec<u8>) -> Bytes {
    match key {
        Some(key) => key.encrypt(&plain).into(),
        None => plain.into(),
    }
}

/// The range of an encrypted object that has its header.
pub(crate) const HEADER: Range<u64> = 0..MAX_HEADER_BYTES;

/// The range of an encrypted object that [`read_at`] needs, beside the header.
pub(crate) fn encrypted_range(plain: &Range<u64>) -> Range<u64> {
    let first_chunk = plain.start.saturating_sub(1) / CHUNK_BYTES;
    let end_chunk = plain.end.div_ceil(CHUNK_BYTES);
    let stride = CHUNK_BYTES + TAG_BYTES;
    first_chunk * stride..end_chunk * stride + MAX_HEADER_BYTES
}

/// Reads plain bytes, which do not begin at 0.
pub(crate) fn read_at(reader: &mut StreamReader<Pieces>, range: Range<u64>) -> io::Result<Bytes> {
    // A seek to the start of a chunk would read the end of the object.
    let lead = u64::from(range.start.is_multiple_of(CHUNK_BYTES));
    reader.seek(SeekFrom::Start(range.start.saturating_sub(lead)))?;

    let mut bytes = vec![0; (lead + range.end - range.start) as usize];
    reader.read_exact(&mut bytes)?;
    Ok(Bytes::from(bytes).slice(lead as usize..))
}

/// The downloaded parts of an object. It seems to end wherever they do.
#[derive(Clone)]
pub(crate) struct Pieces {
    /// Each with its offset.
    pieces: Vec<(u64, Bytes)>,
    position: u64,
}

impl Pieces {
    pub(crate) fn new(pieces: Vec<(u64, Bytes)>) -> Self {
        Pieces {
            pieces,
            position: 0,
        }
    }

    /// The longest run of downloaded bytes from this offset on.
    pub(crate) fn from(&self, offset: u64) -> Bytes {
        let rest_of = |(start, bytes): &(u64, Bytes)| {
            let skipped = usize::try_from(offset.checked_sub(*start)?).ok()?;
            (skipped <= bytes.len()).then(|| bytes.slice(skipped..))
        };
        let rests = self.pieces.iter().filter_map(rest_of);
        rests.max_by_key(Bytes::len).unwrap_or_default()
    }
}

impl Read for Pieces {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = (&self.from(self.position)[..]).read(buffer)?;
        self.position += count as u64;
        Ok(count)
    }
}

impl Seek for Pieces {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::Current(distance) => self.position.checked_add_signed(distance),
            SeekFrom::End(_) => None,
        };
        self.position = position.ok_or(io::ErrorKind::Unsupported)?;
        Ok(self.position)
    }
}
