//! The handle of the services in [`members`](super::members).

use std::sync::Arc;

use tokio::sync::watch;

use crate::{link::Link, local::member_values::MemberValues};

/// Delivers the cluster-wide values of node settings to this member.
pub struct ValueFeed {
    pub link: Arc<Link>,
    /// The values in effect on this member.
    pub adopted: watch::Sender<MemberValues>,
    /// The values in this master's log; `None` until they are read.
    pub logged: watch::Sender<Option<MemberValues>>,
}
