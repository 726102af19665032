//! The listeners of the daemon's API, and the file that tells commands their address.

use std::path::Path;

use tokio::net::TcpListener;

use super::DaemonArgs;
use crate::{
    base::Multiaddr,
    cli::output::Failure,
    config::{address, repo},
    http,
    node::Node,
};

/// The API's bound listeners. Their connections wait until [`Api::serve`].
pub(super) struct Api {
    listener: TcpListener,
    address: Multiaddr,
}

impl Api {
    pub(super) async fn bind(args: &DaemonArgs, node: &Node) -> Result<Api, Failure> {
        let api = node.config().api;
        let listener = TcpListener::bind(api).await.map_err(|e| {
        Failure::new(format!(
            "the API cannot listen on {}: {e}; choose another address with --api 127.0.0.1:PORT or the setting api.address",
            args.api.clone().unwrap_or_else(|| api.to_string())
        ))
    })?;
        let bound = listener.local_addr().map_err(|e| Failure::new(format!("the API's address: {e}")))?;
        Ok(Api { listener, address: address::multiaddr(bound) })
    }

    /// Starts to answer requests; returns the address.
    pub(super) fn serve(self, node: &Node) -> Result<Multiaddr, Failure> {
        http::serve(self.listener, http::router(node.clone()), node.tasks());
        write_api_file(node.repo().dir(), &self.address)?;
        Ok(self.address)
    }
}

/// Writes a temporary file and renames it, so that readers never see a part of the address.
fn write_api_file(folder: &Path, api: &Multiaddr) -> Result<(), Failure> {
    let (file, part) = (repo::api_file(folder), folder.join("api.part"));
    std::fs::write(&part, api.to_string())
        .and_then(|()| std::fs::rename(&part, &file))
        .map_err(|e| Failure::new(format!("cannot write {}: {e}", file.display())))
}
