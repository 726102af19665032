//! CBOR encoding and decoding, with a size limit.

use std::io;

use serde::{Serialize, de::DeserializeOwned};

/// Why decoding failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CborError {
    /// The input is over the limit.
    #[error("{bytes} bytes of CBOR are over the limit of {limit}")]
    TooLarge {
        /// Size of the input.
        bytes: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// The input is not CBOR, or does not have the expected type.
    #[error("malformed CBOR: {0}")]
    Malformed(String),
}

/// Deepest nesting that is decoded.
const MAX_DEPTH: usize = 64;

/// Encodes a value.
///
/// # Panics
/// When the value's `Serialize` fails, which none of this crate's types do.
pub fn to_vec<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    // Few values are shorter, and growing from nothing takes four reallocations to get here.
    let mut out = Output(Vec::with_capacity(128));
    ciborium::into_writer(value, &mut out).expect("writing to memory and plain data cannot fail");
    out.0
}

/// A buffer with a fast path for tiny writes. ciborium writes most headers as one byte followed by
/// an empty slice, and a plain `Vec` would call `memcpy` for both.
struct Output(Vec<u8>);

impl io::Write for Output {
    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match bytes {
            [] => {}
            [byte] => self.0.push(*byte),
            _ => self.0.extend_from_slice(bytes),
        }
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Decodes exactly one value from at most `limit` bytes; trailing bytes are an error.
pub fn from_slice<T: DeserializeOwned>(bytes: &[u8], limit: usize) -> Result<T, CborError> {
    if bytes.len() > limit {
        return Err(CborError::TooLarge {
            bytes: bytes.len(),
            limit,
        });
    }

    let mut rest = bytes;
    let value = ciborium::de::from_reader_with_recursion_limit(&mut rest, MAX_DEPTH)
        .map_err(|e| CborError::Malformed(e.to_string()))?;

    if rest.is_empty() {
        Ok(value)
    } else {
        Err(CborError::Malformed(format!(
            "{} bytes left over",
            rest.len()
        )))
    }
}
