//! [`PinSpool`]: buffers the pins of a source repo in an unnamed temporary file, so that the source
//! is read at once, independent of the block transfer.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Seek, Write},
    path::Path,
};

use serde::{Deserialize, Serialize};

use ipfs_kit_base::cid;
use ipfs_kit_store::{Pin, PinKind, StoreError, pins::check_name};

use super::TransferError;
use crate::content::ContentError;

/// Maximum line length of a pin list: a CID, a name and their JSON syntax.
pub(super) const MAX_LINE_BYTES: usize = 4096;

/// Maximum bytes of a pin list: tens of millions of pins. Protects the disk from a malicious
/// source.
const MAX_LIST_BYTES: u64 = 4 << 30;

/// A line of a pin list, as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinRow {
    /// The root.
    pub cid: String,
    /// `recursive` or `direct`.
    pub kind: PinKind,
    /// The name of the pin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

impl PinRow {
    pub(super) fn line(&self) -> Vec<u8> {
        let mut line = serde_json::to_vec(self).expect("plain data becomes JSON");
        line.push(b'\n');
        line
    }
}

impl From<&Pin> for PinRow {
    fn from(pin: &Pin) -> Self {
        PinRow {
            cid: pin.cid.to_string(),
            kind: pin.kind,
            name: pin.name.clone(),
        }
    }
}

impl TryFrom<PinRow> for Pin {
    type Error = String;

    fn try_from(row: PinRow) -> Result<Pin, String> {
        let cid = cid::parse(&row.cid).map_err(|e| e.to_string())?;
        check_name(row.name.as_deref()).map_err(|e| e.to_string())?;
        Ok(Pin {
            cid,
            kind: row.kind,
            name: row.name,
        })
    }
}

/// A pin list being written.
pub(super) struct PinSpool {
    file: BufWriter<File>,
    count: u64,
    bytes: u64,
}

impl PinSpool {
    /// An empty list; the system removes its file in `dir` when the process ends.
    pub(super) fn new(dir: &Path) -> Result<PinSpool, ContentError> {
        let file = tempfile::tempfile_in(dir).map_err(write_error)?;
        Ok(PinSpool {
            file: BufWriter::new(file),
            count: 0,
            bytes: 0,
        })
    }

    pub(super) fn push(&mut self, pin: &Pin) -> Result<(), ContentError> {
        let line = PinRow::from(pin).line();
        self.bytes += line.len() as u64;
        if self.bytes > MAX_LIST_BYTES {
            return Err(TransferError::Damaged {
                what: "the list of pins".into(),
                reason: format!("it is longer than {MAX_LIST_BYTES} bytes"),
            }
            .into());
        }

        self.file.write_all(&line).map_err(write_error)?;
        self.count += 1;
        Ok(())
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// The list, from its beginning.
    pub(super) fn read(self) -> Result<PinReader, ContentError> {
        let mut file = self
            .file
            .into_inner()
            .map_err(|e| write_error(e.into_error()))?;
        file.rewind().map_err(write_error)?;
        Ok(PinReader::new(file, "the list of pins"))
    }
}

fn write_error(error: io::Error) -> ContentError {
    StoreError::io("writing the list of pins to import")(error).into()
}

/// A pin list being read.
pub(super) struct PinReader<R = File> {
    file: BufReader<R>,
    what: String,
    line: u64,
}

impl<R: io::Read> PinReader<R> {
    /// Reads `file`, called `what` in messages.
    pub(super) fn new(file: R, what: impl Into<String>) -> PinReader<R> {
        PinReader {
            file: BufReader::new(file),
            what: what.into(),
            line: 0,
        }
    }

    /// The next pin.
    pub(super) fn next(&mut self) -> Result<Option<Pin>, ContentError> {
        let mut line = Vec::new();
        let limit = MAX_LINE_BYTES as u64;
        let read = io::Read::take(&mut self.file, limit).read_until(b'\n', &mut line);
        let read = read.map_err(StoreError::io("reading the list of pins to import"))?;
        self.line += 1;

        let damaged = |reason: String| {
            let what = self.what.clone();
            ContentError::from(TransferError::Damaged {
                what,
                reason: format!("line {}: {reason}", self.line),
            })
        };
        if read == 0 {
            return Ok(None);
        }
        if line.pop() != Some(b'\n') {
            return Err(damaged(format!(
                "it is truncated, or longer than {limit} bytes"
            )));
        }

        let row: PinRow = serde_json::from_slice(&line).map_err(|e| damaged(e.to_string()))?;
        Pin::try_from(row).map(Some).map_err(damaged)
    }

    /// At most `limit` pins; empty at the end.
    pub(super) fn page(&mut self, limit: usize) -> Result<Vec<Pin>, ContentError> {
        let mut page = Vec::new();
        while page.len() < limit
            && let Some(pin) = self.next()?
        {
            page.push(pin);
        }
        Ok(page)
    }
}
