//! Reads users' text files as editors and shells save them: in UTF-8, or in UTF-16 with a byte
//! order mark, and with any line ends.

use std::io::{self, Read};

use encoding_rs_io::DecodeReaderBytesBuilder;

use super::units::format_size;

/// Streams a file as UTF-8, without its byte order mark and with LF for every CR and CRLF. Bytes
/// that are invalid in UTF-8 pass through.
pub fn decoder(file: impl Read) -> impl Read {
    let text = DecodeReaderBytesBuilder::new()
        .utf8_passthru(true)
        .strip_bom(true)
        .build(file);
    LineFeeds {
        text,
        follows_cr: false,
    }
}

/// Reads a whole file of at most `max_bytes` through [`decoder`].
pub fn read_bytes(file: impl Read, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut file = file.take(max_bytes + 1);
    let mut text = Vec::new();
    decoder(&mut file).read_to_end(&mut text)?;

    if file.limit() == 0 {
        let limit = format_size(max_bytes).replace(".0 ", " ");
        return Err(invalid(&format!("the text is larger than {limit}")));
    }
    Ok(text)
}

/// Reads a whole file of at most `max_bytes`, which must be text.
pub fn read(file: impl Read, max_bytes: u64) -> io::Result<String> {
    let bytes = read_bytes(file, max_bytes)?;
    clean(str::from_utf8(&bytes).map_err(|_| unknown_encoding())?)
}

/// As [`read`], with U+FFFD for bytes that are invalid in UTF-8.
pub fn read_lossy(file: impl Read, max_bytes: u64) -> io::Result<String> {
    clean(&String::from_utf8_lossy(&read_bytes(file, max_bytes)?))
}

fn clean(text: &str) -> io::Result<String> {
    // UTF-16 without a byte order mark, or appended to UTF-8 by PowerShell's `>>`.
    if text.contains('\0') {
        return Err(unknown_encoding());
    }

    // `cat a b` leaves the second file's mark at the start of a line.
    let lines = text.split_inclusive('\n');
    Ok(lines
        .map(|line| line.trim_start_matches('\u{feff}'))
        .collect())
}

fn unknown_encoding() -> io::Error {
    invalid("the text is neither UTF-8 nor UTF-16 with a byte order mark; save it as UTF-8")
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, reason)
}

/// Turns CR and CRLF into LF.
struct LineFeeds<R> {
    text: R,
    follows_cr: bool,
}

impl<R: Read> Read for LineFeeds<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.text.read(buffer)?;
            if count == 0 || !(self.follows_cr || buffer[..count].contains(&b'\r')) {
                return Ok(count);
            }

            let mut kept = 0;
            for at in 0..count {
                let byte = buffer[at];
                if !(self.follows_cr && byte == b'\n') {
                    buffer[kept] = if byte == b'\r' { b'\n' } else { byte };
                    kept += 1;
                }
                self.follows_cr = byte == b'\r';
            }

            // A read of only the LF of a CRLF must not look like the end of the file.
            if kept > 0 {
                return Ok(kept);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_may_arrive_in_any_pieces() {
        let text = "\u{feff}größe\r\nb\rc\n\r\nd";
        let utf16 = text.encode_utf16().flat_map(u16::to_be_bytes).collect();

        for file in [text.as_bytes().to_vec(), utf16] {
            for at in 0..file.len() {
                let pieces = file[..at].chain(&file[at..=at]).chain(&file[at + 1..]);
                let decoded = read(pieces, file.len() as u64).unwrap();
                assert_eq!(decoded, "größe\nb\nc\n\nd", "{at}");
            }
            assert!(read(&file[..], file.len() as u64 - 1).is_err());
        }
    }
}
