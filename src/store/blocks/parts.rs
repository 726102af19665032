//! One vectored write of gathered records.

use std::{
    fs::File,
    io::{self, IoSlice},
};

use bytes::Bytes;
use rustix::io::{Errno, pwritev};

/// Bytes per `pwritev`. The page cache allocates folios of up to this size, and in fragmented
/// memory the kernel would compact pages for larger ones.
const CALL_BYTES: usize = 256 << 10;
/// Buffers per `pwritev`.
pub(super) const MAX_SLICES: usize = 1000;

/// A part of the next write.
pub(super) enum Part {
    /// The scratch buffer up to this offset, from the end of the previous such part.
    Scratch(usize),
    Data(Bytes),
}

/// Writes all parts at offset `at`.
pub(super) fn write_parts(
    file: &File,
    mut at: u64,
    scratch: &[u8],
    parts: &[Part],
) -> io::Result<()> {
    let mut from = 0;
    let mut slices: Vec<&[u8]> = Vec::with_capacity(parts.len());
    for part in parts {
        match part {
            Part::Scratch(to) => {
                slices.push(&scratch[from..*to]);
                from = *to;
            }
            Part::Data(data) => slices.push(data),
        }
    }

    let mut rest: &mut [&[u8]] = &mut slices;
    while !rest.is_empty() {
        let bufs = next_buffers(rest);
        let mut written = match pwritev(file, &bufs, at) {
            Ok(written) => written,
            Err(Errno::INTR) => continue,
            Err(e) => return Err(e.into()),
        };
        if written == 0 && bufs.iter().any(|b| !b.is_empty()) {
            return Err(io::ErrorKind::WriteZero.into());
        }

        // Skips the written bytes, which may end within a slice.
        at += written as u64;
        while let Some(first) = rest.first_mut() {
            if written < first.len() {
                *first = &first[written..];
                break;
            }
            written -= first.len();
            rest = &mut rest[1..];
        }
    }
    Ok(())
}

/// The start of `slices`, within the limits of one `pwritev`.
fn next_buffers<'a>(slices: &[&'a [u8]]) -> Vec<IoSlice<'a>> {
    let mut buffers = Vec::new();
    let mut remaining = CALL_BYTES;
    for &slice in slices.iter().take(MAX_SLICES) {
        if remaining == 0 {
            break;
        }
        let part = &slice[..slice.len().min(remaining)];
        buffers.push(IoSlice::new(part));
        remaining -= part.len();
    }
    buffers
}
