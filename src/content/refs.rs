//! [`Content::refs`] and [`Content::local_refs`]: links between blocks in depth-first order, and all stored CIDs.

use std::{
    collections::{HashMap, VecDeque, hash_map::Entry},
    pin::Pin,
};

use bytes::Bytes;
use futures::{
    FutureExt, Stream,
    future::{BoxFuture, MaybeDone, maybe_done},
};

use super::{
    Content, ContentError,
    block_source::{BlockSource, Sender, channel_stream, check_pending_links, stream_closed},
    cid_set::CidSet,
    prefetch::Follow,
};
use crate::{
    base::{Cid, Codec, alongside},
    dag::{self, pb},
    store::Cursor,
};

/// Blocks requested ahead of the current one.
const AHEAD: usize = 32;
/// The deepest level that reads ahead: each keeps the links of those blocks while the levels below it are walked.
const AHEAD_LEVELS: u32 = 12;
/// Blocks listed at a time.
const PAGE: usize = 512;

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
    /// Its name; only DAG-PB links have one.
    pub name: Vec<u8>,
}

type Links = Vec<(Cid, Vec<u8>)>;
type PendingLinks = Pin<Box<MaybeDone<BoxFuture<'static, Result<Links, ContentError>>>>>;

struct Link {
    to: Cid,
    name: Vec<u8>,
    pending: Option<PendingLinks>,
}

struct Level {
    from: Cid,
    links: VecDeque<Link>,
}

impl Content {
    /// Streams the references of DAGs; each listed block was fetched. An error ends the walk of its root, and the next
    /// root follows.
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
                let source =
                    content.source(root).with_prefetch(root, options.max_depth.map_or(Follow::Links, Follow::Levels));
                let mut walk = RefsWalk { source, sender: &sender, options, seen: &mut seen };
                match walk.run(root).await {
                    Err(error) if !sender.is_closed() => sender.send(Err(error)).await.map_err(stream_closed)?,
                    ended => ended?,
                }
            }
            Ok(())
        };
        channel_stream(64, move |sender| alongside(read(sender), ahead))
    }

    /// The CIDs of all blocks stored here.
    pub fn local_refs(&self) -> impl Stream<Item = Result<Cid, ContentError>> + Send + Unpin + 'static {
        let blocks = self.repo.blocks().clone();
        channel_stream(PAGE, move |sender| async move {
            let mut at = Some(Cursor::default());
            while let Some(from) = at {
                let (page, next) = blocks.list(Some(from), PAGE).await?;
                for cid in page {
                    sender.send(Ok(cid)).await.map_err(stream_closed)?;
                }
                at = next;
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
        let links = links(self.source.clone(), root, self.options.names).await?;
        let mut levels = vec![level(root, links)];
        let mut open = levels[0].links.len();
        loop {
            let depth = levels.len() as u32;
            let Some(level) = levels.last_mut() else { return Ok(()) };
            let from = level.from;
            self.read_ahead(level, depth);
            let Some(Link { to, name, pending }) = level.links.pop_front() else {
                levels.pop();
                continue;
            };
            open -= 1;
            let (deeper, named) = self.seen.visit(&to, depth, self.options);
            if !deeper && !named {
                continue;
            }
            let below = match pending {
                Some(mut pending) => {
                    pending.as_mut().await;
                    pending.as_mut().take_output().expect("it was waited for")
                }
                None => self.request_links(to, deeper).await,
            }?;
            if named {
                self.sender.send(Ok(Reference { from, to, name })).await.map_err(stream_closed)?;
            }
            if deeper && !below.is_empty() {
                open += below.len();
                check_pending_links(open)?;
                levels.push(self::level(to, below));
            }
        }
    }

    /// The links of a block. Without `deeper` the result is empty, and the block is only fetched if missing.
    fn request_links(&self, cid: Cid, deeper: bool) -> BoxFuture<'static, Result<Links, ContentError>> {
        let (source, names) = (self.source.clone(), self.options.names);
        async move {
            if deeper {
                return links(source, cid, names).await;
            }
            match source.blocks.size(&cid).await? {
                Some(bytes) => source.count(bytes.into()),
                None => drop(source.get(&cid).await?),
            }
            Ok(Vec::new())
        }
        .boxed()
    }

    fn read_ahead(&self, level: &mut Level, depth: u32) {
        // Deep levels request fewer blocks, as the levels above have requested theirs.
        let ahead = if depth > AHEAD_LEVELS { 0 } else { (AHEAD >> depth).max(2) };
        let deeper = self.options.max_depth.is_none_or(|max| depth < max);
        for link in level.links.iter_mut().take(ahead) {
            let known = self.options.unique && self.options.max_depth.is_none() && self.seen.seen.contains(&link.to);
            if link.pending.is_none() && !known {
                let mut pending = Box::pin(maybe_done(self.request_links(link.to, deeper)));
                // Polled once to start the request while earlier references are sent.
                let _ = pending.as_mut().now_or_never();
                link.pending = Some(pending);
            }
        }
    }
}

fn level(from: Cid, links: Links) -> Level {
    Level { from, links: links.into_iter().map(|(to, name)| Link { to, name, pending: None }).collect() }
}

async fn links(source: BlockSource, cid: Cid, names: bool) -> Result<Links, ContentError> {
    if !names {
        return Ok(source.links(&cid).await?.into_iter().map(|cid| (cid, Vec::new())).collect());
    }
    named(&cid, &source.get(&cid).await?)
}

fn named(cid: &Cid, bytes: &Bytes) -> Result<Links, ContentError> {
    if Codec::from(cid.codec()) != Codec::DagPb {
        return Ok(dag::links(cid, bytes)?.into_iter().map(|cid| (cid, Vec::new())).collect());
    }
    Ok(pb::PbNode::decode_shared(bytes)?.links.into_iter().map(|link| (link.cid, link.name)).collect())
}
