//! The HTTP gateway: content by URL, as <https://specs.ipfs.tech/http-gateways/> specifies it.
//!
//! The daemon calls [`start`]. Invariants: the gateway has its own listener and none of the API's
//! routes; a response keeps only the blocks in memory that it is sending; a failed response never
//! looks complete; names from content are escaped in every page and header. Start with [`service`]:
//! it admits a request, [`request`] parses it, [`read`] walks the DAG, and [`reply`] makes the
//! response.

mod access;
mod compression;
mod error;
#[cfg(any(fuzzing, test))]
pub(crate) mod fuzz;
mod limits;
mod pages;
mod pinned;
mod read;
mod redirects;
mod reply;
mod request;
mod routing;
mod service;
mod sites;

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    path::Path,
    sync::Arc,
};

use tokio::net::TcpListener;

use ipfs_kit_config::gateway::GatewayOptions;
use ipfs_kit_node::{Node, ports::PortChoice};
use ipfs_kit_web::{LocalCallers, Server, ServerOptions, Tls};

pub use self::access::TokenCheck;
use self::{error::StartError, service::Gateway};

/// The file in the repo in which programs find the gateway's URL (IPIP-280).
const URL_FILE: &str = "gateway";

/// Serves until the node stops, and returns the URL. `None` when the gateway is off or cannot
/// listen on its default host. `accept` runs the accept loop.
pub async fn start(
    node: &Node,
    options: GatewayOptions,
    check_token: TokenCheck,
    local_callers: LocalCallers,
    accept: impl FnOnce(Server, ipfs_kit_web::Handler),
) -> Result<Option<String>, StartError> {
    let file = node.repo().dir().join(URL_FILE);
    // A killed daemon leaves the file behind.
    let _ = std::fs::remove_file(&file);

    let Some(address) = options.address else {
        return Ok(None);
    };

    let tls = options
        .tls
        .as_ref()
        .map(|(certificate, key)| Tls::load(certificate, key))
        .transpose()?;
    let listen_error = |source| StartError::Listen { address, source };
    let bound = if options.is_default_address {
        PortChoice::new(
            "gateway.address",
            address.port(),
            node.repo(),
            node.config(),
        )
        .bind(address)
        .await
    } else {
        TcpListener::bind(address).await.map(|bound| (bound, None))
    };
    let (listener, notice) = match bound.map_err(listen_error) {
        Err(error) if options.is_default_address => {
            warn!("running without a gateway: {error}");
            return Ok(None);
        }
        bound => bound?,
    };
    if let Some(notice) = notice {
        warn!("{notice}");
    }

    let url = local_url(listener.local_addr().map_err(listen_error)?, tls.is_some());
    write_url(&file, &url).map_err(|source| StartError::UrlFile {
        path: file.clone(),
        source,
    })?;
    let tasks = node.tasks().clone();
    node.tasks().spawn_graceful("gateway file", async move {
        tasks.stopped().await;
        let _ = std::fs::remove_file(file);
    });

    let gateway = Arc::new(Gateway::new(
        node.clone(),
        options,
        check_token,
        local_callers,
    ));
    let handler = ipfs_kit_web::handler(move |request, connection| {
        gateway.clone().handle(request, connection)
    });
    let server_options = ServerOptions {
        tls,
        tunnels: true,
        ..ServerOptions::default()
    };
    accept(Server::new(listener, server_options), handler);
    Ok(Some(url))
}

/// The URL under which a program on this machine reaches the listener.
fn local_url(mut address: SocketAddr, tls: bool) -> String {
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() {
            Ipv4Addr::LOCALHOST.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        });
    }
    format!("{}://{address}", if tls { "https" } else { "http" })
}

/// Writes the URL file atomically. It needs no sync, because it means nothing after a crash.
fn write_url(file: &Path, url: &str) -> io::Result<()> {
    let part = file.with_extension("part");
    std::fs::write(&part, url)?;
    std::fs::rename(&part, file)
}
