//! Events for all changes of pins, sent once the changes are durable.

use tokio::sync::broadcast;

use ipfs_kit_base::Cid;

use super::{HOLDS, OwnerKind, PINS, Pin, Pins, decode_pin, read_cid};

/// Events that a subscriber may lag behind.
const EVENT_BACKLOG: usize = 4_096;

#[derive(Clone, Debug)]
pub enum PinEvent {
    /// A pin was added, or got a new name or kind.
    Added(Pin),
    Removed(Cid),
    /// This node has a complete copy of a pin of its cluster.
    CopyAdded(Cid),
    CopyRemoved(Cid),
}

impl PinEvent {
    /// The event for a row that is written or deleted.
    pub(super) fn of_row(table: &str, key: &[u8], value: Option<&[u8]>) -> Option<PinEvent> {
        match (table, value) {
            (PINS, Some(value)) => decode_pin(read_cid(key).ok()?, value)
                .ok()
                .map(PinEvent::Added),
            (PINS, None) => read_cid(key).ok().map(PinEvent::Removed),
            (HOLDS, _) if key.starts_with(OwnerKind::ClusterCopy.prefix().as_bytes()) => {
                let cid = read_cid(key.splitn(2, |byte| *byte == 0).nth(1)?).ok()?;
                Some(if value.is_some() {
                    PinEvent::CopyAdded(cid)
                } else {
                    PinEvent::CopyRemoved(cid)
                })
            }
            _ => None,
        }
    }
}

impl Pins {
    pub fn subscribe(&self) -> broadcast::Receiver<PinEvent> {
        self.group
            .events
            .get_or_init(|| broadcast::Sender::new(EVENT_BACKLOG))
            .subscribe()
    }
}
