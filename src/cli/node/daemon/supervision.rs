//! Reports the daemon's state to a service manager: systemd's notifications, and the listener for
//! probes.

use std::{sync::Arc, time::Duration};

use sd_notify::NotifyState;
use tokio::net::TcpListener;

use ipfs_kit_base::alongside;
use ipfs_kit_node::Node;
use ipfs_kit_server::http::{monitor, serving::Serving};

use crate::cli::Failure;

/// How often a daemon that waits for programs asks systemd for more time.
const EXTENSION_INTERVAL: Duration = Duration::from_secs(5);
/// The time that it asks for, in microseconds.
const EXTENSION_US: u32 = 30_000_000;

/// Listens on `monitor.address`, if that is set.
pub(super) async fn listen(node: &Node, serving: &Arc<Serving>) -> Result<(), Failure> {
    let Some(address) = serving.options.monitor else {
        return Ok(());
    };

    let failed = |error| {
        Failure::new(format!(
            "failed to listen on {address}: {error}; check the setting `monitor.address`"
        ))
    };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;

    info!(%address, "serving /health, /ready, /settled and /metrics");
    monitor::serve(listener, node, serving);
    Ok(())
}

/// Reports readiness as soon as the API answers. systemd must not wait for the cluster, because the
/// other masters may be started only after this one.
pub(super) fn api_is_up() {
    notify(&[
        NotifyState::Ready,
        NotifyState::Status("Waiting for the cluster"),
    ]);
}

/// Reports that the daemon has joined its cluster, or has none.
pub(super) fn started(serving: &Serving) {
    serving.readiness.started();
    notify(&[NotifyState::Status("Running")]);
}

pub(super) fn stopping(serving: &Serving) {
    serving.readiness.stopping();
    notify(&[
        NotifyState::Stopping,
        NotifyState::Status("Finishing requests"),
    ]);
}

/// Awaits [`Node::finish_tasks`]. A handler's grace may exceed the service's `TimeoutStopSec`.
pub(super) async fn finish_tasks(node: &Node) {
    let programs = node.running_programs();
    if programs > 0 {
        info!(
            programs,
            "waiting for running tasks; a second signal kills them"
        );
    }

    let extending = async {
        loop {
            tokio::time::sleep(EXTENSION_INTERVAL).await;
            if node.running_programs() > 0 {
                notify(&[
                    NotifyState::Status("Finishing tasks"),
                    NotifyState::ExtendTimeoutUsec(EXTENSION_US),
                ]);
            }
        }
    };
    alongside(Box::pin(node.finish_tasks()), Some(extending)).await;
}

fn notify(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        warn!(%error, "failed to notify the service manager at NOTIFY_SOCKET");
    }
}
