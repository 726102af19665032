//! The listeners of the daemon's API, and the file that tells commands their address.

use std::{path::Path, sync::Arc};

use tokio::net::{TcpListener, UnixListener};

use ipfs_kit_base::Multiaddr;
use ipfs_kit_config::repo;
use ipfs_kit_node::{Node, ports::PortChoice};
use ipfs_kit_server::{
    gateway::TokenCheck,
    http::{self, serving::Serving},
};
use ipfs_kit_web::LocalCallers;

use super::DaemonArgs;
use crate::cli::{Context, Failure};

/// The API's bound listeners. Their connections wait until [`Api::serve`].
pub(super) struct Api {
    listener: TcpListener,
    socket: Option<UnixListener>,
    api: http::Api,
}

impl Api {
    pub(super) async fn bind(
        args: &DaemonArgs,
        node: &Node,
        context: &Context,
    ) -> Result<Api, Failure> {
        let api = node.config().api;
        let has_flag = args.api.is_some() || args.host.is_some() || args.port.is_some();
        let bound = if has_flag || context.settings()?.is_set("api.address") {
            TcpListener::bind(api).await.map(|bound| (bound, None))
        } else {
            PortChoice::new("api.address", api.port(), node.repo(), node.config())
                .bind(api)
                .await
        };
        let (listener, notice) = bound.map_err(|e| {
            Failure::new(format!(
                "the API cannot listen on {api}: {e}; choose another address with \
                 `--api HOST:PORT` or the setting `api.address`"
            ))
        })?;
        if let Some(notice) = notice {
            context.note(&notice);
        }

        let bound = listener
            .local_addr()
            .map_err(|e| Failure::new(format!("failed to get the API's address: {e}")))?;

        let api = http::Api::open(node, context.settings()?.access(node.config()), bound)?;
        for notice in api.notices().iter() {
            context.note(notice);
        }
        Ok(Api {
            listener,
            socket: api.bind_socket().await?,
            api,
        })
    }

    /// Lets the gateway check the API's tokens.
    pub(super) fn token_check(&self) -> TokenCheck {
        let access = self.api.access();
        Arc::new(move |headers| {
            let access = access.clone();
            Box::pin(async move { access.check_reader(&headers).await })
        })
    }

    /// The callers that need no token, at the gateway too.
    pub(super) fn local_callers(&self) -> LocalCallers {
        self.api.access().local_callers()
    }

    /// Starts to answer requests; returns the address.
    pub(super) fn serve(self, node: &Node, serving: &Arc<Serving>) -> Result<Multiaddr, Failure> {
        let router = self.api.router();
        let address = self.api.address();
        let mut servers = vec![http::server(self.listener.into(), self.api.tls())];
        servers.extend(self.socket.map(|socket| http::server(socket.into(), None)));

        node.tasks()
            .spawn("history", serving.history.clone().record(node.clone()));
        serving.serve(&servers, &http::handler(router, node.tasks()), node.tasks());

        write_api_file(node.repo().dir(), &address)?;
        super::supervision::api_is_up();
        Ok(address)
    }
}

/// Writes a temporary file and renames it, so that readers never see a part of the address.
fn write_api_file(folder: &Path, api: &Multiaddr) -> Result<(), Failure> {
    let file = repo::api_file(folder);
    let part = folder.join("api.part");
    std::fs::write(&part, api.to_string())
        .and_then(|()| std::fs::rename(&part, &file))
        .map_err(|e| Failure::new(format!("failed to write {}: {e}", file.display())))
}
