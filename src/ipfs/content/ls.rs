//! [`Content::ls_stream`]: lists directories entry by entry, without holding all entries in memory.

use std::future::ready;

use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt, future::Either, stream, stream::BoxStream};

use ipfs_kit_base::{
    Cid, Codec, HasKind, Kind, OrderBy,
    dag::{
        self, DagError, DagPath,
        pb::{self, PbNode},
        read::DirEntry,
        unixfs::{self, Attributes, UnixFs},
    },
};
use ipfs_kit_store::Blocks;

use super::{
    Content, ContentError, EntryKind,
    block_source::{BlockSource, channel_stream, stream_closed},
    dagnode::resolve,
    read::{MAX_ENTRIES, list},
};

/// Concurrent block requests: the entries that one round trip brings.
pub(super) const CONCURRENT_FETCHES: usize = 256;
/// Entries looked up in the local cache per batch, and concurrent batches.
const BATCH_ENTRIES: usize = 256;
const CONCURRENT_BATCHES: usize = 2;
/// Queue length of finished entries.
const QUEUE_LENGTH: usize = 64;

/// How a directory is listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LsOptions {
    /// Reads the root block of each entry to determine its type. Otherwise only raw leaves have a
    /// type, from their CID.
    pub look: bool,
    /// Lists entries whose blocks are unavailable or not UnixFS as unknown, instead of ending with
    /// an error.
    pub lenient: bool,
}

impl Default for LsOptions {
    /// As Kubo: reads the blocks, and ends with the first error.
    fn default() -> Self {
        LsOptions {
            look: true,
            lenient: false,
        }
    }
}

/// One entry of a directory, as [`Content::ls`] gives it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LsEntry {
    /// The entry's name; bytes that are not UTF-8 are replaced. Chunks of a file have none.
    pub name: String,
    /// The entry's CID.
    pub cid: Cid,
    /// The entry's type.
    pub kind: EntryKind,
    /// Bytes of a file's content or of a symbolic link's target; 0 for directories; for unknown
    /// entries the link's size if `look` was set, else 0.
    pub size: u64,
    /// The target of a symbolic link.
    pub target: Option<String>,
    /// Recorded mode and modification time.
    pub attributes: Attributes,
}

impl Content {
    /// A directory's entries with their types, sorted by name; the type may be unknown. A file or a
    /// symbolic link has no entries.
    ///
    /// Errors when the path does not exist, and above a million entries; [`Content::ls_stream`] has
    /// no such limit.
    pub async fn ls(&self, path: &DagPath) -> Result<Vec<LsEntry>, ContentError> {
        let mut entries = self.ls_stream(
            path.clone(),
            LsOptions {
                look: true,
                lenient: true,
            },
        );

        let mut all = Vec::new();
        while let Some(entry) = entries.try_next().await? {
            if all.len() == MAX_ENTRIES {
                return Err(DagError::TooLarge {
                    what: "entries of a directory to list at once",
                    count: all.len() as u64 + 1,
                    limit: MAX_ENTRIES as u64,
                }
                .into());
            }
            all.push(entry);
        }

        // Links without a name are chunks of a file.
        all.retain(|entry| !entry.name.is_empty());
        all.order_by(|a, b| a.name.cmp(&b.name));
        Ok(all)
    }

    /// Streams a directory's entries in the order of its node or of its shards. For other nodes it
    /// lists the links, as Kubo does: a file's chunks, without names. Memory does not grow with the
    /// directory.
    ///
    /// The stream ends with its first error.
    pub fn ls_stream(
        &self,
        path: impl Into<DagPath>,
        options: LsOptions,
    ) -> BoxStream<'static, Result<LsEntry, ContentError>> {
        let path = path.into();
        let content = self.clone();
        channel_stream(QUEUE_LENGTH, move |sender| async move {
            let source = &content.source(path.root).caching();
            let root = resolve(source, &path).await?;

            // Most blocks are local; their entries are decoded on blocking threads, beside the
            // sender.
            let batches = links(source, root)
                .await?
                .ready_chunks(BATCH_ENTRIES)
                .map(|batch| {
                    let blocks = source.blocks.clone();
                    let look_up_cached = move |entry| look_up_cached(&blocks, entry, options);
                    ipfs_kit_base::spawn_blocking(move || {
                        batch.into_iter().map(look_up_cached).collect::<Vec<_>>()
                    })
                });

            let join_error = |error| vec![CacheLookup::Done(Err(ContentError::joined(error)))];
            let lookups = batches
                .buffered(CONCURRENT_BATCHES)
                .flat_map(|batch| stream::iter(batch.unwrap_or_else(join_error)));
            let entries = lookups.map(|lookup| match lookup {
                CacheLookup::Done(entry) => Either::Left(ready(entry)),
                CacheLookup::NeedsBlock(entry) => {
                    Either::Right(fetch_entry(source, entry, options).boxed())
                }
            });

            let mut entries = entries.buffered(CONCURRENT_FETCHES);
            while let Some(entry) = entries.try_next().await? {
                sender.send(Ok(entry)).await.map_err(stream_closed)?;
            }
            Ok(())
        })
    }
}

/// The entries of a directory, or the links of another node.
async fn links(
    source: &BlockSource,
    root: Cid,
) -> Result<BoxStream<'_, Result<DirEntry, ContentError>>, ContentError> {
    let nameless = |cid| DirEntry {
        name: Vec::new(),
        cid,
        tsize: 0,
    };
    let bytes = source.get(&root).await?;

    let entries: Vec<DirEntry> = if Codec::from(root.codec()) == Codec::DagPb {
        let data = pb::data(&bytes)?.unwrap_or_default();
        match UnixFs::decode(&data)?.kind {
            unixfs::DataType::Directory | unixfs::DataType::HamtShard => {
                return Ok(list(source, root));
            }
            _ => {
                let links = PbNode::decode_shared(&bytes)?.links;
                links
                    .into_iter()
                    .map(|link| DirEntry {
                        name: link.name,
                        cid: link.cid,
                        tsize: link.tsize,
                    })
                    .collect()
            }
        }
    } else {
        dag::links(&root, &bytes)?
            .into_iter()
            .map(nameless)
            .collect()
    };
    Ok(stream::iter(entries.into_iter().map(Ok)).boxed())
}

/// The result of a lookup in the local cache.
enum CacheLookup {
    Done(Result<LsEntry, ContentError>),
    /// The entry's block must be read or fetched.
    NeedsBlock(DirEntry),
}

fn look_up_cached(
    blocks: &Blocks,
    entry: Result<DirEntry, ContentError>,
    options: LsOptions,
) -> CacheLookup {
    let entry = match entry {
        Ok(entry) => entry,
        Err(error) => return CacheLookup::Done(Err(error)),
    };

    if !(options.look && Codec::from(entry.cid.codec()) == Codec::DagPb) {
        return CacheLookup::Done(describe(entry, None, options));
    }
    match blocks.at_hand(&entry.cid) {
        Some(bytes) => CacheLookup::Done(describe(entry, Some(Ok(bytes)), options)),
        None => CacheLookup::NeedsBlock(entry),
    }
}

async fn fetch_entry(
    source: &BlockSource,
    entry: DirEntry,
    options: LsOptions,
) -> Result<LsEntry, ContentError> {
    let block = source.get(&entry.cid).await;
    describe(entry, Some(block), options)
}

/// Builds an entry from its link and, if read, its block.
fn describe(
    entry: DirEntry,
    block: Option<Result<Bytes, ContentError>>,
    options: LsOptions,
) -> Result<LsEntry, ContentError> {
    let name = String::from_utf8(entry.name)
        .unwrap_or_else(|e| String::from_utf8_lossy(e.as_bytes()).into_owned());
    let mut out = LsEntry {
        name,
        cid: entry.cid,
        kind: EntryKind::Unknown,
        size: 0,
        target: None,
        attributes: Attributes::default(),
    };

    match block.map(|block| node(&entry.cid, &block?)) {
        Some(Ok(node)) => set_type(&mut out, node),
        Some(Err(error))
            if options.lenient && matches!(error.kind(), Kind::NotFound | Kind::Corrupt) =>
        {
            out.size = entry.tsize;
        }
        Some(Err(error)) => return Err(error),
        None if Codec::from(entry.cid.codec()) == Codec::Raw => {
            out.kind = EntryKind::File;
            out.size = entry.tsize;
        }
        None => {}
    }
    Ok(out)
}

fn node(cid: &Cid, block: &Bytes) -> Result<UnixFs, ContentError> {
    let data = pb::data(block)?;
    let data =
        data.ok_or_else(|| DagError::malformed("unixfs", format!("{cid} has no unixfs data")))?;
    Ok(UnixFs::decode(&data)?)
}

fn set_type(out: &mut LsEntry, node: UnixFs) {
    out.attributes = node.attributes();
    match node.kind {
        unixfs::DataType::File | unixfs::DataType::Raw => {
            out.kind = EntryKind::File;
            out.size = node.size();
        }
        unixfs::DataType::Directory | unixfs::DataType::HamtShard | unixfs::DataType::Metadata => {
            out.kind = EntryKind::Directory
        }
        unixfs::DataType::Symlink => {
            let data = node.data.unwrap_or_default();
            out.kind = EntryKind::Symlink;
            out.size = data.len() as u64;
            out.target = Some(String::from_utf8_lossy(&data).into_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::dag::ImportParams;

    use super::*;
    use crate::content::{
        AddOptions,
        tests::{NO_ATTRIBUTES, fixture, noise},
    };

    async fn all(
        content: &Content,
        cid: Cid,
        options: LsOptions,
    ) -> Result<Vec<LsEntry>, ContentError> {
        content.ls_stream(cid, options).try_collect().await
    }

    const BARE: LsOptions = LsOptions {
        look: false,
        lenient: false,
    };

    #[tokio::test]
    async fn entry_types_are_read_only_with_the_look_option() {
        let fixture = fixture();
        let attributes = Attributes {
            mode: Some(0o4640),
            mtime: Some((-5, 7)),
        };
        let options = AddOptions {
            preserve_mode: true,
            preserve_mtime: true,
            ..AddOptions::default()
        };

        let mut tree = fixture.content.add_tree(options).unwrap();
        let item = |data: &'static [u8]| stream::iter([Ok(Bytes::from_static(data))]);
        tree.file(b"d/plain", NO_ATTRIBUTES, item(b"12345"))
            .await
            .unwrap();
        tree.file(b"d/kept", attributes, item(b"123"))
            .await
            .unwrap();
        tree.file(b"d/sub/x", NO_ATTRIBUTES, item(b"1"))
            .await
            .unwrap();
        tree.symlink(b"d/link", NO_ATTRIBUTES, b"to/there")
            .await
            .unwrap();
        let root = tree.finish().await.unwrap().pop().unwrap().cid;

        let entries: Vec<_> = all(&fixture.content, root, LsOptions::default())
            .await
            .unwrap()
            .into_iter()
            .map(|e| (e.name, e.kind, e.size, e.target, e.attributes))
            .collect();
        let entry = |name: &str, kind, size| (name.to_owned(), kind, size, None, NO_ATTRIBUTES);
        assert_eq!(
            entries,
            [
                ("kept".to_owned(), EntryKind::File, 3, None, attributes),
                (
                    "link".to_owned(),
                    EntryKind::Symlink,
                    8,
                    Some("to/there".to_owned()),
                    NO_ATTRIBUTES
                ),
                entry("plain", EntryKind::File, 5),
                entry("sub", EntryKind::Directory, 0),
            ]
        );

        let bare = all(&fixture.content, root, BARE).await.unwrap();
        assert!(
            bare.iter()
                .all(|e| (e.kind, e.size) == (EntryKind::Unknown, 0))
        );

        // With a missing block a strict listing fails; a lenient one and one without `look`
        // continue.
        let gone = fixture.content.ls(&root.into()).await.unwrap()[2].cid;
        fixture
            .content
            .repo()
            .blocks()
            .remove(vec![gone])
            .await
            .unwrap();
        let failed = all(&fixture.content, root, LsOptions::default())
            .await
            .unwrap_err();
        assert_eq!(failed.kind(), Kind::NotFound);
        assert_eq!(all(&fixture.content, root, BARE).await.unwrap().len(), 4);
        let lenient = fixture.content.ls(&root.into()).await.unwrap();
        assert_eq!(
            (lenient[2].kind, lenient[2].size > 5),
            (EntryKind::Unknown, true)
        );
    }

    #[tokio::test]
    async fn raw_leaves_are_files_without_the_look_option_and_chunks_have_no_names() {
        let fixture = fixture();
        let params = ImportParams {
            raw_leaves: true,
            ..ImportParams::default()
        };
        let options = AddOptions {
            params,
            wrap: true,
            ..AddOptions::default()
        };
        let mut tree = fixture.content.add_tree(options).unwrap();
        let data = Bytes::from(noise(600_000));
        tree.file(b"big", NO_ATTRIBUTES, stream::iter([Ok(data)]))
            .await
            .unwrap();
        let root = tree.finish().await.unwrap().pop().unwrap().cid;

        let big = fixture.content.ls(&root.into()).await.unwrap()[0].cid;
        let parts = all(&fixture.content, big, BARE).await.unwrap();
        let parts: Vec<_> = parts
            .into_iter()
            .map(|e| (e.name, e.kind, e.size))
            .collect();
        let part = |size| (String::new(), EntryKind::File, size);
        assert_eq!(parts, [part(262_144), part(262_144), part(75_712)]);
        assert!(
            fixture.content.ls(&big.into()).await.unwrap().is_empty(),
            "a file has no entries"
        );
    }
}
