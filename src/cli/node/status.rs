//! `status` and `shutdown`: the running daemon.

use std::{fs::File, path::Path, time::Duration};

use clap::Args;
use rustix::fs::{FlockOperation, flock};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::time;
use ipfs_kit_client::routes;
use ipfs_kit_server::http::{
    monitor::{Ready, Settled},
    rest::process::{DaemonStatus, ProcessHealth},
};

use crate::cli::{Context, Failure, Need, json_help, output, reach};

/// How often the repo's lock is polled: `flock` cannot wait with a timeout.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Shows the running daemon: its process, requests and workers. Fails if no daemon is running.
#[derive(Args, Debug)]
#[command(after_help = json_help::<DaemonStatus>("Examples:
  ipfs-kit status
  ipfs-kit status --ready"))]
pub(crate) struct StatusArgs {
    /// Fail unless the daemon is ready: it has started and, in a cluster, reaches a leader
    #[arg(long)]
    ready: bool,
    /// Like --ready; on a new master or worker, also fail until the cluster has restored its copies
    #[arg(long)]
    settled: bool,
}

/// Stops the daemon, as SIGTERM does. On the daemon's machine it waits until the repo is free.
#[derive(Args, Debug)]
#[command(after_help = json_help::<ShutdownOutput>("Examples:
  ipfs-kit shutdown"))]
pub(crate) struct ShutdownArgs {}

#[derive(Serialize, JsonSchema)]
struct ShutdownOutput {
    /// Process ID of the daemon
    pid: u32,
    /// Whether the daemon was seen to release its repo; otherwise it may still be stopping
    stopped: bool,
}

pub(crate) async fn run(args: StatusArgs, context: &Context) -> Result<(), Failure> {
    if args.ready {
        let _: Ready = reach::node(context, Need::Daemon)
            .await?
            .client()
            .call(routes::READY, &[])
            .await?;
    }
    if args.settled {
        let _: Settled = reach::node(context, Need::Daemon)
            .await?
            .client()
            .call(routes::SETTLED, &[])
            .await?;
    }
    show(context).await
}

pub(crate) async fn show(context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let status: DaemonStatus = node.client().call(routes::STATUS, &[]).await?;
    context.show(&status, || text(&status))
}

fn text(status: &DaemonStatus) -> String {
    let ProcessHealth { node, process } = &status.health;
    let requests = &status.requests;
    let mut lines = vec![
        format!(
            "daemon    {}, pid {}, up {}",
            node.agent_version,
            process.pid,
            time::span(status.uptime * 1000)
        ),
        format!("id        {}", node.id),
        format!(
            "repo      {}: {} blocks, {}",
            node.repo,
            status.blocks,
            output::bytes(status.block_bytes)
        ),
        format!(
            "role      {}",
            status.role.as_deref().unwrap_or("in no cluster")
        ),
        format!("peers     {}", status.peers),
        format!(
            "requests  {}, {} failed; {:.1} a second, median {:.2} ms",
            requests.total_requests,
            requests.failed_requests,
            requests.requests_per_second,
            requests.p50_response_time * 1e3
        ),
        "\nWORKER  STATE  CONNECTIONS  IN FLIGHT  ANSWERED  RESTARTS".to_owned(),
    ];

    lines.extend(status.workers.iter().map(|worker| {
        let state = if worker.alive { "alive" } else { "down" };
        format!(
            "{:<6}  {state:<5}  {:>11}  {:>9}  {:>8}  {:>8}",
            worker.id,
            worker.active_connections,
            worker.active_requests,
            worker.total_requests,
            worker.restarts
        )
    }));
    lines.join("\n")
}

pub(crate) async fn shutdown(context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let DaemonStatus { health, .. } = node.client().call(routes::STATUS, &[]).await?;
    let pid = health.process.pid;
    let lock = Path::new(&health.node.repo).join("lock");
    let is_local = is_held_by(&lock, pid);

    node.client()
        .call(routes::SHUTDOWN, &[])
        .await?
        .bytes()
        .await?;
    drop(node);

    let released = async {
        while is_local && is_held_by(&lock, pid) {
            tokio::time::sleep(LOCK_POLL_INTERVAL).await;
        }
    };
    let timed_out = |_| {
        Failure::new(format!(
            "timed out while the daemon is still finishing requests; run `kill {pid}` to abort them"
        ))
    };
    tokio::time::timeout(context.timeout().unwrap_or(Duration::MAX), released)
        .await
        .map_err(timed_out)?;

    context.show(
        &ShutdownOutput {
            pid,
            stopped: is_local,
        },
        String::new,
    )
}

fn is_held_by(lock: &Path, pid: u32) -> bool {
    lock.is_file()
        && std::fs::read_to_string(lock).is_ok_and(|holder| holder == pid.to_string())
        && File::open(lock)
            .is_ok_and(|file| flock(&file, FlockOperation::NonBlockingLockShared).is_err())
}
