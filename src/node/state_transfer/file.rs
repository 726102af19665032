//! The bytes of an export's state: a frame for each item, with the item's CRC-32.

use bytes::Bytes;
use futures::{TryStreamExt, stream::IntoAsyncRead};

use ipfs_kit_base::{
    cbor,
    frame::{self, FrameError},
};
use ipfs_kit_ipfs::content::repo_transfer::StateBytes;

use super::{Item, Omission, PartError, StateCounts};

/// The maximum size of a frame, which is above the largest page of any part.
const MAX_FRAME_BYTES: usize = 16 << 20;

pub(super) fn encode(item: &Item) -> Result<Vec<u8>, FrameError> {
    let body = Bytes::from(cbor::to_vec(item));
    frame::encode(&(crc32fast::hash(&body), body))
}

pub(super) struct StateReader(IntoAsyncRead<StateBytes>);

impl StateReader {
    pub(super) fn new(bytes: StateBytes) -> Self {
        StateReader(bytes.into_async_read())
    }

    /// The next item; `None` at [`Item::End`], without which the state is incomplete.
    pub(super) async fn next(&mut self) -> Result<Option<Item>, PartError> {
        let (checksum, body): (u32, Bytes) = frame::read(&mut self.0, MAX_FRAME_BYTES)
            .await?
            .ok_or("it is truncated")?;
        if crc32fast::hash(&body) != checksum {
            return Err("an item does not match its checksum".into());
        }

        match cbor::from_slice(&body, MAX_FRAME_BYTES)? {
            Item::End => Ok(None),
            item => Ok(Some(item)),
        }
    }
}

/// A summary of the contents and omissions of a state.
#[derive(Default)]
pub struct StateSummary {
    pub counts: StateCounts,
    pub omitted: Vec<Omission>,
    /// The parts that the node could not read.
    pub failed: Vec<String>,
}

impl StateSummary {
    /// Reads and checks a whole state.
    pub async fn read(bytes: StateBytes) -> Result<StateSummary, PartError> {
        let mut reader = StateReader::new(bytes);
        let mut summary = StateSummary::default();
        while let Some(item) = reader.next().await? {
            match item {
                Item::Omitted(omission) => summary.omitted.push(omission),
                Item::Failed(reason) => summary.failed.push(reason),
                item => summary.counts = summary.counts.with(&item),
            }
        }
        Ok(summary)
    }
}
