//! `status` and `shutdown`: the running daemon.

use std::{fs::File, path::Path, time::Duration};

use clap::Args;
use rustix::fs::{FlockOperation, flock};
use schemars::JsonSchema;
use serde::Serialize;

use crate::{
    base::time,
    cli::{Context, Failure, Need, json_help, output, reach},
    http::{
        monitor::{Ready, Settled},
        rest::process::{DaemonStatus, ProcessHealth},
    },
};

/// The pause between looks at the repo's lock: `flock` cannot wait with a time limit.
const LOCK_RETRY: Duration = Duration::from_millis(20);

/// Shows the running daemon: its process, requests and workers. Fails when none runs.
#[derive(Args, Debug)]
#[command(after_help = json_help::<DaemonStatus>("Examples:
  ipfs-kit status
  ipfs-kit status --ready"))]
pub struct StatusArgs {
    /// Fail unless the daemon is ready: it has started and, in a cluster, reaches a leader
    #[arg(long)]
    ready: bool,
    /// As --ready, and on a new master or worker fail until the cluster has its copies back
    #[arg(long)]
    settled: bool,
}

/// Stops the daemon, as SIGTERM does. On the daemon's machine it waits until the repo is free.
#[derive(Args, Debug)]
#[command(after_help = json_help::<ShutdownOutput>("Examples:
  ipfs-kit shutdown"))]
pub struct ShutdownArgs {}

#[derive(Serialize, JsonSchema)]
struct ShutdownOutput {
    /// Process ID of the daemon
    pid: u32,
    /// Whether it was seen to release its repo; otherwise it may still be stopping
    stopped: bool,
}

pub async fn run(args: StatusArgs, context: &Context) -> Result<(), Failure> {
    if args.ready {
        let _: Ready = reach::node(context, Need::Daemon)
            .await?
            .client()
            .get_json("/ready", &[])
            .await?;
    }
    if args.settled {
        let _: Settled = reach::node(context, Need::Daemon)
            .await?
            .client()
            .get_json("/settled", &[])
            .await?;
    }
    show(context).await
}

pub async fn show(context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let status: DaemonStatus = node.client().get_json("/status", &[]).await?;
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

pub async fn shutdown(context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let DaemonStatus { health, .. } = node.client().get_json("/status", &[]).await?;
    let pid = health.process.pid;
    let lock = Path::new(&health.node.repo).join("lock");
    let is_local = is_held_by(&lock, pid);
    node.client()
        .call_kubo("/api/v0/shutdown", &[])
        .await?
        .bytes()
        .await?;
    drop(node);
    let released = async {
        while is_local && is_held_by(&lock, pid) {
            tokio::time::sleep(LOCK_RETRY).await;
        }
    };
    let late = |_| {
        Failure::new(format!(
            "the daemon still finishes requests; 'kill {pid}' ends them"
        ))
    };
    tokio::time::timeout(context.timeout().unwrap_or(Duration::MAX), released)
        .await
        .map_err(late)?;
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
