//! Puts any number of CIDs into the order of their positions, so that a sweep visits each region of
//! the DHT once.
//!
//! A slice is all positions with the same first byte. Each page of CIDs is written to a temporary
//! file, sorted by slice; a batch reads some slices of every page.

use std::{
    io::{self, Read, Seek, SeekFrom, Write},
    path::Path,
};

use tempfile::SpooledTempFile;

use ipfs_kit_base::Cid;

use super::{position::kad_id, provide::is_announced};

const SLICES: usize = 256;
/// A batch takes slices until it has this many CIDs.
const BATCH: u64 = 16_384;
/// The file stays in memory up to this size: a page of 16,384 CIDs needs no disk.
const MEMORY_BYTES: usize = 2 << 20;

/// The CIDs of one sweep. Calls block.
pub struct SweepOrder {
    file: SpooledTempFile,
    /// For each page, the offset of each slice and of the end.
    pages: Vec<Vec<u64>>,
    /// The number of CIDs in each slice.
    counts: [u64; SLICES],
    /// The first slice that has not been returned yet.
    next: usize,
}

impl SweepOrder {
    /// A sweep that leaves out the slices before `first`. Its file is in `dir`.
    pub fn new(dir: &Path, first: u8) -> Self {
        let file = SpooledTempFile::new_in(MEMORY_BYTES, dir);
        SweepOrder {
            file,
            pages: Vec::new(),
            counts: [0; SLICES],
            next: first.into(),
        }
    }

    /// Adds the CIDs of a page that get records. After an error the earlier pages are intact.
    pub fn push(&mut self, cids: &[Cid]) -> io::Result<()> {
        let mut slices = vec![Vec::new(); SLICES];
        let mut counts = self.counts;
        for cid in cids.iter().filter(|cid| is_announced(cid)) {
            let slice = usize::from(kad_id(&cid.hash().to_bytes())[0]);
            if slice >= self.next {
                slices[slice].extend(cid.to_bytes());
                counts[slice] += 1;
            }
        }

        let mut offsets = vec![self.file.seek(SeekFrom::End(0))?];
        for (at, slice) in slices.iter().enumerate() {
            offsets.push(offsets[at] + slice.len() as u64);
        }

        self.file.write_all(&slices.concat())?;
        self.pages.push(offsets);
        self.counts = counts;
        Ok(())
    }

    /// The number of CIDs in the batches to come.
    pub fn remaining(&self) -> u64 {
        self.counts[self.next..].iter().sum()
    }

    /// The first slice of the next batch; `None` after the last.
    pub fn next_slice(&self) -> Option<u8> {
        u8::try_from(self.next)
            .ok()
            .filter(|_| self.remaining() > 0)
    }

    /// Reads the next batch of CIDs with neighbouring positions.
    pub fn next_batch(&mut self) -> io::Result<Vec<Cid>> {
        let mut end = self.next;
        let mut count = 0;
        while end < SLICES && count < BATCH {
            count += self.counts[end];
            end += 1;
        }

        let mut cids = Vec::with_capacity(count as usize);
        for offsets in &self.pages {
            let mut bytes = vec![0; (offsets[end] - offsets[self.next]) as usize];
            self.file.seek(SeekFrom::Start(offsets[self.next]))?;
            self.file.read_exact(&mut bytes)?;
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                cids.push(Cid::read_bytes(&mut rest).map_err(io::Error::other)?);
            }
        }

        self.next = end;
        Ok(cids)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::{collections::HashSet, ops::Range};

    use ipfs_kit_base::{Codec, Hash};

    use super::*;

    pub(in super::super) fn cids(numbers: Range<u64>) -> Vec<Cid> {
        numbers
            .map(|n| {
                Cid::new_v1(
                    Codec::Raw.code(),
                    Hash::Sha2_256.digest(&n.to_be_bytes()).unwrap(),
                )
            })
            .collect()
    }

    fn slice(cid: &Cid) -> u8 {
        kad_id(&cid.hash().to_bytes())[0]
    }

    #[test]
    #[ignore = "slow; .ci/run long runs it"]
    fn batches_have_each_cid_once_and_share_no_slice() {
        let dir = tempfile::tempdir().unwrap();
        let all = cids(0..4 * BATCH);
        let mut order = SweepOrder::new(dir.path(), 3);
        all.chunks(5000).for_each(|page| order.push(page).unwrap());
        order
            .push(&[Cid::new_v1(
                Codec::Raw.code(),
                Hash::Identity.digest(b"inline").unwrap(),
            )])
            .unwrap();
        assert!(order.file.is_rolled());

        let mut left: HashSet<_> = all.iter().filter(|cid| slice(cid) >= 3).collect();
        while let Some(first) = order.next_slice() {
            assert_eq!(order.remaining(), left.len() as u64);
            let batch = order.next_batch().unwrap();
            let last = order.next_slice().map_or(255, |next| next - 1);
            assert!(
                batch
                    .iter()
                    .all(|cid| left.remove(cid) && (first..=last).contains(&slice(cid)))
            );
        }
        assert!(left.is_empty());
    }

    #[test]
    fn without_a_disk_the_pages_in_memory_stay() {
        let dir = tempfile::tempdir().unwrap();
        let page = cids(0..BATCH);
        let mut order = SweepOrder::new(&dir.path().join("missing"), 0);
        assert_eq!((0..9).take_while(|_| order.push(&page).is_ok()).count(), 3);

        let batches = std::iter::from_fn(|| {
            order
                .next_slice()
                .map(|_| order.next_batch().unwrap().len() as u64)
        });
        assert_eq!(batches.sum::<u64>(), 3 * BATCH);
    }
}
