//! Sans-IO: the requests of the Pinning Service API: their states, their owners' quotas, and lists
//! of them.

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{
    Cid, Kind, Multiaddr, cbor,
    units::{format_size, plural},
};

use super::{Catalog, Entry, EntryId, Labels, Writer, change::Verdict, index};
use crate::state::{
    Row, StateError,
    group::Pool,
    reader::{get, next_key},
    records::{self, META},
    stored_errors,
};

/// An owner's requests, the newest first. A list has to count all matches, so the rows have what
/// most filters need: the state, a checksum of the CID, and the name.
const BY_AGE: &[u8] = b"pin/t";
/// The prefix of each owner's [`Usage`].
const USAGE: &[u8] = b"pin/u";
/// Index rows that are read at once.
const SCAN_ROWS: usize = 4_096;
/// A page ends once its entries have this size, so that it fits into a response.
const PAGE_BYTES: usize = 3 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestState {
    Pinning = 0,
    Pinned = 1,
    /// The request keeps no content, and is listed until its owner deletes it.
    Failed = 2,
}

/// The fields of an [`Entry`] that only pin requests have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PinRequest {
    pub state: RequestState,
    /// Peers that have the content.
    pub origins: Vec<Multiaddr>,
    /// The bytes charged to the quota: the size of the DAG or, until that is known, of the replaced
    /// request's DAG.
    pub bytes: u64,
    /// The owner's quota when the request was made.
    pub max_bytes: Option<u64>,
    /// Why the request failed. Show it through [`stored_errors::pin_request_message`].
    pub reason: Option<String>,
}

/// The progress of copying an entry's root.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Progress {
    pub is_complete: bool,
    /// The size of the blocks that have arrived.
    pub bytes: u64,
    /// Why the last attempt has failed.
    pub error: Option<String>,
}

impl PinRequest {
    /// The request in its final state, given the `allowance` in bytes that is left of its quota.
    pub(in crate::state) fn settled(self, progress: &Progress, allowance: u64) -> PinRequest {
        let reason = if progress.bytes > allowance {
            stored_errors::too_large(progress.bytes, allowance)
        } else if progress.is_complete {
            return PinRequest {
                state: RequestState::Pinned,
                bytes: progress.bytes,
                ..self
            };
        } else {
            progress
                .error
                .clone()
                .unwrap_or_else(|| stored_errors::OVER_QUOTA.into())
        };

        PinRequest {
            state: RequestState::Failed,
            bytes: 0,
            reason: Some(reason),
            ..self
        }
    }
}

/// The part of its quota that an owner uses.
#[derive(Default, Serialize, Deserialize)]
struct Usage {
    pins: u64,
    bytes: u64,
    /// The time of the newest request. Clients page by these times, so no two are equal.
    last_ms: u64,
}

impl Usage {
    fn refusal(&self) -> Verdict {
        let message = format!(
            "the token's quota is used up by {} ({}); remove some pins, including failed ones",
            plural(self.pins, "pin"),
            format_size(self.bytes)
        );
        Err((Kind::Conflict, message))
    }
}

/// A condition on the name of a request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NameMatch {
    pub text: String,
    pub is_partial: bool,
    pub ignores_case: bool,
}

impl NameMatch {
    fn matches(&self, name: &str) -> bool {
        let compare = |name: &str, text: &str| {
            if self.is_partial {
                name.contains(text)
            } else {
                name == text
            }
        };
        if self.ignores_case {
            compare(&name.to_lowercase(), &self.text.to_lowercase())
        } else {
            compare(name, &self.text)
        }
    }
}

/// Selects among an owner's requests. The times are exclusive.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RequestQuery {
    pub owner: String,
    pub states: Vec<RequestState>,
    pub cids: Vec<Cid>,
    pub name: Option<NameMatch>,
    pub labels: Labels,
    pub before_ms: Option<u64>,
    pub after_ms: Option<u64>,
    pub limit: usize,
}

/// The newest matching requests, and the total number of matches.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RequestPage {
    pub count: u64,
    pub entries: Vec<Entry>,
}

fn age_prefix(owner: &str, created_ms: u64) -> Vec<u8> {
    [BY_AGE, owner.as_bytes(), &(!created_ms).to_be_bytes()].join(&0)
}

/// A checksum of a CID's digest, which is the same for CIDv0 and CIDv1.
fn checksum(cid: &Cid) -> [u8; 4] {
    crc32c::crc32c(cid.hash().digest()).to_be_bytes()
}

/// An entry's row in [`BY_AGE`], if it is a request.
pub(super) fn index_row(entry: &Entry) -> Option<Row> {
    let state = entry.request.as_ref()?.state as u8;
    let name = entry.name.as_deref().unwrap_or_default();
    let key = index::key(&age_prefix(&entry.id.owner, entry.created_ms), &entry.id);
    Some((
        key,
        [&[state][..], &checksum(&entry.cid), name.as_bytes()].concat(),
    ))
}

impl RequestQuery {
    /// Prefilters by a row of [`BY_AGE`], without reading the entry.
    fn may_match(&self, index_value: &[u8]) -> bool {
        let Some(([state, sum @ ..], name)) = index_value.split_first_chunk::<5>() else {
            return false;
        };

        self.states.iter().any(|wanted| *wanted as u8 == *state)
            && (self.cids.is_empty() || self.cids.iter().any(|cid| checksum(cid) == *sum))
            && self
                .name
                .as_ref()
                .is_none_or(|wanted| wanted.matches(&String::from_utf8_lossy(name)))
    }

    fn matches(&self, entry: &Entry) -> bool {
        let is_root =
            |cid: &Cid| (cid.codec(), cid.hash()) == (entry.cid.codec(), entry.cid.hash());
        self.states.iter().any(|state| entry.is_request_in(*state))
            && (self.cids.is_empty() || self.cids.iter().any(is_root))
            && self
                .labels
                .iter()
                .all(|(label, value)| entry.labels.get(label) == Some(value))
    }
}

impl Catalog<'_> {
    fn usage(self, owner: &str) -> Result<Usage, StateError> {
        Ok(get(self.0, META, &[USAGE, owner.as_bytes()].concat())?.unwrap_or_default())
    }

    /// The size up to which the DAG of an entry fits into its owner's quota.
    pub fn allowance(self, entry: &Entry) -> Result<u64, StateError> {
        let Some(PinRequest {
            max_bytes: Some(quota),
            bytes,
            ..
        }) = entry.request
        else {
            return Ok(u64::MAX);
        };
        Ok(quota.saturating_sub(self.usage(&entry.id.owner)?.bytes.saturating_sub(bytes)))
    }

    pub fn requests(self, query: &RequestQuery) -> Result<RequestPage, StateError> {
        let mut from = index::end_of(&age_prefix(
            &query.owner,
            query.before_ms.unwrap_or(u64::MAX),
        ));
        let end = age_prefix(&query.owner, query.after_ms.unwrap_or(0));

        let mut page = RequestPage::default();
        let mut bytes = 0;
        while from < end {
            let rows = self.0.range(META, &from, Some(&end), SCAN_ROWS)?;
            for (key, _) in rows.iter().filter(|(_, value)| query.may_match(value)) {
                let is_listed = page.entries.len() < query.limit && bytes < PAGE_BYTES;
                // The index alone suffices for counting, unless CIDs or labels are compared.
                if is_listed || !query.cids.is_empty() || !query.labels.is_empty() {
                    let Some(entry) = self
                        .get(&index::id_in(key))?
                        .filter(|entry| query.matches(entry))
                    else {
                        continue;
                    };
                    if is_listed {
                        bytes += cbor::to_vec(&entry).len();
                        page.entries.push(entry);
                    }
                }
                page.count += 1;
            }

            let Some((last, _)) = rows.get(SCAN_ROWS - 1) else {
                break;
            };
            from = next_key(last);
        }
        Ok(page)
    }
}

impl Writer<'_, '_> {
    pub(in crate::state) fn request(
        &mut self,
        entry: &Entry,
        replaces: Option<&str>,
        max_pins: u64,
    ) -> Result<Verdict, StateError> {
        // A failed replacement is listed beside the request that it restores, so replacements can
        // add to the count.
        let usage = self.catalog().usage(&entry.id.owner)?;
        if usage.pins > max_pins && self.catalog().get(&entry.id)?.is_none() {
            return Ok(usage.refusal());
        }

        let entry = Entry {
            pool: Some(Pool::default()),
            replaced: Vec::new(),
            ..entry.clone()
        };
        self.insert_request(&entry, replaces, max_pins, Entry::replace_request)
    }

    /// Returns the requests of a root that has lost blocks to `Pinning`. Only for a node without a
    /// cluster.
    pub fn reopen_requests(&mut self, root: &Cid) -> Result<(), StateError> {
        let reopen = |entry: &mut Entry| {
            if let Some(request) = &mut entry.request
                && request.state == RequestState::Pinned
                && entry.cid == *root
            {
                request.state = RequestState::Pinning;
                // The request passed the quota check once, and a failure now would release the rest
                // of its content.
                request.max_bytes = None;
            }
        };

        for old in self.catalog().keeping(root, usize::MAX)? {
            let mut entry = old.clone();
            reopen(&mut entry);
            entry.replaced.iter_mut().for_each(reopen);
            if entry != old {
                self.insert(&entry)?;
            }
        }
        Ok(())
    }

    /// Adds a request within its owner's quota. `replace` makes it keep the content of the request
    /// that it replaces.
    pub(in crate::state) fn insert_request(
        &mut self,
        entry: &Entry,
        replaces: Option<&str>,
        max_pins: u64,
        replace: fn(&mut Entry, &Entry),
    ) -> Result<Verdict, StateError> {
        if let Err(message) = entry.check() {
            return Ok(Err((Kind::Invalid, message)));
        }
        // The call was repeated.
        if self.catalog().get(&entry.id)?.is_some() {
            return Ok(Ok(()));
        }

        let usage = self.catalog().usage(&entry.id.owner)?;
        let created_ms = entry.created_ms.max(usage.last_ms.saturating_add(1));
        let mut new = Entry {
            created_ms,
            previous: None,
            ..entry.clone()
        };

        if let Some(key) = replaces {
            let Some(old) = self.catalog().get(&EntryId::new(&entry.id.owner, key))? else {
                return Ok(Err((
                    Kind::NotFound,
                    "this token has no such pin request".into(),
                )));
            };
            replace(&mut new, &old);
            if let Some((new, old)) = new.request.as_mut().zip(old.request) {
                new.bytes = old.bytes;
            }
            self.remove(&old.id)?;
        } else if usage.pins >= max_pins || self.catalog().allowance(entry)? == 0 {
            return Ok(usage.refusal());
        }

        self.insert(&new).map(Ok)
    }

    /// Adds a request to its owner's usage, or subtracts it.
    pub(super) fn account_for(
        &mut self,
        entry: &Entry,
        operation: fn(u64, u64) -> u64,
    ) -> Result<(), StateError> {
        let Some(request) = &entry.request else {
            return Ok(());
        };

        let old = self.catalog().usage(&entry.id.owner)?;
        let usage = Usage {
            pins: operation(old.pins, 1),
            bytes: operation(old.bytes, request.bytes),
            last_ms: old.last_ms.max(entry.created_ms),
        };
        self.view.put(
            META,
            [USAGE, entry.id.owner.as_bytes()].concat(),
            records::encode(&usage),
        );
        Ok(())
    }
}
