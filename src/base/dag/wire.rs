//! Sans-IO: the protobuf wire format with strict decoding, as far as DAG-PB and UnixFS need it.

use super::DagError;

// The wire types, in the low three bits of a field's key.
const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const LENGTH_DELIMITED: u64 = 2;
const FIXED_32: u64 = 5;

const MAX_FIELD_NUMBER: u64 = 0x1fff_ffff;
/// The length of a varint of 64 bits.
const MAX_VARINT_BYTES: usize = 10;

/// The value of a field, by wire type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Value<'a> {
    /// Wire type 0.
    Varint(u64),
    /// Wire type 2.
    Bytes(&'a [u8]),
    /// Wire types 1 and 5; only the nanoseconds of UnixFS times use them.
    Fixed(u64),
}

/// Reads fields one after another.
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
    codec: &'static str,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(codec: &'static str, bytes: &'a [u8]) -> Self {
        Reader { rest: bytes, codec }
    }

    /// The next field's number and value; None at the end.
    pub(crate) fn next(&mut self) -> Result<Option<(u64, Value<'a>)>, DagError> {
        if self.rest.is_empty() {
            return Ok(None);
        }

        let key = self.varint()?;
        let field = key >> 3;
        if field == 0 || field > MAX_FIELD_NUMBER {
            return Err(self.err(format!("invalid field number {field}")));
        }

        let value = match key & 7 {
            VARINT => Value::Varint(self.varint()?),
            FIXED_64 => Value::Fixed(u64::from_le_bytes(self.array()?)),
            LENGTH_DELIMITED => {
                let len = self.varint()?;
                let len = usize::try_from(len)
                    .ok()
                    .filter(|len| *len <= self.rest.len());
                let len =
                    len.ok_or_else(|| self.err("a field extends past the end of the input"))?;
                Value::Bytes(self.take(len)?)
            }
            FIXED_32 => Value::Fixed(u64::from(u32::from_le_bytes(self.array()?))),
            other => return Err(self.err(format!("unsupported wire type {other}"))),
        };
        Ok(Some((field, value)))
    }

    pub(crate) fn err(&self, reason: impl Into<String>) -> DagError {
        DagError::malformed(self.codec, reason)
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], DagError> {
        let (head, rest) = self
            .rest
            .split_at_checked(len)
            .ok_or_else(|| self.err("truncated"))?;
        self.rest = rest;
        Ok(head)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DagError> {
        let bytes = self.take(N)?;
        bytes.try_into().map_err(|_| self.err("truncated"))
    }

    fn varint(&mut self) -> Result<u64, DagError> {
        let mut value = 0u64;
        for (i, byte) in self.rest.iter().take(MAX_VARINT_BYTES).enumerate() {
            if i == MAX_VARINT_BYTES - 1 && *byte > 1 {
                return Err(self.err("a number of more than 64 bits"));
            }
            value |= u64::from(byte & 0x7f) << (7 * i);
            if byte & 0x80 == 0 {
                self.rest = &self.rest[i + 1..];
                return Ok(value);
            }
        }

        Err(self.err(if self.rest.len() < MAX_VARINT_BYTES {
            "truncated"
        } else {
            "a number of more than 64 bits"
        }))
    }
}

/// Writes a varint.
pub(crate) fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// How many bytes [`put_varint`] writes.
pub(crate) fn varint_len(value: u64) -> usize {
    (64 - (value | 1).leading_zeros() as usize).div_ceil(7)
}

/// Writes a varint field.
pub(crate) fn put_number(out: &mut Vec<u8>, field: u64, value: u64) {
    put_varint(out, field << 3);
    put_varint(out, value);
}

/// Writes a fixed-width field of 32 bits.
pub(crate) fn put_fixed32(out: &mut Vec<u8>, field: u64, value: u32) {
    put_varint(out, field << 3 | FIXED_32);
    out.extend_from_slice(&value.to_le_bytes());
}

/// Starts a length-delimited field; the caller appends its `len` bytes.
pub(crate) fn put_bytes_head(out: &mut Vec<u8>, field: u64, len: usize) {
    put_varint(out, field << 3 | LENGTH_DELIMITED);
    put_varint(out, len as u64);
}

/// Writes a length-delimited field.
pub(crate) fn put_bytes(out: &mut Vec<u8>, field: u64, value: &[u8]) {
    put_bytes_head(out, field, value.len());
    out.extend_from_slice(value);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn numbers_survive(value: u64, field in 1u64..1000) {
            let mut out = Vec::new();
            put_number(&mut out, field, value);
            let read = Reader::new("test", &out).next().unwrap();
            prop_assert_eq!(read, Some((field, Value::Varint(value))));

            let mut only = Vec::new();
            put_varint(&mut only, value);
            prop_assert_eq!(only.len(), varint_len(value));
        }

        #[test]
        fn any_bytes_end(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let mut reader = Reader::new("test", &bytes);
            while let Ok(Some(_)) = reader.next() {}
        }
    }

    #[test]
    fn hostile_numbers_are_errors() {
        let overflow = [
            0x08, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x02,
        ];
        let endless = [
            0x08, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
        ];
        let longer = [
            0x12, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01,
        ];

        for bytes in [
            &overflow[..],
            &endless,
            &longer,
            &[0x08],
            &[0x00, 0x00],
            &[0x0b],
            &[0x0d, 1, 2],
        ] {
            assert!(Reader::new("test", bytes).next().is_err(), "{bytes:?}");
        }
    }
}
