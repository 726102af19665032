//! Sans-IO: frames of append-only logs: each is one write and one sync, and valid or torn as a
//! whole.
//!
//! A frame is a magic, a checksum that includes the file's salt, a sequence number, the body's
//! length, and the body.

use super::encoding::{salted_crc, u32_at, u64_at};

/// Bytes before a frame's body: magic, checksum, sequence number, length.
pub(super) const HEAD_BYTES: usize = 4 + 4 + 8 + 4;

/// Completes a frame in place: fills the first [`HEAD_BYTES`] of `bytes`, which the body follows.
pub(super) fn seal(bytes: &mut [u8], magic: [u8; 4], number: u64, salt: u64) {
    let body = (bytes.len() - HEAD_BYTES) as u32;
    bytes[..4].copy_from_slice(&magic);
    bytes[8..16].copy_from_slice(&number.to_le_bytes());
    bytes[16..20].copy_from_slice(&body.to_le_bytes());

    let crc = salted_crc(&bytes[8..], salt);
    bytes[4..8].copy_from_slice(&crc.to_le_bytes());
}

/// The sequence number and body of the valid frame at the start of `bytes`; the body has at most
/// `max` bytes.
pub(super) fn open(bytes: &[u8], magic: [u8; 4], salt: u64, max: usize) -> Option<(u64, &[u8])> {
    let head = bytes.get(..HEAD_BYTES)?;
    let len = u32_at(head, 16) as usize;
    if head[..4] != magic || len > max {
        return None;
    }

    let whole = bytes.get(..HEAD_BYTES + len)?;
    (salted_crc(&whole[8..], salt) == u32_at(head, 4))
        .then(|| (u64_at(head, 8), &whole[HEAD_BYTES..]))
}

/// Whether `bytes` contain a valid frame with a sequence number of at least `number`, at any
/// offset.
pub(super) fn any_from(number: u64, bytes: &[u8], magic: [u8; 4], salt: u64, max: usize) -> bool {
    // No magic has a zero byte, but a frame may end with some.
    let written = without_padding(bytes);
    let mut from = 0;
    while let Some(found) = written
        .get(from..)
        .and_then(|rest| rest.windows(4).position(|w| w == magic))
    {
        if open(&bytes[from + found..], magic, salt, max).is_some_and(|(found, _)| found >= number)
        {
            return true;
        }
        from += found + 1;
    }
    false
}

/// `bytes` without the zeros at their end. Logs are filled with zeros in advance, so those are most
/// of a file.
pub(super) fn without_padding(mut bytes: &[u8]) -> &[u8] {
    static ZEROS: [u8; 4096] = [0; 4096];
    while let Some(rest) = bytes.strip_suffix(&ZEROS) {
        bytes = rest;
    }

    let last = bytes.iter().rposition(|&byte| byte != 0);
    &bytes[..last.map_or(0, |last| last + 1)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_that_ends_with_zeros_is_found_before_any_padding() {
        for (before, body, padding) in [
            (0, 0, 0),
            (1, 5_000, 0),
            (4_095, 1, 4_096),
            (9_000, 8_192, 10_000),
        ] {
            let mut bytes = vec![0; before + HEAD_BYTES + body + padding];
            assert!(without_padding(&bytes).is_empty());

            seal(&mut bytes[before..][..HEAD_BYTES + body], *b"TEST", 7, 1);
            assert!((before + 9..=before + HEAD_BYTES).contains(&without_padding(&bytes).len()));
            assert_eq!(
                [7, 8].map(|number| any_from(number, &bytes, *b"TEST", 1, body)),
                [true, false]
            );
        }
    }
}
