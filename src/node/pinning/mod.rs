//! The pin services of a running node: requests of the Pinning Service API, followed names, updates
//! that wait for their copies, scrubbing and reclaiming blocks. [`remote`] is the client of other
//! pinning services.
//!
//! The HTTP API calls it. Invariants: a request is durable before it is acknowledged; content that
//! an update or a replacement supersedes stays until its successor is stored. Start with
//! `requests.rs`, which uses the cluster's catalog or that of `local.rs`; `schedule.rs` runs the
//! steps of `duties.rs` and `follow.rs`.

mod accounts;
mod duties;
mod error;
mod follow;
mod forgotten;
mod local;
mod reclaimer;
pub mod remote;
mod requests;
mod schedule;
mod scrub;
mod undo;
pub mod wire;

use std::sync::Arc;

use ipfs_kit_base::Tasks;
use ipfs_kit_config::PinOptions;
use ipfs_kit_ipfs::{content::Content, names::Names};
use ipfs_kit_member::Cluster;
use ipfs_kit_net::Net;

pub use accounts::Account;
pub use error::PinningError;
pub(crate) use local::transfer::{export_requests, import_requests};

use local::LocalRequests;

/// The pin services of a node with a network.
pub struct Pinning {
    content: Content,
    names: Names,
    net: Net,
    cluster: Cluster,
    local: LocalRequests,
}

impl Pinning {
    /// Starts the background loops, which run until `tasks` stop.
    pub fn start(
        content: Content,
        names: Names,
        net: Net,
        cluster: Cluster,
        options: PinOptions,
        tasks: &Tasks,
    ) -> Arc<Pinning> {
        tasks.spawn(
            "scrub",
            scrub::Scrub::new(content.clone(), &net, &options).run(),
        );
        let reclaimer = reclaimer::Reclaimer::new(content.clone(), cluster.clone(), &options);
        tasks.spawn("reclaiming", reclaimer.run());
        tasks.spawn(
            "zone and capacity",
            duties::publish_site(cluster.clone(), options.zone),
        );

        let local = LocalRequests::new(content.clone(), net.clone(), cluster.clone());
        let pinning = Arc::new(Pinning {
            content,
            names,
            net,
            cluster,
            local,
        });

        tasks.spawn("pin requests", duties::fetch_requests(pinning.clone()));
        tasks.spawn(
            "audit of pin requests",
            duties::audit_requests(pinning.clone()),
        );
        tasks.spawn(
            "holds of pin requests",
            duties::clean_up_requests(pinning.clone()),
        );
        tasks.spawn("pending pins", duties::settle(pinning.clone()));
        tasks.spawn("followed names", follow::run(pinning.clone()));
        pinning
    }
}
