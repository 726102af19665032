//! The handle of the services in [`members`](super::members).

use std::sync::Arc;

use tokio::sync::watch;

use crate::cluster::{link::Link, local::member_values::MemberValues};

/// Brings the cluster's values for settings of members to this one.
pub struct ValueFeed {
    pub link: Arc<Link>,
    /// Those in force here.
    pub adopted: watch::Sender<MemberValues>,
    /// Those in this master's log; `None` until they are read.
    pub logged: watch::Sender<Option<MemberValues>>,
}
