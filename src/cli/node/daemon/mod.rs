//! `daemon`: runs the node. [`run`] has the order of the steps, and each step has its file.

mod api;
mod args;
mod joining;
mod launch;
mod log;
mod log_file;
mod membership;
mod node;
mod open_files;
mod plugins;
mod ready;
pub(crate) mod roles;
mod signals;
mod supervision;

use std::{sync::Arc, time::Duration};

use futures::future::OptionFuture;

use ipfs_kit_config::repo;
use ipfs_kit_member::Cluster;
use ipfs_kit_node::Node;
use ipfs_kit_server::http::serving::Serving;

pub(crate) use args::DaemonArgs;
pub(in crate::cli) use signals::Stop;

use super::throw_away::ThrowAway;
use crate::cli::{Context, Failure};
use api::Api;
use membership::Membership;

/// Time limit for the node to stop; then the process exits anyway.
const STOP_TIMEOUT: Duration = Duration::from_millis(4_700);
/// Time limit for stopping a node that failed to become ready.
const GIVE_UP_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn run(args: DaemonArgs, context: &Context) -> Result<(), Failure> {
    if args.status {
        return super::status::show(context).await;
    }

    let context = &context.with_settings(args.settings(context)?);
    // Listen before anything is started, so that a signal always causes an orderly stop.
    let mut stop = Stop::listen()?;
    let throw_away = args
        .throw_away
        .map(|parent| ThrowAway::follow(parent, &context.repo()?))
        .transpose()?;

    let mut config = args.config(context)?;
    args.check_layout(&config.repo)?;
    let membership = Membership::new(&args, &mut config, context.settings()?)?;
    let log = log::start(&args, &config, context.settings()?.rotation())?;
    let serving = Serving::new(context.settings()?.clone(), log);
    open_files::raise_limit(&config);

    for note in context.settings()?.notes().iter() {
        context.note(note);
    }
    if let Some(role) = config.role
        && config.join.is_none()
        && let Ok(None) = Cluster::role_on_disk(&config.repo)
    {
        context.note(&format!(
            "note: the role {role} has no effect, because this node is not in a cluster; join \
             one with `--join ADDR --token TOKEN`, or found one with `ipfs-kit cluster init`"
        ));
    }

    let folder = config.repo.clone();
    let running = async {
        let node = unless_stopped(&mut stop, node::start(&args, config, context)).await?;
        // A daemon that still waits for its cluster has an API, and can be shut down by it.
        let readying = serving
            .shutdown
            .run_until_cancelled(become_ready(&args, &node, membership, &serving, context));
        if let Err(failure) =
            unless_stopped(&mut stop, async { readying.await.unwrap_or(Ok(())) }).await
        {
            node.kill_programs();
            let _ = stop_node(node, GIVE_UP_TIMEOUT).await;
            return Err(failure);
        }

        let served = serving
            .shutdown
            .run_until_cancelled(serve(&node, &mut stop))
            .await
            .unwrap_or(Ok(()));

        info!(requests = serving.in_flight(), "stopping");
        supervision::stopping(&serving);
        let finishing = async {
            serving.drain().await;
            supervision::finish_tasks(&node).await;
        };
        tokio::select! {
            () = finishing => {}
            () = stop.wait() => node.kill_programs(),
        }
        served.and(stop_node(node, STOP_TIMEOUT).await)
    };
    let outcome = running.await;

    if let Some(throw_away) = throw_away {
        throw_away.clean_up(&folder);
    }
    outcome
}

async fn unless_stopped<T>(
    stop: &mut Stop,
    step: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::select! {
        result = step => result,
        () = stop.wait() => Err(Failure::new("stopped before it was ready")),
    }
}

/// Opens the listeners and joins the cluster.
async fn become_ready(
    args: &DaemonArgs,
    node: &Node,
    mut membership: Membership,
    serving: &Arc<Serving>,
    context: &Context,
) -> Result<(), Failure> {
    let api = Api::bind(args, node, context).await?;
    supervision::listen(node, serving).await?;
    let gateway = context
        .settings()?
        .gateway(node.config(), args.gateway.as_deref())?;
    let gateway = ipfs_kit_server::gateway::start(
        node,
        gateway,
        api.token_check(),
        api.local_callers(),
        |server, handler| serving.serve_gateway(server, handler, node.tasks()),
    )
    .await?;

    let cluster = &node.online()?.cluster;
    membership.begin(node).await?;

    // Recorded only now, so that a start that fails earlier does not replace the last daemon's
    // record.
    launch::record(args, node.config(), context)?;
    let address = api.serve(node, serving)?;
    plugins::start(node, &address, context)?;

    membership.finish(node).await?;
    node.tasks().spawn(
        "join addresses",
        cluster
            .clone()
            .retry_addresses(node.config().join_addresses.clone()),
    );

    supervision::started(serving);
    ready::print(node, &address, gateway, context);
    Ok(())
}

/// Waits for a signal. Fails when the network has ended, so that a service manager starts the
/// daemon again.
async fn serve(node: &Node, stop: &mut Stop) -> Result<(), Failure> {
    loop {
        tokio::select! {
            () = stop.wait() => return Ok(()),
            Some(()) = OptionFuture::from(node.online().ok().map(|online| online.net.ended())) => {
                return Err(Failure::new(
                    "the network stopped because of an internal error; check the log, and \
                     restart the daemon",
                ));
            }
            () = tokio::time::sleep(crate::cli::runtime::PURGE_INTERVAL) => mimalloc::collect(true),
        }
    }
}

async fn stop_node(node: Node, limit: Duration) -> Result<(), Failure> {
    let _ = std::fs::remove_file(repo::api_file(node.repo().dir()));
    match tokio::time::timeout(limit, node.stop()).await {
        Ok(true) => Ok(()),
        // Acknowledged writes are on disk, so that exiting is as safe as a power cut.
        Ok(false) | Err(_) => Err(Failure::new(
            "the node did not stop in time; acknowledged writes are on disk",
        )),
    }
}
