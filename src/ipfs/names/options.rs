//! Sans-IO: settings of names, and options of one publication.

use std::{collections::HashMap, net::SocketAddr, time::Duration};

use super::{ContentPath, Name, NameError};

const DEFAULT_LIFETIME: Duration = Duration::from_secs(48 * 3600);
const DEFAULT_TTL: Duration = Duration::from_secs(300);
const DEFAULT_MAX_TTL: Duration = Duration::from_secs(24 * 3600);
const MIN_LIFETIME: Duration = Duration::from_secs(1);
/// Go's durations, and so the TTLs that Kubo reads, end at 292 years.
const MAX_LIFETIME: Duration = Duration::from_secs(200 * 365 * 24 * 3600);

/// How a node resolves names.
#[derive(Debug, Clone)]
pub struct NameOptions {
    /// The DNS servers for DNSLink; empty for those of the system.
    pub dns_servers: Vec<SocketAddr>,
    /// Names that are never looked up, with their paths.
    pub fixed: HashMap<Name, ContentPath>,
    /// The longest time for which a result is cached, whatever its TTL.
    pub max_ttl: Duration,
}

impl Default for NameOptions {
    fn default() -> Self {
        NameOptions {
            dns_servers: Vec::new(),
            fixed: HashMap::new(),
            max_ttl: DEFAULT_MAX_TTL,
        }
    }
}

impl NameOptions {
    /// Reads the format of `IPFS_NS_MAP`: `NAME:PATH,NAME:PATH`.
    pub fn parse_map(text: &str) -> Result<HashMap<Name, ContentPath>, NameError> {
        let mut fixed = HashMap::new();
        for pair in text.split(',').filter(|pair| !pair.trim().is_empty()) {
            let malformed =
                || NameError::invalid(format!("invalid entry {pair:?}: expected NAME:PATH"));
            let (name, path) = pair.split_once(':').ok_or_else(malformed)?;
            let path = ContentPath::parse(path.trim())?;

            match Name::parse(name.trim()) {
                Ok(name) => drop(fixed.insert(name, path)),
                // Kubo takes a domain without a dot, which is never resolved here.
                Err(error) if !name.contains('.') => warn!(%error, "ignoring a fixed name"),
                Err(error) => return Err(error),
            }
        }
        Ok(fixed)
    }
}

/// Options of [`super::Names::publish`].
#[derive(Debug, Clone, Copy, Default)]
pub struct PublishOptions {
    /// How long a record is valid, and so how long the name outlives this node; by default 48
    /// hours.
    pub lifetime: Option<Duration>,
    /// How long readers cache the record; by default five minutes.
    pub ttl: Option<Duration>,
    /// The record's sequence number, which must be above the current one.
    pub sequence: Option<u64>,
    /// Leaves out the fields that old nodes read.
    pub v2_only: bool,
}

impl PublishOptions {
    /// The validated lifetime and TTL, with their defaults applied.
    pub(super) fn lifetime_and_ttl(&self) -> Result<(Duration, Duration), NameError> {
        let lifetime = self.lifetime.unwrap_or(DEFAULT_LIFETIME);
        if !(MIN_LIFETIME..=MAX_LIFETIME).contains(&lifetime) {
            return Err(NameError::invalid(
                "the lifetime must be between one second and 200 years",
            ));
        }

        match self.ttl.unwrap_or(DEFAULT_TTL.min(lifetime)) {
            ttl if ttl <= lifetime => Ok((lifetime, ttl)),
            ttl => Err(NameError::invalid(format!(
                "ttl ({ttl:?}) must not be greater than lifetime ({lifetime:?})"
            ))),
        }
    }

    /// The sequence number after `current`. By default it is at least `now_ms`, so it rises even
    /// when a restored repo has lost its latest records and no peer has them.
    pub(super) fn sequence_after(
        &self,
        current: Option<u64>,
        now_ms: u64,
    ) -> Result<u64, NameError> {
        let next = current.map_or(0, |current| current.saturating_add(1));
        let offered = self.sequence.unwrap_or(next.max(now_ms));
        match current {
            Some(current) if current >= offered => Err(NameError::Superseded { current, offered }),
            _ => Ok(offered),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequence_numbers_rise_whatever_the_clock_says() {
        let after = |sequence, current| {
            PublishOptions {
                sequence,
                ..Default::default()
            }
            .sequence_after(current, 100)
        };

        assert_eq!(
            [None, Some(7), Some(100), Some(500)].map(|current| after(None, current).unwrap()),
            [100, 100, 101, 501]
        );
        assert_eq!(after(Some(8), Some(7)).unwrap(), 8);
        assert!(after(Some(7), Some(7)).is_err() && after(None, Some(u64::MAX)).is_err());
    }

    #[test]
    fn the_ttl_stays_within_the_lifetime() {
        let minute = Duration::from_secs(60);
        let times = |lifetime, ttl| {
            PublishOptions {
                lifetime: Some(lifetime),
                ttl,
                ..Default::default()
            }
            .lifetime_and_ttl()
        };

        assert_eq!(times(minute, None).unwrap(), (minute, minute));
        assert!(times(minute, Some(2 * minute)).is_err());
        assert!(times(Duration::ZERO, None).is_err() && times(Duration::MAX, None).is_err());
    }
}
