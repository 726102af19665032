//! `mcp`: serves the daemon to AI assistants.

use std::{net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use clap::Args;
use futures::FutureExt;
use tokio::net::TcpListener;

use ipfs_kit_base::Tasks;
use ipfs_kit_client::Client;

use super::daemon::Stop;
use crate::{
    cli::{Context, Failure, Need, reach},
    mcp::{self, Folders, Guards, Permissions, Server, Service},
};

/// Shorter than the minute after which most MCP clients give up, so that the assistant receives the
/// cause.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves the Model Context Protocol.
#[derive(Args, Debug)]
#[command(
    after_help = "The assistant's program starts this command and talks to it on standard input \
and output.
Its tools need a running daemon.

Examples:
  ipfs-kit mcp
  ipfs-kit mcp --allow-write --allow-folder photos"
)]
pub(crate) struct McpArgs {
    /// Offer the tools that add, pin, unpin, and run and cancel jobs
    #[arg(long)]
    allow_write: bool,
    /// Let the tool `add` read local files below this folder; repeatable
    #[arg(long, value_name = "FOLDER", requires = "allow_write")]
    allow_folder: Vec<PathBuf>,
    /// Serve HTTP on this port, at /mcp, instead of standard input and output
    #[arg(long)]
    port: Option<u16>,
    /// The address to listen on; on any but a loopback address, every caller needs an API token
    #[arg(
        long,
        value_name = "IP",
        default_value = "127.0.0.1",
        requires = "port"
    )]
    host: IpAddr,
}

pub(super) async fn run(args: McpArgs, context: &Context) -> Result<(), Failure> {
    let folders = Folders::new(&args.allow_folder, &context.repo()?).map_err(Failure::new)?;
    let permissions = Arc::new(Permissions {
        write: args.allow_write,
        folders,
    });

    if let Some(port) = args.port {
        let server = Server {
            client: connect(context).await?,
            permissions,
        };
        return serve_http(server, args.host, port, context).await;
    }

    let service = match reach::named_api(context) {
        Some(_) => Service::from(Server {
            client: connect(context).await?,
            permissions,
        }),
        None => service_of_repo(context, permissions)?,
    };
    Box::pin(service.serve_stdio()).await.map_err(Failure::new)
}

async fn connect(context: &Context) -> Result<Client, Failure> {
    let client = reach::node(context, Need::Daemon).await?.client().clone();
    Ok(client.with_timeout(context.timeout_or(Some(DEFAULT_TIMEOUT))))
}

/// Looks for the repo's daemon at each call: it may start after the assistant, or restart on
/// another port.
fn service_of_repo(context: &Context, permissions: Arc<Permissions>) -> Result<Service, Failure> {
    let context = Arc::new(context.with_settings(context.settings()?.clone()));
    let find_daemon = move || {
        let context = context.clone();
        async move {
            connect(&context)
                .await
                .map_err(|failure| failure.text().unwrap_or_default().to_owned())
        }
        .boxed()
    };
    Ok(Service {
        find_daemon: Arc::new(find_daemon),
        permissions,
    })
}

async fn serve_http(
    server: Server,
    host: IpAddr,
    port: u16,
    context: &Context,
) -> Result<(), Failure> {
    let failed = |error| {
        Failure::new(format!(
            "failed to listen on port {port} of {host}: {error}"
        ))
    };
    let listener = TcpListener::bind((host, port)).await.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;

    context.settings()?.check()?;
    let access = context.settings()?.access(&context.config()?);
    let load = |certificate: &PathBuf| {
        ipfs_kit_web::Tls::load(
            certificate,
            access.certificate_key.as_ref().unwrap_or(certificate),
        )
    };
    let tls = access.certificate.as_ref().map(load).transpose()?;
    if tls.is_none() && !host.is_loopback() {
        context
            .note("note: tokens and content cross the network unencrypted; set `api.certificate`");
    }

    // The daemon trusts every request on its Unix socket, so this server must check tokens itself.
    let requires_token = !host.is_loopback() || server.client.uses_socket();
    let guards = Guards {
        requires_token,
        local_callers: ipfs_kit_web::LocalCallers::new(&context.repo()?, !requires_token),
    };
    let mut stop = Stop::listen()?;
    let tasks = Tasks::new();
    context.note(&format!(
        "MCP is served at {}://{address}{}",
        if tls.is_some() { "https" } else { "http" },
        mcp::PATH
    ));
    ipfs_kit_web::Server::new(
        listener,
        ipfs_kit_web::ServerOptions {
            tls,
            ..Default::default()
        },
    )
    .spawn(mcp::handler(server, guards), &tasks);

    stop.wait().await;
    tasks.shutdown(SHUTDOWN_TIMEOUT).await;
    Ok(())
}
