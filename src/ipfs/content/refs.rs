//! [`Content::refs`] and [`Content::local_refs`]: links between blocks in depth-first order, and
//! all stored CIDs.

use std::collections::{HashMap, hash_map::Entry};

use bytes::Bytes;
use futures::Stream;

use ipfs_kit_base::{
    Cid, Codec, alongside,
    dag::{self, pb},
};
use ipfs_kit_store::Cursor;

use super::{
    Content, ContentError,
    block_source::{BlockSource, Sender, channel_stream, stream_closed},
    cid_set::CidSet,
    links::{LinkWalk, ReadAhead, Repeats},
    prefetch::Follow,
};

/// Blocks requested ahead of the current one.
const READ_AHEAD_BLOCKS: usize = 32;
/// The deepest level that reads ahead: each keeps the links of those blocks while the levels below
/// it are walked.
const MAX_READ_AHEAD_DEPTH: u32 = 12;
/// Blocks listed at a time.
const PAGE_SIZE: usize = 512;

/// Options of [`Content::refs`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RefsOptions {
    /// List each CID once.
    pub unique: bool,
    /// Maximum depth; 1 lists the direct links of the roots, `None` is unlimited.
    pub max_depth: Option<u32>,
    /// Include the links' names, which requires reading every block.
    pub names: bool,
}

/// A link from one block to another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// The block that has the link.
    pub from: Cid,
    /// The block that it links to.
    pub to: Cid,
    /// The link's name; only DAG-PB links have one.
    pub name: Vec<u8>,
}

/// The links of a block, each with its name.
type Links = Vec<(Cid, Vec<u8>)>;

/// A link that is queued in the walk.
struct Link {
    name: Vec<u8>,
    /// The root's links have depth 1.
    depth: u32,
    /// The read of the target's own links, if it has started.
    below: Option<ReadAhead<Links>>,
}

impl Content {
    /// Streams the references of DAGs; each listed block was fetched. An error ends the walk of its
    /// root, and the next root follows.
    pub fn refs(
        &self,
        roots: Vec<Cid>,
        options: RefsOptions,
    ) -> impl Stream<Item = Result<Reference, ContentError>> + Send + Unpin + 'static {
        let content = self.clone();
        let ahead = self.prefetch_roots(&roots, options.max_depth.is_none());

        let read = move |sender: Sender<Reference>| async move {
            let mut seen = VisitedCids::default();
            for root in roots {
                let source = content.source(root).reading().with_prefetch(
                    root,
                    options.max_depth.map_or(Follow::Links, Follow::Levels),
                );
                let mut walk = RefsWalk {
                    source,
                    sender: &sender,
                    options,
                    seen: &mut seen,
                };
                match walk.run(root).await {
                    Err(error) if !sender.is_closed() => {
                        sender.send(Err(error)).await.map_err(stream_closed)?
                    }
                    ended => ended?,
                }
            }
            Ok(())
        };
        channel_stream(64, move |sender| alongside(read(sender), ahead))
    }

    /// The CIDs of all blocks stored here.
    pub fn local_refs(
        &self,
    ) -> impl Stream<Item = Result<Cid, ContentError>> + Send + Unpin + 'static {
        let blocks = self.repo.blocks().clone();
        channel_stream(PAGE_SIZE, move |sender| async move {
            let mut cursor = Some(Cursor::default());
            while let Some(from) = cursor {
                let (page, next) = blocks.list(Some(from), PAGE_SIZE).await?;
                for cid in page {
                    sender.send(Ok(cid)).await.map_err(stream_closed)?;
                }
                cursor = next;
            }
            Ok(())
        })
    }
}

/// Listed CIDs and their depth.
#[derive(Default)]
struct VisitedCids {
    /// Used when the depth is unlimited.
    seen: CidSet,
    depths: HashMap<Cid, u32>,
}

impl VisitedCids {
    /// Returns whether to visit the links of `cid`, and whether to list it.
    fn visit(&mut self, cid: &Cid, depth: u32, options: RefsOptions) -> (bool, bool) {
        let deeper = options.max_depth.is_none_or(|max| depth < max);
        if options.max_depth.is_some_and(|max| depth > max) {
            return (false, false);
        }
        if !options.unique {
            return (deeper, true);
        }
        if options.max_depth.is_none() {
            let new = self.seen.insert(cid);
            return (new, new);
        }

        match self.depths.entry(*cid) {
            Entry::Occupied(known) if *known.get() <= depth => (false, false),
            Entry::Occupied(mut known) => {
                known.insert(depth);
                (deeper, false)
            }
            Entry::Vacant(new) => {
                new.insert(depth);
                (deeper, true)
            }
        }
    }
}

struct RefsWalk<'a> {
    source: BlockSource,
    sender: &'a Sender<Reference>,
    options: RefsOptions,
    seen: &'a mut VisitedCids,
}

impl RefsWalk<'_> {
    async fn run(&mut self, root: Cid) -> Result<(), ContentError> {
        // `seen` decides about repeats, as it spans all roots and may depend on the depth.
        let mut walk = LinkWalk::new(Repeats::Visit);
        let below = links(self.source.clone(), root, self.options.names).await?;
        walk.follow_noted(at_depth(below, 1))?;

        // The blocks from the root to the parent of the current one.
        let mut path = vec![root];
        while let Some((to, Link { name, depth, below })) = walk.pop() {
            let (deeper, listed) = self.seen.visit(&to, depth, self.options);
            if !deeper && !listed {
                continue;
            }

            let below = below.unwrap_or_else(|| self.request_links(to, deeper));
            self.read_ahead(&mut walk, depth);
            let below = below.finish().await?;

            path.truncate(depth as usize);
            if listed && let Some(&from) = path.last() {
                self.sender
                    .send(Ok(Reference { from, to, name }))
                    .await
                    .map_err(stream_closed)?;
            }
            if deeper {
                path.push(to);
                walk.follow_noted(at_depth(below, depth + 1))?;
            }
        }
        Ok(())
    }

    /// The links of a block. Without `deeper` the result is empty, and the block is only fetched if
    /// missing.
    fn request_links(&self, cid: Cid, deeper: bool) -> ReadAhead<Links> {
        let source = self.source.clone();
        let names = self.options.names;
        ReadAhead::start(async move {
            if deeper {
                return links(source, cid, names).await;
            }
            match source.blocks.size(&cid).await? {
                Some(bytes) => source.count(bytes.into()),
                None => drop(source.get(&cid).await?),
            }
            Ok(Vec::new())
        })
    }

    fn read_ahead(&self, walk: &mut LinkWalk<Link>, depth: u32) {
        // Deep levels request fewer blocks, as the levels above have requested theirs.
        let ahead = if depth > MAX_READ_AHEAD_DEPTH {
            0
        } else {
            (READ_AHEAD_BLOCKS >> depth).max(2) - 1
        };

        let deeper = self.options.max_depth.is_none_or(|max| depth < max);
        for (cid, link) in walk.upcoming(ahead, |link| link.depth == depth && link.below.is_none())
        {
            let known = self.options.unique
                && self.options.max_depth.is_none()
                && self.seen.seen.contains(cid);
            if !known {
                link.below = Some(self.request_links(*cid, deeper));
            }
        }
    }
}

fn at_depth(links: Links, depth: u32) -> impl Iterator<Item = (Cid, Link)> {
    links.into_iter().map(move |(cid, name)| {
        (
            cid,
            Link {
                name,
                depth,
                below: None,
            },
        )
    })
}

async fn links(source: BlockSource, cid: Cid, names: bool) -> Result<Links, ContentError> {
    if !names {
        return Ok(source
            .links(&cid)
            .await?
            .into_iter()
            .map(|cid| (cid, Vec::new()))
            .collect());
    }
    named_links(&cid, &source.get(&cid).await?)
}

fn named_links(cid: &Cid, bytes: &Bytes) -> Result<Links, ContentError> {
    if Codec::from(cid.codec()) != Codec::DagPb {
        return Ok(dag::links(cid, bytes)?
            .into_iter()
            .map(|cid| (cid, Vec::new()))
            .collect());
    }
    Ok(pb::PbNode::decode_shared(bytes)?
        .links
        .into_iter()
        .map(|link| (link.cid, link.name))
        .collect())
}
