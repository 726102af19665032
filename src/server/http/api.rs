//! A daemon's API as its settings describe it: the router with its access rules, TLS and the Unix
//! socket.

use std::{
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use axum::Router;
use libp2p::multiaddr::Protocol;
use tokio::net::UnixListener;

use ipfs_kit_base::{HasKind, Kind, Multiaddr};
use ipfs_kit_config::{AccessOptions, address, repo};
use ipfs_kit_node::Node;
use ipfs_kit_web::{LocalCallers, Tls, WebError};

use super::{
    access::{Access, TokenError},
    route, socket,
};

/// Why the API cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    #[error(transparent)]
    Tokens(#[from] TokenError),
    #[error("{0}; see the settings `api.certificate` and `api.certificate_key`")]
    Tls(#[from] WebError),
    #[error("`api.certificate_key` is set, but `api.certificate` is not")]
    NoCertificate,
    #[error(
        "the API cannot listen on {}: {error}; choose another path with the setting `api.socket`",
        path.display()
    )]
    Socket { path: PathBuf, error: io::Error },
}

impl HasKind for ApiError {
    fn kind(&self) -> Kind {
        match self {
            ApiError::Tokens(error) => error.kind(),
            ApiError::Tls(_) | ApiError::NoCertificate => Kind::Invalid,
            ApiError::Socket { error, .. } => HasKind::kind(error),
        }
    }
}

/// The API of a daemon.
pub struct Api {
    node: Node,
    access: Arc<Access>,
    bound: SocketAddr,
    tls: Option<Tls>,
    socket: Option<PathBuf>,
}

impl Api {
    /// Reads the tokens and the certificate for an API whose TCP listener is at `bound`.
    pub fn open(
        node: &Node,
        mut options: AccessOptions,
        bound: SocketAddr,
    ) -> Result<Api, ApiError> {
        options.requires_token |=
            !bound.ip().is_loopback() || !LocalCallers::are_identified_at(bound.ip());

        let tls = match (&options.certificate, &options.certificate_key) {
            (Some(certificate), key) => {
                Some(Tls::load(certificate, key.as_ref().unwrap_or(certificate))?)
            }
            (None, None) => None,
            (None, Some(_)) => return Err(ApiError::NoCertificate),
        };

        // Local commands use the socket: they have no token, and do not know the certificate's
        // name.
        let for_commands =
            (options.requires_token || tls.is_some()).then(|| repo::api_socket(node.repo().dir()));
        let socket = options.socket.clone().or(for_commands);

        Ok(Api {
            node: node.clone(),
            access: Arc::new(Access::open(node, options)?),
            bound,
            tls,
            socket,
        })
    }

    /// The routes for all listeners. Requests need their `web::Connection` as an extension.
    pub fn router(&self) -> Router {
        route::guarded(self.node.clone(), self.access.clone())
    }

    /// The access rules, which a private gateway shares.
    pub fn access(&self) -> Arc<Access> {
        self.access.clone()
    }

    /// The certificate of the TCP listener.
    pub fn tls(&self) -> Option<Tls> {
        self.tls.clone()
    }

    /// The address of the TCP listener.
    pub fn address(&self) -> Multiaddr {
        let tcp = address::multiaddr(self.bound);
        if self.tls.is_some() {
            tcp.with(Protocol::Tls).with(Protocol::Http)
        } else {
            tcp
        }
    }

    /// Advice to print for the operator at startup.
    pub fn notices(&self) -> Vec<String> {
        let mut notices = Vec::new();
        if self.access.admits_no_one() {
            notices.push(String::from(
                "note: the API requires a token; create one with \
                 `ipfs-kit auth create NAME --scope read,write`",
            ));
        }
        if let Some(fault) = self.access.scanner_fault().0 {
            notices.push(format!(
                "warning: {fault}, so uploads without `admin` are refused; see `api.scanner`"
            ));
        }
        if self.tls.is_none() && !self.bound.ip().is_loopback() {
            notices.push(String::from(
                "note: the API listens beyond loopback without TLS, so tokens and content cross \
                 the network unencrypted; set `api.certificate` and `api.certificate_key`",
            ));
        }
        notices
    }

    /// Binds the Unix socket, if there is to be one. Its file is removed when the node stops.
    pub async fn bind_socket(&self) -> Result<Option<UnixListener>, ApiError> {
        let in_repo = repo::api_socket(self.node.repo().dir());
        // This process holds the repo's lock, so an existing file was left by a killed daemon.
        let _ = fs::remove_file(&in_repo);
        let Some(path) = self.socket.clone() else {
            return Ok(None);
        };

        let failed = |path: &Path, error| ApiError::Socket {
            path: path.to_owned(),
            error,
        };
        let listener = socket::bind(&path)
            .await
            .map_err(|error| failed(&path, error))?;

        // Local commands look for the socket in the repo.
        if !in_repo.exists() {
            let linked = path
                .canonicalize()
                .and_then(|target| std::os::unix::fs::symlink(target, &in_repo));
            linked.map_err(|error| failed(&in_repo, error))?;
        }

        let tasks = self.node.tasks().clone();
        self.node.tasks().spawn_graceful("API socket", async move {
            tasks.stopped().await;
            let _ = fs::remove_file(in_repo);
            let _ = fs::remove_file(path);
        });
        Ok(Some(listener))
    }
}
