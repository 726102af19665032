//! Sans-IO: the facts that members report about themselves, such as their names and labels.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use ipfs_kit_base::{CollectMap, PeerId, Role, id_text};

use super::{StateError, StateRead, StateReader, rows::Table};

/// The longest member name, in bytes: the limit of a DNS label.
pub const MAX_NAME: usize = 63;

/// A member's description of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Facts {
    /// The member's name, which need not be unique.
    pub name: String,
    /// The member's `tasks.labels` setting.
    pub labels: Vec<String>,
    /// The member's role preset: `gateway`, `observer` or `auto`.
    pub preset: Option<String>,
    /// An id that a successor with an empty disk shares ([`Facts::place_of`]). Only members with a
    /// cluster secret have one.
    pub place: Option<u64>,
    /// Whether the member's build rejoins automatically after the leader has evicted it.
    pub rejoins: bool,
    /// The member's role, set by the leader.
    pub role: Option<Role>,
    /// When the row expires. The leader sets it for leechers, whose departure is not logged.
    pub expires_ms: Option<u64>,
}

impl Facts {
    /// Derives [`Facts::place`] from a node's `node.name` or, without one, from its host name and
    /// repo path.
    pub fn place_of(text: &str) -> u64 {
        Sha256::digest(text)
            .iter()
            .take(8)
            .fold(0, |place, byte| place << 8 | u64::from(*byte))
    }

    /// Whether the member has a secret and a name that its operator has chosen. Machines of one
    /// image share a host name.
    pub(crate) fn has_chosen_name(&self) -> bool {
        self.place == Some(Facts::place_of(&self.name))
    }

    /// Whether a text is the start of a peer ID, with at least four characters beyond those that all
    /// Ed25519 keys share. Some such texts are valid peer IDs themselves, but of no key.
    pub fn is_peer_prefix(text: &str) -> bool {
        const SHARED: &str = "12D3KooW";
        const WHOLE_CHARS: usize = 52;
        text.starts_with(SHARED) && (SHARED.len() + 4..WHOLE_CHARS).contains(&text.len())
    }

    /// Whether a text can be a name: it is safe to print, and neither a peer ID nor a node ID.
    pub fn is_name(text: &str) -> bool {
        let is_node = text
            .split_once('.')
            .is_some_and(|(a, b)| a.parse::<u64>().is_ok() && b.parse::<u64>().is_ok());
        text.len() <= MAX_NAME
            && text.starts_with(|c: char| c.is_ascii_alphanumeric())
            && text
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
            && !is_node
            && id_text::decode::<PeerId>(text).is_err()
    }
}

/// [`Facts`] by peer id.
pub struct MemberFacts;

impl Table for MemberFacts {
    const NAME: &str = "members";
    type Row = Facts;

    fn expires_ms(facts: &Facts) -> Option<u64> {
        facts.expires_ms
    }
}

impl<R: StateRead> StateReader<R> {
    /// The facts of all members, possibly including former ones.
    pub fn facts(&self) -> Result<Arc<BTreeMap<PeerId, Facts>>, StateError> {
        match &self.member_cache {
            Some(cache) => cache.facts.read(
                || self.read_facts(),
                |peer| self.row::<MemberFacts>(&peer.to_string()),
            ),
            None => self.read_facts().map(Arc::new),
        }
    }

    fn read_facts(&self) -> Result<BTreeMap<PeerId, Facts>, StateError> {
        let rows = MemberFacts::decode(&self.rows(
            &MemberFacts::path(""),
            "",
            2 * super::MAX_MEMBERS as usize,
        )?)?;
        Ok(rows
            .into_iter()
            .filter_map(|(peer, facts)| Some((id_text::decode(&peer).ok()?, facts)))
            .collect_map())
    }
}
