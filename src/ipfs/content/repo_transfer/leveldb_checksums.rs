//! Sans-IO: verifies the checksums of LevelDB files: of every block of a table and every record of
//! a log.
//!
//! A table has data blocks, an index block, and a footer with the index's handle. Each block is
//! followed by a compression byte and a masked CRC-32C of both. A log has blocks of a fixed size
//! with records: the masked CRC-32C of type and data, the data's length, the type, the data.
//! Sources: LevelDB's `doc/table_format.md` and `doc/log_format.md`.

/// Bytes of the footer: two block handles, padding and the magic number.
const FOOTER_BYTES: usize = 48;
/// Where the magic number begins in the footer.
const MAGIC_OFFSET: usize = 40;
const MAGIC: u64 = 0xdb47_7524_8b80_fb57;
/// Block trailer: compression and checksum.
const TRAILER_BYTES: usize = 5;
/// LevelDB's constant for masking stored checksums.
const MASK: u32 = 0xa282_ead8;
/// Bytes of a log block; records do not cross block borders.
const LOG_BLOCK_BYTES: usize = 32 * 1024;
/// Record header: checksum, length and type.
const RECORD_HEADER_BYTES: usize = 7;

const TRUNCATED_INDEX: &str = "the table's index is truncated";

/// The location of a block in a table, without its trailer.
#[derive(Clone, Copy)]
struct BlockHandle {
    offset: usize,
    len: usize,
}

/// Verifies every block of a table; the error says which check failed.
pub(super) fn check_table(table: &[u8]) -> Result<(), String> {
    let footer = table
        .len()
        .checked_sub(FOOTER_BYTES)
        .map(|at| &table[at..])
        .ok_or("the table is truncated")?;
    if footer[MAGIC_OFFSET..] != MAGIC.to_le_bytes() {
        return Err("the table has an invalid magic number".into());
    }

    let mut rest = &footer[..MAGIC_OFFSET];
    let meta = read_handle(&mut rest)?;
    let index = read_handle(&mut rest)?;
    block(table, meta)?;
    let index = block(table, index)?;

    // The index has entries, restart offsets, and the number of restarts.
    let count = index
        .last_chunk()
        .map(|count| u32::from_le_bytes(*count) as usize)
        .ok_or(TRUNCATED_INDEX)?;
    let entries = count
        .checked_mul(4)
        .and_then(|bytes| index.len().checked_sub(bytes.checked_add(4)?));
    let mut rest = &index[..entries.ok_or(TRUNCATED_INDEX)?];

    let mut end = 0;
    while !rest.is_empty() {
        let _shared = varint(&mut rest)?;
        let unshared = varint(&mut rest)?;
        let value = varint(&mut rest)?;
        take(&mut rest, unshared)?;
        let mut value = take(&mut rest, value)?;
        let handle = read_handle(&mut value)?;

        // Blocks are stored in index order. This also bounds the work on a malicious index that
        // repeats a block.
        if handle.offset < end {
            return Err("the table's blocks are out of order".into());
        }
        end = handle.offset + block(table, handle)?.len() + TRAILER_BYTES;
    }
    Ok(())
}

/// Verifies every record of a log or manifest. The last record may be truncated: after a power cut
/// that is an unacknowledged write.
pub(super) fn check_log(log: &[u8]) -> Result<(), String> {
    for block in log.chunks(LOG_BLOCK_BYTES) {
        let mut rest = block;
        // A rest shorter than a header is padding.
        while let Some((head, body)) = rest.split_first_chunk::<RECORD_HEADER_BYTES>() {
            let [a, b, c, d, low, high, kind] = *head;
            let stored = u32::from_le_bytes([a, b, c, d]);
            let len = usize::from(u16::from_le_bytes([low, high]));
            let sum = crc32c::crc32c(&[kind]);
            rest = match body.split_at_checked(len) {
                Some((data, tail)) if masked(crc32c::crc32c_append(sum, data)) == stored => tail,
                None if block.len() < LOG_BLOCK_BYTES && !prefix_matches(body, sum, stored) => {
                    return Ok(());
                }
                _ => return Err("checksum mismatch in a log record".into()),
            };
        }
    }
    Ok(())
}

/// Whether some prefix of `body` has this checksum: then the file is not truncated, but the
/// record's length is corrupt.
fn prefix_matches(body: &[u8], mut sum: u32, stored: u32) -> bool {
    masked(sum) == stored
        || body.iter().any(|byte| {
            sum = crc32c::crc32c_append(sum, &[*byte]);
            masked(sum) == stored
        })
}

fn masked(sum: u32) -> u32 {
    sum.rotate_right(15).wrapping_add(MASK)
}

/// A block's bytes, if its checksum is valid.
fn block(table: &[u8], BlockHandle { offset, len }: BlockHandle) -> Result<&[u8], String> {
    let whole = offset
        .checked_add(len)
        .and_then(|end| table.get(offset..end.checked_add(TRAILER_BYTES)?));
    let whole = whole.ok_or("a block extends past the end of the table")?;

    let (body, sum) = whole.split_at(len + 1);
    let stored = u32::from_le_bytes(sum.try_into().expect("a trailer is a byte and a checksum"));
    if stored != masked(crc32c::crc32c(body)) {
        return Err(format!("checksum mismatch in the block at byte {offset}"));
    }
    if body[len] != 0 {
        return Err("compressed tables are not supported".into());
    }
    Ok(&body[..len])
}

fn read_handle(rest: &mut &[u8]) -> Result<BlockHandle, String> {
    Ok(BlockHandle {
        offset: varint(rest)?,
        len: varint(rest)?,
    })
}

fn take<'a>(rest: &mut &'a [u8], len: usize) -> Result<&'a [u8], String> {
    let (taken, tail) = rest.split_at_checked(len).ok_or(TRUNCATED_INDEX)?;
    *rest = tail;
    Ok(taken)
}

fn varint(rest: &mut &[u8]) -> Result<usize, String> {
    let mut value = 0u64;
    for shift in (0..63).step_by(7) {
        let (byte, tail) = rest.split_first().ok_or("a varint is truncated")?;
        *rest = tail;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return usize::try_from(value).map_err(|e| e.to_string());
        }
    }
    Err("a varint is too long".into())
}

/// A table with one block of 9 bytes and this index block.
#[cfg(any(fuzzing, test))]
pub(super) fn with_index(index: &[u8]) -> Vec<u8> {
    let seal = |body: &[u8]| {
        let mut out = [body, &[0]].concat();
        out.extend(masked(crc32c::crc32c(&out)).to_le_bytes());
        out
    };
    let data = seal(b"some rows");
    let meta = seal(&[0, 0, 0, 0, 1, 0, 0, 0]);

    let mut footer = vec![data.len() as u8, 8, (data.len() + meta.len()) as u8];
    let mut len = index.len();
    while len > 0x7f {
        footer.push(len as u8 | 0x80);
        len >>= 7;
    }
    footer.push(len as u8);
    footer.resize(MAGIC_OFFSET, 0);
    footer.extend(MAGIC.to_le_bytes());
    [data, meta, seal(index), footer].concat()
}

/// A complete log record, for data shorter than a block.
#[cfg(any(fuzzing, test))]
pub(super) fn record(data: &[u8]) -> Vec<u8> {
    let body = [&[1], data].concat();
    let len = (data.len() as u16).to_le_bytes();
    [
        &masked(crc32c::crc32c(&body)).to_le_bytes()[..],
        &len,
        &body,
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An index entry: a key of 1 byte and a handle of 2 bytes. Then the restart offsets and their
    /// number.
    const ENTRY: [u8; 6] = [0, 1, 2, b'k', 0, 9];
    const RESTARTS: [u8; 8] = [0, 0, 0, 0, 1, 0, 0, 0];

    fn table() -> Vec<u8> {
        with_index(&[&ENTRY[..], &RESTARTS].concat())
    }

    #[test]
    fn an_index_that_repeats_a_block_is_refused() {
        let twice = with_index(&[&ENTRY[..], &ENTRY, &RESTARTS].concat());
        assert!(check_table(&twice).unwrap_err().contains("order"));
    }

    #[test]
    fn every_flipped_bit_of_a_table_block_is_found() {
        let whole = table();
        check_table(&whole).unwrap();

        let blocks = whole.len() - FOOTER_BYTES;
        for at in 0..blocks {
            for bit in 0..8 {
                let mut bent = whole.clone();
                bent[at] ^= 1 << bit;
                assert!(check_table(&bent).is_err(), "byte {at}, bit {bit}");
            }
        }

        // The footer has no checksum; a changed byte must not cause a panic.
        for at in blocks..whole.len() {
            for byte in [0, 1, 0x55, 0x80, 0xff] {
                let mut bent = whole.clone();
                bent[at] = byte;
                let _ = check_table(&bent);
            }
        }

        for len in 0..whole.len() {
            assert!(check_table(&whole[..len]).is_err(), "{len}");
        }
    }

    #[test]
    fn every_flipped_bit_of_a_log_is_found_and_truncation_is_accepted() {
        let records = [record(b"first"), record(b""), record(b"the last one")];
        let whole = records.concat();
        check_log(&whole).unwrap();

        for at in 0..whole.len() {
            for bit in 0..8 {
                let mut bent = whole.clone();
                bent[at] ^= 1 << bit;
                assert!(check_log(&bent).is_err(), "byte {at}, bit {bit}");
            }
            check_log(&whole[..at]).unwrap();
        }

        // Padding ends a block, and records of the next block are verified too.
        let mut two = record(&[7; LOG_BLOCK_BYTES - 2 * RECORD_HEADER_BYTES + 1]);
        two.resize(LOG_BLOCK_BYTES, 0);
        two.extend(&whole);
        check_log(&two).unwrap();
        two[LOG_BLOCK_BYTES + RECORD_HEADER_BYTES] ^= 1;
        assert!(check_log(&two).is_err());
    }
}
