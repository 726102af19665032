//! A member's replica of a space: validates and forwards entries, and runs both sides of set
//! reconciliation.

use std::{collections::HashMap, sync::Arc};

use futures::{AsyncRead, AsyncWrite, AsyncWriteExt};
use negentropy::{Id, Negentropy};
use parking_lot::Mutex;
use serde_bytes::ByteBuf;

use ipfs_kit_base::{PeerId, frame, random, time};
use ipfs_kit_store::Durability;

use super::{
    Entry, Metadata, MetadataError, Totals,
    record::MAX_AHEAD_MS,
    signature::Verifier,
    sketch::{MAX_DIFFERENCE, ShortId, Sketch},
    store::{Locator, MAX_CREDENTIAL_BYTES, Store},
    sync::Members,
    wire::{Frame, MAX_FRAME_BYTES, MAX_WANTED, Message},
};

/// Largest message of one step of negentropy.
const STEP_BYTES: u64 = 64 * 1024;
/// A member with this many fewer entries is far behind.
const FAR_BEHIND_ENTRIES: u64 = 1_000;

/// This node's replica of the space `name`.
pub(crate) struct Replica {
    pub name: String,
    pub metadata: Metadata,
    me: PeerId,
    members: Arc<dyn Members>,
    verifier: Arc<Mutex<Verifier>>,
}

/// The result of storing a message's entries.
pub(crate) struct Ingested {
    /// The number of entries that were new here.
    pub new: usize,
    /// Why some entries were left out. The others are still stored, since members may differ in
    /// their clocks and lists of authors.
    pub refusal: Option<MetadataError>,
}

/// For each member, this node's digest and that member's at a comparison that yielded nothing new,
/// as when the differing entries may not be shared. It is skipped while both stay the same.
pub(crate) type FruitlessSyncs = HashMap<PeerId, ([u8; 32], [u8; 32])>;

/// The ids by which two members' entries differ.
#[derive(Default)]
struct Differences {
    /// The ids that only this node has.
    have: Vec<ShortId>,
    /// The ids that only the other member has.
    need: Vec<ShortId>,
}

/// The number of entries, including removed records.
fn count(totals: &Totals) -> u64 {
    totals.records.saturating_add(totals.removed)
}

pub(crate) fn protocol_error(reason: impl ToString) -> MetadataError {
    MetadataError::Protocol {
        reason: reason.to_string(),
    }
}

impl Replica {
    pub(crate) fn new(name: String, metadata: Metadata, members: Arc<dyn Members>) -> Self {
        let me = metadata.inner.repo.keypair().public().to_peer_id();
        Replica {
            name,
            metadata,
            me,
            members,
            verifier: Arc::default(),
        }
    }

    /// Checks and stores entries of others. Their authors had to be members when they wrote them,
    /// or at `at_ms`.
    pub(crate) async fn ingest(
        &self,
        message: Message,
        at_ms: Option<u64>,
    ) -> Result<Ingested, MetadataError> {
        let Message {
            authors,
            mut entries,
            ..
        } = message;
        let members = self.members.clone();
        let verifier = self.verifier.clone();
        let now = time::unix_ms();
        let is_passed_on = at_ms.is_none();

        let stored = self.metadata.on_own_thread(move |store| {
            let mut allowed = HashMap::new();
            let mut refusal = None;
            let allows = |(author, at_ms): &(PeerId, u64)| {
                let credential = authors
                    .iter()
                    .find(|(peer, _)| peer == author)
                    .map(|(_, credential)| credential);
                credential.is_some_and(|credential| {
                    if credential.len() > MAX_CREDENTIAL_BYTES {
                        false
                    } else if is_passed_on {
                        members.allows_stored(author, credential, *at_ms)
                    } else {
                        members.allows(author, credential, *at_ms, true)
                    }
                })
            };

            entries.retain(|&Entry { author, stamp, .. }| {
                let is_allowed = *allowed
                    .entry((author, at_ms.unwrap_or(stamp.ms)))
                    .or_insert_with_key(allows);
                let reason = if !is_allowed {
                    "its author may not publish here"
                } else if stamp.ms > now + MAX_AHEAD_MS {
                    "its time is more than a day ahead"
                } else {
                    return true;
                };
                refusal = Some(MetadataError::Refused {
                    author,
                    reason: reason.into(),
                });
                false
            });

            for entry in &entries {
                verifier.lock().verify(entry)?;
            }
            Ok(Ingested {
                new: store.insert(entries, &authors, Durability::Lazy)?,
                refusal,
            })
        });
        stored.await
    }

    /// Packs those of `entries` that may be shared in this space into messages.
    pub(crate) async fn messages(
        &self,
        entries: impl FnOnce(&Store) -> Result<Vec<Entry>, MetadataError> + Send + 'static,
    ) -> Result<Vec<Message>, MetadataError> {
        let me = self.me;
        let members = self.members.clone();
        let pack = move |store: &Store| {
            let mut checked: HashMap<(PeerId, u64), Option<ByteBuf>> = HashMap::new();
            Message::pack(entries(store)?, |Entry { author, stamp, .. }| {
                if let Some(credential) = checked.get(&(*author, stamp.ms)) {
                    return Ok(credential.clone());
                }

                let credential = if *author == me {
                    members.credential().map(ByteBuf::from)
                } else {
                    store.credential(author)?
                };
                let credential = credential
                    .filter(|credential| members.allows_stored(author, credential, stamp.ms));
                Ok(checked
                    .entry((*author, stamp.ms))
                    .or_insert(credential)
                    .clone())
            })
        };
        self.metadata.on_own_thread(pack).await
    }

    fn hello(&self, totals: &Totals, vain: Option<[u8; 32]>) -> Frame {
        let credential = ByteBuf::from(self.members.credential().unwrap_or_default());
        let vain = vain.map(|digest| ByteBuf::from(digest.to_vec()));
        Frame::Hello {
            space: self.name.to_string(),
            credential,
            totals: *totals,
            vain,
        }
    }

    /// Reads the other member's handshake: its totals, and this node's digest if syncing with it
    /// gave nothing new.
    async fn read_hello(
        &self,
        peer: &PeerId,
        stream: &mut (impl AsyncRead + Unpin),
    ) -> Result<(Totals, Option<ByteBuf>), MetadataError> {
        let Frame::Hello {
            space,
            credential,
            totals,
            vain,
        } = read(stream).await?
        else {
            return Err(protocol_error("the first frame is not a handshake"));
        };

        if *space != *self.name
            || !self
                .members
                .allows(peer, &credential, time::unix_ms(), false)
        {
            return Err(MetadataError::Refused {
                author: *peer,
                reason: "the peer is not a member of this space".into(),
            });
        }
        Ok((totals, vain))
    }

    /// Compares entries with another member's; returns how many were new here.
    ///
    /// Unless the user has `requested` it, a member that is far behind is left to compare by
    /// itself: otherwise all others would send it the same entries at once.
    pub(crate) async fn compare(
        &self,
        peer: PeerId,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        fruitless: &mut FruitlessSyncs,
        requested: bool,
    ) -> Result<usize, MetadataError> {
        let own = self.metadata.totals().await?;
        let vain = fruitless
            .get(&peer)
            .filter(|(mine, _)| *mine == own.digest)
            .map(|(_, other)| *other);

        write(&mut stream, &self.hello(&own, vain)).await?;
        let (other, _) = self.read_hello(&peer, &mut stream).await?;
        if other.digest == own.digest || vain == Some(other.digest) {
            return Ok(0);
        }

        let Frame::Sketch(sketch) = read(&mut stream).await? else {
            return Err(protocol_error("expected a sketch after the handshake"));
        };
        if !requested && count(&own).saturating_sub(count(&other)) > FAR_BEHIND_ENTRIES {
            return Ok(0);
        }

        let new = match self.few_differences(&sketch).await? {
            Some(found) => self.exchange(&mut stream, found, &mut None).await?,
            None => self.exchange_many(&mut stream).await?,
        };
        let _ = stream.close().await;

        if new == 0 {
            fruitless.insert(peer, (own.digest, other.digest));
        }
        Ok(new)
    }

    /// Computes the differences from the other member's sketch. Returns `None` if there are too
    /// many.
    async fn few_differences(&self, sketch: &[u8]) -> Result<Option<Differences>, MetadataError> {
        let Some(theirs) = Sketch::from_bytes(sketch) else {
            return Ok(None);
        };

        let salt = theirs.salt();
        let ours = self
            .metadata
            .on_own_thread(move |store| store.sketch(salt))
            .await?;
        let difference = ours.difference(&theirs);
        Ok(difference.map(|(have, need)| Differences { have, need }))
    }

    /// Finds any number of differences, in several steps, and exchanges them as they are found: on
    /// a slow link the ids alone may take longer than a comparison may. Returns how many entries
    /// were new here.
    async fn exchange_many(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> Result<usize, MetadataError> {
        let ids = self.metadata.on_own_thread(|store| store.ids()).await?;
        let mut comparison = Negentropy::owned(ids, STEP_BYTES).map_err(protocol_error)?;
        let mut step = Some(comparison.initiate().map_err(protocol_error)?);
        let mut found = Differences::default();
        let mut locator = None;
        let mut new = 0;

        while let Some(bytes) = step.take() {
            write(stream, &Frame::Compare(bytes.into())).await?;
            let Frame::Compare(answer) = read(stream).await? else {
                return Err(protocol_error("expected a reconciliation step"));
            };

            // A step may sum all ids, which is too slow for an async thread.
            let reconcile = self.metadata.on_own_thread(move |_| {
                let mut own = Vec::new();
                let mut others = Vec::new();
                let step = comparison
                    .reconcile_with_ids(&answer, &mut own, &mut others)
                    .map_err(protocol_error)?;
                let short = |id: Id| -> ShortId { std::array::from_fn(|at| id.as_bytes()[at]) };
                found.have.extend(own.into_iter().map(short));
                found.need.extend(others.into_iter().map(short));
                Ok((comparison, step, found))
            });
            (comparison, step, found) = reconcile.await?;

            if step.is_none() || found.have.len() + found.need.len() >= MAX_WANTED {
                new += self
                    .exchange(stream, std::mem::take(&mut found), &mut locator)
                    .await?;
            }
        }
        Ok(new)
    }

    /// Sends the entries that only this node has, and gets the others; returns how many were new
    /// here.
    async fn exchange(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        Differences { have, need }: Differences,
        locator: &mut Option<Locator>,
    ) -> Result<usize, MetadataError> {
        if !have.is_empty() {
            self.send(stream, &have, locator).await?;
        }

        let mut new = 0;
        for part in need.chunks(MAX_WANTED) {
            let ids = part.iter().cloned().map(ByteBuf::from).collect();
            write(stream, &Frame::Want(ids)).await?;
            loop {
                match read(stream).await? {
                    Frame::Entries(message) => new += self.ingest(message, None).await?.new,
                    Frame::Done => break,
                    _ => return Err(protocol_error("expected the requested records")),
                }
            }
        }
        Ok(new)
    }

    /// Sends the entries with these ids. The `locator` is made once for each comparison.
    async fn send(
        &self,
        stream: &mut (impl AsyncWrite + Unpin),
        ids: &[impl AsRef<[u8]>],
        locator: &mut Option<Locator>,
    ) -> Result<(), MetadataError> {
        let locator = match locator {
            Some(locator) => locator,
            none => none.insert(self.metadata.on_own_thread(Store::locator).await?),
        };

        for part in locator.numbers(ids).chunks(MAX_WANTED) {
            let part = part.to_vec();
            for message in self.messages(move |store| store.by_number(&part)).await? {
                write(stream, &Frame::Entries(message)).await?;
            }
        }
        Ok(())
    }

    /// Answers another member's comparison; calls `on_new` when it delivered new entries.
    pub(crate) async fn answer(
        &self,
        peer: PeerId,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        on_new: impl Fn(),
    ) -> Result<(), MetadataError> {
        let (other, vain) = self.read_hello(&peer, &mut stream).await?;
        let own = self.metadata.totals().await?;
        write(&mut stream, &self.hello(&own, None)).await?;
        if other.digest == own.digest || vain.is_some_and(|digest| *digest == own.digest) {
            return Ok(());
        }

        let sketch = match count(&own).abs_diff(count(&other)) {
            0..=MAX_DIFFERENCE => {
                self.metadata
                    .on_own_thread(|store| Ok(store.sketch(random::u64())?.to_bytes()))
                    .await?
            }
            _ => Vec::new(),
        };
        write(&mut stream, &Frame::Sketch(sketch.into())).await?;

        self.answer_requests(&mut stream, on_new).await
    }

    /// Answers the frames that follow the handshake and the sketch, until the stream ends.
    async fn answer_requests(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        on_new: impl Fn(),
    ) -> Result<(), MetadataError> {
        let mut comparison = None;
        let mut locator = None;

        while let Some(frame) = frame::read(&mut stream, MAX_FRAME_BYTES)
            .await
            .map_err(protocol_error)?
        {
            match frame {
                Frame::Compare(step) => {
                    let reconcile = self.metadata.on_own_thread(move |store| {
                        let begin =
                            || Negentropy::owned(store.ids()?, STEP_BYTES).map_err(protocol_error);
                        let mut comparison = comparison.map_or_else(begin, Ok)?;
                        let answer = comparison.reconcile(&step).map_err(protocol_error)?;
                        Ok((answer, comparison))
                    });
                    let (answer, advanced) = reconcile.await?;
                    comparison = Some(advanced);
                    write(&mut stream, &Frame::Compare(answer.into())).await?;
                }
                Frame::Entries(message) => {
                    if self.ingest(message, None).await?.new > 0 {
                        on_new();
                    }
                }
                Frame::Want(ids) => {
                    if ids.len() > MAX_WANTED || ids.iter().any(|id| !(16..=32).contains(&id.len()))
                    {
                        return Err(protocol_error(
                            "the request has too many ids, or an invalid one",
                        ));
                    }
                    self.send(&mut stream, &ids, &mut locator).await?;
                    write(&mut stream, &Frame::Done).await?;
                }
                Frame::Hello { .. } | Frame::Sketch(_) | Frame::Done => {
                    return Err(protocol_error("unexpected frame"));
                }
            }
        }
        Ok(())
    }
}

async fn write(stream: &mut (impl AsyncWrite + Unpin), frame: &Frame) -> Result<(), MetadataError> {
    frame::write(stream, frame).await.map_err(protocol_error)
}

async fn read(stream: &mut (impl AsyncRead + Unpin)) -> Result<Frame, MetadataError> {
    frame::read(stream, MAX_FRAME_BYTES)
        .await
        .map_err(protocol_error)?
        .ok_or_else(|| protocol_error("the stream ended early"))
}
