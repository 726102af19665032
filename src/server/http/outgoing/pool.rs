//! The connections to one API: over TCP, TLS or a Unix socket.

use std::{path::Path, sync::Arc, time::Duration};

use axum::{extract::Request, response::Response};

use crate::http::socket::ShortPath;
use ipfs_kit_base::Kind;
use ipfs_kit_config::address::{self, ApiTarget};
use ipfs_kit_web::{ClientOptions, WebError};

use super::ClientError;

/// How long the node may leave the packets of a reader unanswered.
const DEAD_AFTER: Duration = Duration::from_secs(8);

/// The connection pool of one API. Cheap to clone.
#[derive(Clone)]
pub struct Pool {
    /// HOST:PORT as in a URI, or the path of the socket.
    pub authority: String,
    origin: String,
    socket: Option<Arc<ShortPath>>,
    options: ClientOptions,
    client: ipfs_kit_web::Client,
}

impl Pool {
    /// Creates a pool for the API at `url`, without a connection.
    pub fn new(url: &str) -> Result<Pool, ClientError> {
        match address::api_target(url)? {
            ApiTarget::Unix(path) => Pool::of_socket(&path),
            ApiTarget::Tcp { host, port, tls } => {
                let authority = if host.contains(':') {
                    format!("[{host}]:{port}")
                } else {
                    format!("{host}:{port}")
                };
                let origin = format!("{}://{authority}", if tls { "https" } else { "http" });
                Pool::build(authority, origin, None, ClientOptions::default())
            }
        }
    }

    pub fn of_socket(path: &Path) -> Result<Pool, ClientError> {
        let socket = ShortPath::of(path).map_err(|error| ClientError::file(path, &error))?;
        let options = ClientOptions {
            unix_socket: Some(socket.path.clone()),
            ..ClientOptions::default()
        };
        Pool::build(
            path.display().to_string(),
            "http://localhost".into(),
            Some(Arc::new(socket)),
            options,
        )
    }

    pub fn is_socket(&self) -> bool {
        self.socket.is_some()
    }

    /// A pool for the same API that also trusts the certificates in a file.
    pub fn trusting(self, ca_file: &Path) -> Result<Pool, ClientError> {
        self.with(|options| options.ca_file = Some(ca_file.to_owned()))
    }

    /// A pool for the same API whose connections end soon after the link does.
    pub fn for_poor_link(self) -> Result<Pool, ClientError> {
        self.with(|options| options.dead_after = Some(DEAD_AFTER))
    }

    /// A pool for the same API whose connections can become WebSockets.
    pub(super) fn for_upgrades(self) -> Result<Pool, ClientError> {
        self.with(|options| options.is_for_upgrades = true)
    }

    fn with(mut self, change: impl FnOnce(&mut ClientOptions)) -> Result<Pool, ClientError> {
        change(&mut self.options);
        Pool::build(self.authority, self.origin, self.socket, self.options)
    }

    fn build(
        authority: String,
        origin: String,
        socket: Option<Arc<ShortPath>>,
        options: ClientOptions,
    ) -> Result<Pool, ClientError> {
        let client = ipfs_kit_web::Client::new(options.clone())
            .map_err(|error| client_error(&authority, error))?;
        Ok(Pool {
            authority,
            origin,
            socket,
            options,
            client,
        })
    }

    /// Sends a request whose URI has no host.
    pub async fn send(&self, mut request: Request) -> Result<Response, ClientError> {
        let uri = format!("{}{}", self.origin, request.uri()).parse::<axum::http::Uri>();
        *request.uri_mut() = uri.map_err(|error| ClientError::Unreachable {
            address: self.authority.clone(),
            reason: error.to_string(),
        })?;
        self.client
            .send(request)
            .await
            .map_err(|error| client_error(&self.authority, error))
    }
}

/// Converts a connection error.
fn client_error(authority: &str, error: WebError) -> ClientError {
    let address = authority.to_owned();
    match error {
        WebError::File { path, reason } => ClientError::File {
            path: path.display().to_string(),
            kind: Kind::Invalid,
            reason,
        },
        WebError::Untrusted { reason, .. } => ClientError::Certificate { address, reason },
        WebError::Unreachable { reason, .. } => ClientError::Unreachable { address, reason },
        WebError::Broken { reason } => ClientError::Broken { reason },
    }
}
