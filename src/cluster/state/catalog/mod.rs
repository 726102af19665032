//! Sans-IO: the catalog of the cluster's holds: which owner keeps a root, with how many copies, and
//! for how long.
//!
//! Invariants: a CID that an [`Entry`] refers to has a pin record, which is deleted with the last
//! such entry; a record without any entry is a user's plain pin. A node without a cluster keeps its
//! pin requests in a catalog of its own, without records. A change alters only its own hold, and
//! the record is derived from all holds ([`copies`]). Start with `entry.rs`, then `change.rs`;
//! `authors.rs` has the rules for the pins of users.

mod authors;
pub(super) mod change;
mod copies;
mod entry;
mod index;
mod owner;
mod pins;
mod query;
pub(super) mod records;
mod removed;
pub(super) mod replacement;
mod requests;
mod spread;

pub use authors::PIN_AUTHORS_LEVEL;
pub use authors::{PinEdit, SeenPin};
pub use change::{Change, Writer};
pub use entry::{Entry, EntryId, FOLLOWED, Labels, REQUESTS, USER};
pub use index::Catalog;
pub use owner::Owner;
pub use query::Filter;
pub use removed::RemovedPin;
pub use removed::RemovedPins;
pub use requests::{NameMatch, PinRequest, Progress, RequestPage, RequestQuery, RequestState};
pub use spread::Spread;
