//! Sans-IO: the catalog of pins: who wants a CID kept, under which name and labels, and for how long.
//!
//! Invariants: a CID that an [`Entry`] refers to has a pin record, which goes with the last such entry; a record without
//! any entry is a user's plain pin. A node without a cluster keeps its pin requests in a catalog of its own, without
//! records. Start with `entry.rs`, then `change.rs`.

mod change;
mod entry;
mod index;
mod owner;
mod query;
mod records;
mod requests;

pub use change::{Change, Writer};
pub use entry::{Entry, EntryId, FOLLOWED, Labels, REQUESTS, USER};
pub use index::Catalog;
pub use owner::Owner;
pub use query::Filter;
pub use requests::{NameMatch, PinRequest, Progress, RequestPage, RequestQuery, RequestState};
