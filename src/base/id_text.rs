//! Sans-IO: decodes the text of CIDs, peer IDs, multiaddresses and multibase, within a limit on its
//! length.
//!
//! Base58, base36 and base10 take quadratic time, and the crates' own parsers have no limit. Only
//! this file calls them. Encoding needs no limit, because the types hold digests of at most 128
//! bytes.

use std::{fmt::Display, str::FromStr};

use multibase::Base;

use super::{Cid, Multiaddr, PeerId};

/// A type whose `FromStr` takes quadratic time.
pub trait IdText: FromStr<Err: Display> {
    /// The longest text that is decoded.
    const MAX_TEXT_BYTES: usize;
}

impl IdText for Cid {
    /// The longest CID has 149 bytes, which are 1,193 characters in base2.
    const MAX_TEXT_BYTES: usize = 1200;
}

impl IdText for PeerId {
    const MAX_TEXT_BYTES: usize = 128;
}

impl IdText for Multiaddr {
    const MAX_TEXT_BYTES: usize = 2048;
}

/// As `str::parse`, within the type's limit. The error is a message.
pub fn decode<T: IdText>(text: &str) -> Result<T, String> {
    check_length(text, T::MAX_TEXT_BYTES)?;
    T::from_str(text).map_err(|error| error.to_string())
}

/// Decodes a text of at most `max_bytes` that begins with the letter of its base.
pub fn decode_multibase(text: &str, max_bytes: usize) -> Result<(Base, Vec<u8>), String> {
    check_length(text, max_bytes)?;
    multibase::decode(text).map_err(|error| match error {
        multibase::Error::UnknownBase(prefix) => format!("unknown multibase prefix {prefix:?}"),
        error => error.to_string(),
    })
}

/// Decodes the bytes of a multihash in base58, such as a CID of version 0.
pub(crate) fn decode_base58(text: &str) -> Result<Vec<u8>, String> {
    check_length(text, Cid::MAX_TEXT_BYTES)?;
    Base::Base58Btc
        .decode(text)
        .map_err(|error| error.to_string())
}

fn check_length(text: &str, max_bytes: usize) -> Result<(), String> {
    if text.len() > max_bytes {
        return Err(format!("longer than {max_bytes} bytes"));
    }
    Ok(())
}
