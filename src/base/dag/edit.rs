//! Sans-IO: adds an entry to a directory or removes one. The directory becomes sharded, or a single
//! node again, at the same sizes as in Kubo.
//!
//! In a sharded directory only the shards on the path to the entry are read and written. After a
//! removal others are read, until it is certain that the directory stays sharded. The CID depends
//! on the entries alone, not on the order of changes.

use std::collections::VecDeque;

use bytes::Bytes;

use super::{
    DagError, ImportParams, SizeEstimation,
    dir::{DirBuilder, check_name},
    hamt::{self, HamtBuilder, Shard, Slot},
    pb::{PbLink, PbNode},
    read::DirEntry,
    unixfs::{Attributes, DataType, UnixFs},
};
use crate::{Cid, Hash, LinkedBlock, cid::MAX_IDENTITY_BYTES};

/// Shards read concurrently while a directory is measured.
const MEASURE_AHEAD: usize = 32;
/// Most shards read while a directory is measured; well-formed ones hold two entries or more each.
const MAX_MEASURED: usize = 65_536;

/// A directory after a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Edited {
    /// The directory's new CID.
    pub cid: Cid,
    /// Bytes of the whole DAG.
    pub tsize: u64,
    /// The new blocks, the deepest first, the directory's root last.
    pub blocks: Vec<LinkedBlock>,
    /// The replaced or removed entry.
    pub old: Option<DirEntry>,
    /// Lower bound of the size of its entries, in bytes, if it is sharded and was measured. With it
    /// [`Edit::knowing`] avoids measuring again.
    pub at_least: Option<u64>,
}

/// One change of a directory: [`feed`](Edit::feed) it the blocks that it [`needs`](Edit::needs),
/// until there are none; then [`finish`](Edit::finish) returns [`Edited`].
#[derive(Debug)]
pub struct Edit {
    params: ImportParams,
    name: Vec<u8>,
    /// The CID and DAG size of the new entry; `None` removes the entry.
    put: Option<(Cid, u64)>,
    /// A known lower bound of the directory's size in bytes, or 0.
    at_least: u64,
    root: Cid,
    path: Vec<OpenShard>,
    stage: Stage,
}

/// A shard on the path to the entry.
#[derive(Debug)]
struct OpenShard {
    cid: Cid,
    shard: Shard,
}

#[derive(Debug)]
enum Stage {
    /// Needs the next node on the path.
    Path(Cid),
    /// The path has been read. Other shards are read until it is clear whether the directory fits
    /// into one node.
    Measure(Measure),
    Done(Box<Edited>),
}

/// A partial walk of a sharded directory that adds up the sizes of its entries.
#[derive(Debug)]
struct Measure {
    /// The entry that is replaced or removed.
    old: Option<DirEntry>,
    /// The change of the directory's size, in bytes.
    delta: i64,
    /// The estimated size of the entries found so far.
    bytes: u64,
    entries: Vec<DirEntry>,
    requested: Vec<Cid>,
    /// Breadth first: shards near the root hold the most entries.
    waiting: VecDeque<Cid>,
    /// The number of shards read so far.
    seen: usize,
}

/// The parameters with the CID version and hash function of an existing node, for its replacement.
pub fn like(params: &ImportParams, cid: &Cid) -> Result<ImportParams, DagError> {
    let cid_version = u8::from(cid.version() != cid::Version::V0);
    // Data inlined in an identity CID stays inlined while it fits.
    let (hash, inline) = match Hash::from_code(cid.hash().code())? {
        Hash::Identity => (Hash::Sha2_256, Some(MAX_IDENTITY_BYTES)),
        hash => (hash, None),
    };
    Ok(ImportParams {
        cid_version,
        hash,
        inline,
        ..params.clone()
    })
}

impl Edit {
    /// Adds an entry to the directory `root`, or replaces the one with its name. `tsize` is the
    /// size of the whole DAG below it. `params` are used for directories, with the CID version and
    /// hash function of `root`.
    pub fn put(
        params: ImportParams,
        root: Cid,
        name: &[u8],
        cid: Cid,
        tsize: u64,
    ) -> Result<Self, DagError> {
        Self::new(params, root, name, Some((cid, tsize)))
    }

    /// Removes an entry; errors when there is none with this name.
    pub fn remove(params: ImportParams, root: Cid, name: &[u8]) -> Result<Self, DagError> {
        Self::new(params, root, name, None)
    }

    fn new(
        params: ImportParams,
        root: Cid,
        name: &[u8],
        put: Option<(Cid, u64)>,
    ) -> Result<Self, DagError> {
        check_name(name)?;
        params.validate()?;

        Ok(Edit {
            params,
            name: name.to_vec(),
            put,
            at_least: 0,
            root,
            path: Vec::new(),
            stage: Stage::Path(root),
        })
    }

    /// Sets the lower bound of the directory's size from [`Edited::at_least`].
    pub fn knowing(mut self, at_least: u64) -> Self {
        self.at_least = at_least;
        self
    }

    /// The blocks to feed next, in any order; empty when the edit is done.
    pub fn needs(&mut self) -> Vec<Cid> {
        match &mut self.stage {
            Stage::Path(cid) => vec![*cid],
            Stage::Measure(measure) => {
                while measure.requested.len() < MEASURE_AHEAD {
                    let Some(cid) = measure.waiting.pop_front() else {
                        break;
                    };
                    measure.requested.push(cid);
                }
                measure.requested.clone()
            }
            Stage::Done(_) => Vec::new(),
        }
    }

    /// The changed directory, once no more blocks are needed.
    pub fn finish(self) -> Option<Edited> {
        match self.stage {
            Stage::Done(edited) => Some(*edited),
            _ => None,
        }
    }

    /// Takes a needed block; others are ignored.
    pub fn feed(&mut self, cid: &Cid, bytes: &Bytes) -> Result<(), DagError> {
        match &mut self.stage {
            Stage::Path(wanted) if wanted == cid => self.step(*cid, bytes),
            Stage::Measure(measure) => {
                let Some(at) = measure
                    .requested
                    .iter()
                    .position(|requested| requested == cid)
                else {
                    return Ok(());
                };

                measure.requested.swap_remove(at);
                measure.count(&self.params, Shard::decode(cid, bytes)?, None)?;
                self.decide()
            }
            Stage::Path(_) | Stage::Done(_) => Ok(()),
        }
    }

    /// Reads a node on the path.
    fn step(&mut self, cid: Cid, bytes: &Bytes) -> Result<(), DagError> {
        if self.path.is_empty() {
            let node = PbNode::decode_shared(bytes)?;
            let no_data = || {
                DagError::malformed(
                    "unixfs",
                    format!("{cid} is a dag-pb node without unixfs data"),
                )
            };
            let message = UnixFs::decode(node.data.as_ref().ok_or_else(no_data)?)?;
            match message.kind {
                DataType::Directory => return self.edit_single_node(node, message.attributes()),
                DataType::HamtShard => {}
                other => {
                    return Err(DagError::NotADirectory {
                        cid: Box::new(cid),
                        found: other.as_str(),
                    });
                }
            }
        }

        let shard = Shard::decode(&cid, bytes)?;
        shard.check_places(&cid, &self.path_slots())?;
        if let Some(parent) = self.path.last()
            && parent.shard.fanout() != shard.fanout()
        {
            return Err(DagError::malformed(
                "unixfs shard",
                format!("the width of {cid} differs from that of its parent"),
            ));
        }

        let level = self.path.len();
        let slot = shard
            .slot_of(&self.name, level)
            .ok_or_else(|| self.hash_collision())?;
        let found = shard.get(slot).cloned();
        self.path.push(OpenShard { cid, shard });

        match found {
            Some(Slot::Shard { cid, .. }) => {
                self.stage = Stage::Path(cid);
                Ok(())
            }
            Some(Slot::Entry(entry)) if entry.name == self.name => self.measure(Some(entry)),
            _ if self.put.is_none() => Err(self.no_entry()),
            _ => self.measure(None),
        }
    }

    /// The slots on the path to the next node.
    fn path_slots(&self) -> Vec<usize> {
        let slot = |(level, opened): (usize, &OpenShard)| opened.shard.slot_of(&self.name, level);
        self.path.iter().enumerate().filter_map(slot).collect()
    }

    /// Changes a directory of a single node.
    fn edit_single_node(
        &mut self,
        mut node: PbNode,
        attributes: Attributes,
    ) -> Result<(), DagError> {
        let old = node
            .links
            .iter()
            .find(|link| link.name == self.name)
            .cloned();
        let old = old.map(|PbLink { name, cid, tsize }| DirEntry { name, cid, tsize });
        if old.is_none() && self.put.is_none() {
            return Err(self.no_entry());
        }
        node.links.retain(|link| link.name != self.name);

        let params = like(&self.params, &self.root)?;
        let mut blocks = Vec::new();
        if let Some((cid, tsize)) = self.put {
            node.links.push(PbLink {
                cid,
                name: self.name.clone(),
                tsize,
            });

            // Replacing an entry never shards a directory by the number of its entries.
            let count = if old.is_none() { node.links.len() } else { 0 };
            let bytes = node
                .links
                .iter()
                .fold(params.directory_bytes(&attributes), |sum, link| {
                    sum.saturating_add(params.entry_bytes(&link.name, &link.cid, link.tsize))
                });
            if params.must_shard(bytes, count) {
                let mut builder = HamtBuilder::new().with_attributes(attributes);
                for link in node.links {
                    builder.add(link.name, link.cid, link.tsize)?;
                }
                let (cid, tsize) = builder.build(&params, &mut |block| {
                    blocks.push(block);
                    Ok(())
                })?;
                return self.done(Edited {
                    cid,
                    tsize,
                    blocks,
                    old,
                    at_least: Some(bytes),
                });
            }
        }

        node.links.sort_by(|a, b| a.name.cmp(&b.name));
        let (block, tsize) = node.into_block(&params)?;
        let cid = *block.block.cid();
        blocks.push(block);
        self.done(Edited {
            cid,
            tsize,
            blocks,
            old,
            at_least: None,
        })
    }

    /// After the path is read: decides whether the directory may now fit into one node.
    fn measure(&mut self, old: Option<DirEntry>) -> Result<(), DagError> {
        let bytes = |entry: &DirEntry| {
            self.params
                .entry_bytes(&entry.name, &entry.cid, entry.tsize) as i64
        };
        let added = self.put.map_or(0, |(cid, tsize)| {
            self.params.entry_bytes(&self.name, &cid, tsize) as i64
        });
        let delta = added - old.as_ref().map_or(0, bytes);

        let lower_bound = self.at_least.saturating_add_signed(delta);
        let limit = self.params.hamt_threshold_bytes;
        let may_fit = match self.params.size_estimation {
            SizeEstimation::Disabled => self.params.max_directory_links > 0,
            // As in Kubo: a growing directory is not measured, so one that was sharded early stays
            // sharded.
            _ => limit > 0 && delta < 0 && lower_bound <= limit,
        };
        if !may_fit {
            let at_least = (self.at_least > 0).then_some(lower_bound);
            return self.write(old, at_least);
        }

        let base = self.path.first().map_or(0, |root| {
            self.params.directory_bytes(&root.shard.attributes)
        });
        let mut measure = Measure {
            old,
            delta,
            bytes: base,
            entries: Vec::new(),
            requested: Vec::new(),
            waiting: VecDeque::new(),
            seen: 0,
        };

        for (at, opened) in self.path.iter().enumerate() {
            let next = self.path.get(at + 1).map(|child| child.cid);
            measure.count(&self.params, opened.shard.clone(), next)?;
        }

        self.stage = Stage::Measure(measure);
        self.decide()
    }

    /// Ends measuring as soon as it is certain whether the directory fits into one node.
    fn decide(&mut self) -> Result<(), DagError> {
        let Stage::Measure(measure) = &mut self.stage else {
            return Ok(());
        };

        let bytes = measure.bytes.saturating_add_signed(measure.delta);
        let entries = measure.entries.len() + usize::from(self.put.is_some())
            - usize::from(measure.old.is_some());

        // Measuring up to twice the limit avoids a new measurement at each of many removals.
        let limit = self.params.hamt_threshold_bytes;
        let is_too_large = match self.params.size_estimation {
            SizeEstimation::Disabled => self.params.must_shard(0, entries),
            _ => bytes > limit.saturating_mul(2),
        };
        let is_complete = measure.requested.is_empty() && measure.waiting.is_empty();
        if !is_too_large && !is_complete {
            return Ok(());
        }

        let mut measure = match std::mem::replace(&mut self.stage, Stage::Path(self.root)) {
            Stage::Measure(measure) => measure,
            _ => return Ok(()),
        };
        let old = measure.old.take();
        if self.params.must_shard(bytes, entries) {
            return self.write(old, Some(bytes));
        }
        self.flatten(old, measure.entries)
    }

    /// Writes all entries into one node.
    fn flatten(&mut self, old: Option<DirEntry>, entries: Vec<DirEntry>) -> Result<(), DagError> {
        let attributes = self
            .path
            .first()
            .map(|root| root.shard.attributes)
            .unwrap_or_default();
        let params = like(&self.params, &self.root)?;
        let mut dir = DirBuilder::new().with_attributes(attributes);
        let put = self.put.map(|(cid, tsize)| DirEntry {
            name: self.name.clone(),
            cid,
            tsize,
        });

        for entry in entries
            .into_iter()
            .filter(|entry| entry.name != self.name)
            .chain(put)
        {
            dir.add(entry.name, entry.cid, entry.tsize)?;
        }

        let (block, tsize) = dir.build(&params)?;
        self.done(Edited {
            cid: *block.block.cid(),
            tsize,
            blocks: vec![block],
            old,
            at_least: None,
        })
    }

    /// Re-encodes the shards on the path, from the deepest to the root.
    fn write(&mut self, old: Option<DirEntry>, at_least: Option<u64>) -> Result<(), DagError> {
        let mut blocks = Vec::new();
        let mut path = std::mem::take(&mut self.path);
        // The new content of the slot in the parent shard.
        let mut replacement = self.put.map(|(cid, tsize)| {
            Slot::Entry(DirEntry {
                name: self.name.clone(),
                cid,
                tsize,
            })
        });
        let mut root = None;

        for level in (0..path.len()).rev() {
            let Some(OpenShard { cid, mut shard }) = path.pop() else {
                break;
            };
            let slot = shard
                .slot_of(&self.name, level)
                .ok_or_else(|| self.hash_collision())?;
            let mut params = like(&self.params, &cid)?;
            params.hamt_fanout = shard.fanout();

            replacement = match (shard.get(slot), replacement) {
                // Another entry has the same slot: both move one level down.
                (Some(Slot::Entry(other)), Some(Slot::Entry(entry)))
                    if other.name != entry.name =>
                {
                    let both = vec![other.clone(), entry];
                    let (cid, tsize) = hamt::shard_of(&params, both, level + 1, &mut |block| {
                        blocks.push(block);
                        Ok(())
                    })?;
                    Some(Slot::Shard { slot, cid, tsize })
                }
                (_, replacement) => replacement,
            };
            shard.set(slot, replacement.take());

            // A shard below the root with a single entry is replaced by that entry, an empty one is
            // removed.
            match (level, shard.slots.as_slice()) {
                (1.., []) => continue,
                (1.., [Slot::Entry(entry)]) => {
                    replacement = Some(Slot::Entry(entry.clone()));
                    continue;
                }
                _ => {}
            }

            let (block, tsize) = shard.encode(&params)?;
            let cid = *block.block.cid();
            blocks.push(block);
            root = Some((cid, tsize));

            if level > 0 {
                let parent = path
                    .last()
                    .and_then(|parent| parent.shard.slot_of(&self.name, level - 1));
                let slot = parent.ok_or_else(|| self.hash_collision())?;
                replacement = Some(Slot::Shard { slot, cid, tsize });
            }
        }

        let (cid, tsize) = root.ok_or_else(|| self.hash_collision())?;
        self.done(Edited {
            cid,
            tsize,
            blocks,
            old,
            at_least,
        })
    }

    fn done(&mut self, edited: Edited) -> Result<(), DagError> {
        self.stage = Stage::Done(Box::new(edited));
        Ok(())
    }

    fn no_entry(&self) -> DagError {
        let name = String::from_utf8_lossy(&self.name).into_owned();
        DagError::NoEntry {
            cid: Box::new(self.root),
            name,
        }
    }

    fn hash_collision(&self) -> DagError {
        DagError::hash_collision(&self.name)
    }
}

impl Measure {
    /// Counts a shard's entries and queues its children, except `counted`, which is on the path and
    /// is counted separately.
    fn count(
        &mut self,
        params: &ImportParams,
        shard: Shard,
        counted: Option<Cid>,
    ) -> Result<(), DagError> {
        self.seen += 1;
        DagError::check_limit(
            "shards read to measure a directory",
            self.seen + self.waiting.len(),
            MAX_MEASURED,
        )?;

        let mut skip = counted;
        for slot in shard.slots {
            match slot {
                Slot::Entry(entry) => {
                    let bytes = params.entry_bytes(&entry.name, &entry.cid, entry.tsize);
                    self.bytes = self.bytes.saturating_add(bytes);
                    self.entries.push(entry);
                }
                Slot::Shard { cid, .. } if skip == Some(cid) => skip = None,
                Slot::Shard { cid, .. } => self.waiting.push_back(cid),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
