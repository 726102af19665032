//! The typed client of a node, over TCP, TLS, a Unix socket or in the same process, for the command
//! line and for programs in Rust.
//!
//! Invariant: an incomplete reply is an error, never a shorter result. Start with
//! [`Client::connect`]; [`Client::get_json`], [`Client::post_json`] and [`Client::call_kubo`] call
//! any route.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

#[macro_use]
extern crate ipfs_kit_base;

pub mod api;
mod args;
pub mod backup;
mod content;
mod dag;
mod entries;
mod files;
mod form;
pub mod incremental;
mod jobs;
mod list;
mod modes;
pub mod origin;
mod pins;
pub mod pull;
pub mod push;
mod repo;
mod repo_transfer;
pub mod route;
pub mod routes;
pub mod streamed;
mod subscriptions;
pub mod survey;
mod task_connection;
mod upload;

use ipfs_kit_server::http::{
    model::{
        ClusterReply, HealthReply, IdReply, RoutingEvent, StatusReply, Strings, SwarmPeer,
        SwarmPeers, TaskReply, TaskReport, TaskRequest, TokenReply, TokenRequest, VersionReply,
    },
    rest::waits::{REQUEST, WaitsReply},
};

pub use content::{AddOptions, Added, Archive};
pub use dag::{BlockOptions, ImportOptions, PutOptions, RefsOptions};
pub use files::{FilesAttributes, FilesStyle, FilesWrite};
pub use ipfs_kit_server::http::outgoing::{ClientError, Lines, Reply};
pub use list::Listing;
pub use pins::PinQuery;
pub use task_connection::TaskConnection;

use std::{path::Path, time::Duration};

use axum::http::HeaderValue;
use ipfs_kit_server::http::outgoing::{ApiRequest, Link, Pool, Transport};
use serde::{Serialize, de::DeserializeOwned};

/// Time limit for `/health` and `/api/v2/waits`.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// A client of one node. Cheap to clone.
#[derive(Clone)]
pub struct Client {
    transport: Transport,
    /// The time limit for the start of a reply, and for each further piece of it.
    limit: Option<Duration>,
    /// Whether requests disable the time limit of the node.
    no_limit: bool,
    /// Options that are added to every request.
    common_query: Vec<(&'static str, String)>,
}

impl Client {
    /// A client of the node at `url`: `http://HOST:PORT`, `https://HOST:PORT`, HOST:PORT, a
    /// multiaddress, or `unix:PATH` for a socket. It connects with its first request.
    pub fn connect(url: &str) -> Result<Self, ClientError> {
        Ok(Client::with_link(Link::Remote(Box::new(Pool::new(url)?))))
    }

    /// As [`Client::connect`], for a path that need not be UTF-8.
    #[doc(hidden)]
    pub fn connect_socket(path: &Path) -> Result<Self, ClientError> {
        Ok(Client::with_link(Link::Remote(Box::new(Pool::of_socket(
            path,
        )?))))
    }

    /// A client of a node in this process: the same routes, without a socket.
    pub fn in_process(node: impl Into<ipfs_kit_node::Node>) -> Self {
        let node = node.into();
        let tasks = Box::new(node.tasks().clone());
        Client::with_link(Link::Local(
            ipfs_kit_server::http::embedded_router(node, false),
            tasks,
        ))
    }

    fn with_link(link: Link) -> Self {
        Client {
            transport: Transport::new(link),
            limit: None,
            no_limit: false,
            common_query: Vec::new(),
        }
    }

    /// The same client, which sends a token of `ipfs-kit auth create`. White space around it is
    /// ignored.
    pub fn with_token(mut self, token: &str) -> Result<Self, ClientError> {
        let token = token.trim();
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(ClientError::Token);
        }

        let mut authorization =
            HeaderValue::try_from(format!("Bearer {token}")).map_err(|_| ClientError::Token)?;
        authorization.set_sensitive(true);
        self.transport.authorization = Some(Box::new(authorization));
        Ok(self)
    }

    /// The same client, which sends a caller's credentials in place of its own.
    #[doc(hidden)]
    pub fn with_authorization(mut self, header: Option<&HeaderValue>) -> Self {
        self.transport.authorization = header.cloned().map(Box::new);
        self
    }

    #[doc(hidden)]
    pub fn uses_socket(&self) -> bool {
        matches!(&self.transport.link, Link::Remote(pool) if pool.is_socket())
    }

    /// Whether the node is known to run on this machine.
    pub fn is_local(&self) -> bool {
        matches!(self.transport.link, Link::Local(..)) || self.uses_socket()
    }

    /// Whether the node is in this process and has stopped. Unlike a daemon, it still answers.
    pub(crate) fn node_has_stopped(&self) -> bool {
        matches!(&self.transport.link, Link::Local(_, tasks) if tasks.is_stopped())
    }

    /// The same client, which trusts the certificates in a PEM file beside the system's: those of a
    /// private authority, or the node's self-signed one.
    pub fn with_ca_file(mut self, path: impl AsRef<Path>) -> Result<Self, ClientError> {
        if let Link::Remote(pool) = &mut self.transport.link {
            **pool = pool.clone().trusting(path.as_ref())?;
        }
        Ok(self)
    }

    /// The same client with connections of its own, which notice within seconds that the link is
    /// dead. It is for reading only.
    #[doc(hidden)]
    pub fn for_poor_link(mut self) -> Result<Self, ClientError> {
        if let Link::Remote(pool) = &mut self.transport.link {
            **pool = pool.clone().for_poor_link()?;
        }
        Ok(self)
    }

    /// The same client with a time limit for the start of a reply and for each further piece of it;
    /// `None` = no limit. Without this call, the limit in the node's settings applies. The node
    /// gets the limit too, so that its error can name the missing block.
    pub fn with_timeout(mut self, limit: Option<Duration>) -> Self {
        self.limit = limit;
        self.no_limit = limit.is_none();
        self
    }

    /// The same client, which waits for replies without a limit, while the node keeps its own for
    /// missing blocks.
    #[doc(hidden)]
    pub fn with_node_timeout(self) -> Self {
        Client {
            limit: None,
            no_limit: false,
            ..self
        }
    }

    /// The same client, whose requests never use the network.
    pub fn offline(mut self) -> Self {
        self.common_query.push(("offline", "true".into()));
        self
    }

    /// The same client, with `cid-base` for the CIDs in replies.
    pub fn with_cid_base(mut self, base: &str) -> Self {
        self.common_query.push(("cid-base", base.to_owned()));
        self
    }

    /// The same client, with the secret of an `OwnerProof` for its next job.
    #[doc(hidden)]
    pub fn for_owner(mut self, secret: &str) -> Self {
        self.common_query.push(("owner", secret.into()));
        self
    }

    /// The same client, whose uploads the node keeps until they are pushed as versions.
    #[doc(hidden)]
    pub fn for_push(mut self) -> Self {
        self.common_query.push(("for-push", true.to_string()));
        self
    }

    /// Lets a private node fetch pins from outside its cluster.
    #[doc(hidden)]
    pub fn with_outside(mut self) -> Self {
        self.common_query.push(("outside", true.to_string()));
        self
    }

    /// Reverts [`Client::with_cid_base`].
    #[doc(hidden)]
    pub fn without_cid_base(mut self) -> Self {
        self.common_query.retain(|(name, _)| *name != "cid-base");
        self
    }

    /// The same client, whose node accepts blocks of up to 4 MiB; other peers may refuse those of
    /// over 2 MiB.
    pub fn with_big_blocks(mut self) -> Self {
        self.common_query.push(("allow-big-block", "true".into()));
        self
    }

    /// The same client, whose requests have this name: [`Client::waits`] lists only theirs.
    #[doc(hidden)]
    pub fn for_request(mut self, name: &str) -> Self {
        self.common_query.push((REQUEST, name.to_owned()));
        self
    }

    /// The blocks that the node waits for from the network.
    #[doc(hidden)]
    pub async fn waits(&self) -> Result<WaitsReply, ClientError> {
        self.clone()
            .with_timeout(Some(PROBE_TIMEOUT))
            .call(routes::WAITS, &[])
            .await
    }

    /// The time limit set by [`Client::with_timeout`].
    pub fn timeout(&self) -> Option<Duration> {
        self.limit
    }

    /// Calls a GET route with a query, such as `/api/v2/stat` with `arg`; the reply is one JSON
    /// value.
    pub async fn get_json<T: DeserializeOwned>(
        &self,
        path: &'static str,
        query: &[(&'static str, &str)],
    ) -> Result<T, ClientError> {
        self.send(ApiRequest::get(path).with_all(query))
            .await?
            .json()
            .await
    }

    /// Calls a POST route of `/api/v2` with a JSON body; the reply is one JSON value.
    pub async fn post_json<T: DeserializeOwned>(
        &self,
        path: &'static str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        self.send(ApiRequest::post(path).json(body))
            .await?
            .json()
            .await
    }

    /// As [`Client::post_json`], for a reply with one JSON value a line.
    pub async fn post_lines(
        &self,
        path: &'static str,
        body: &impl Serialize,
    ) -> Result<Lines, ClientError> {
        Ok(self.send(ApiRequest::post(path).json(body)).await?.lines())
    }

    /// Calls a route of Kubo's RPC, such as `/api/v0/ping`, with its arguments (`arg`) and options.
    /// Read the reply with [`Reply::json`], [`Reply::lines`] or [`Reply::bytes`].
    pub async fn call_kubo(
        &self,
        path: &'static str,
        query: &[(&'static str, &str)],
    ) -> Result<Reply, ClientError> {
        self.send(ApiRequest::post(path).with_all(query)).await
    }

    /// Sends a request with this client's time limit and common options.
    async fn send(&self, mut request: ApiRequest) -> Result<Reply, ClientError> {
        request.limit = self.limit;
        request.query.extend(self.common_query.iter().cloned());

        // Kubo's `timeout` is for the whole reply, that of `/api/v2` for each piece of it.
        let name = if request.path.starts_with("/api/v0/") {
            "block-timeout"
        } else {
            "timeout"
        };
        if let Some(limit) = self.limit {
            request = request.with(name, format!("{}ms", limit.as_millis()));
        } else if self.no_limit {
            request = request.with(name, "0");
        }

        self.transport.send(request).await
    }

    /// The identity of the node.
    pub async fn id(&self) -> Result<IdReply, ClientError> {
        self.send(routes::ID.request()).await?.json().await
    }

    /// The identity of another peer; the node connects to it if necessary.
    pub async fn id_of(&self, peer: &str) -> Result<IdReply, ClientError> {
        self.send(routes::ID.request().arg(peer))
            .await?
            .json()
            .await
    }

    /// The version of the node.
    pub async fn version(&self) -> Result<VersionReply, ClientError> {
        self.send(routes::VERSION.request()).await?.json().await
    }

    /// The peers that the node is connected to.
    pub async fn peers(&self) -> Result<Vec<SwarmPeer>, ClientError> {
        let reply: SwarmPeers = self
            .send(routes::SWARM_PEERS.request().with("verbose", true))
            .await?
            .json()
            .await?;
        Ok(reply.peers.unwrap_or_default())
    }

    /// Connects the node to a multiaddress; returns the result as text.
    pub async fn connect_to(&self, address: &str) -> Result<Vec<String>, ClientError> {
        let reply: Strings = self
            .send(routes::SWARM_CONNECT.request().arg(address))
            .await?
            .json()
            .await?;
        Ok(reply.strings)
    }

    /// The provider records of a CID in the DHT; waits for the end of the query.
    pub async fn find_providers(
        &self,
        cid: &str,
        limit: usize,
    ) -> Result<Vec<RoutingEvent>, ClientError> {
        let request = routes::ROUTING_FINDPROVS
            .request()
            .arg(cid)
            .with("num-providers", limit);
        let mut lines = self.send(request).await?.lines();

        let mut out = Vec::new();
        while let Some(event) = lines.next().await? {
            out.push(event);
        }
        Ok(out)
    }

    /// Stores the bytes of a file (`-` = standard input) as the value of a key in the DHT.
    pub async fn put_value(
        &self,
        key: &str,
        file: std::path::PathBuf,
    ) -> Result<RoutingEvent, ClientError> {
        self.send_files(routes::ROUTING_PUT.request().arg(key), &[file], |_| ())
            .await?
            .json()
            .await
    }

    /// The current state of the cluster.
    pub async fn cluster_status(&self) -> Result<StatusReply, ClientError> {
        self.call(routes::CLUSTER_STATUS.read_as(), &[]).await
    }

    /// The current state of the cluster, with its feature level and warnings.
    pub async fn cluster(&self) -> Result<ClusterReply, ClientError> {
        self.call(routes::CLUSTER_STATUS.read_as(), &[]).await
    }

    /// Makes a token for joining the cluster.
    pub async fn token_create(&self, request: &TokenRequest) -> Result<TokenReply, ClientError> {
        self.post(routes::CLUSTER_TOKEN, request).await
    }

    /// Submits a task; returns when its accepted receipt arrives.
    pub async fn task_submit(&self, request: &TaskRequest) -> Result<TaskReply, ClientError> {
        self.send(routes::TASKS_SUBMIT.request().json(request))
            .await?
            .json()
            .await
    }

    /// Waits for a task's outcome receipt.
    pub async fn task_wait(&self, id: &str) -> Result<TaskReply, ClientError> {
        self.call(routes::TASKS_WAIT.read_as(), &[("id", id)]).await
    }

    /// The state of a task.
    pub async fn task_status(&self, id: &str) -> Result<TaskReply, ClientError> {
        self.call(routes::TASKS_STATUS.read_as(), &[("id", id)])
            .await
    }

    /// The state of a task, and why it is not done yet.
    pub async fn task_report(&self, id: &str) -> Result<TaskReport, ClientError> {
        self.call(routes::TASKS_STATUS, &[("id", id)]).await
    }

    /// The node's metrics in the text format of OpenMetrics.
    pub async fn metrics(&self) -> Result<String, ClientError> {
        let text = self
            .send(ApiRequest::get("/metrics"))
            .await?
            .bytes()
            .await?;
        String::from_utf8(text).map_err(|e| ClientError::Malformed {
            reason: e.to_string(),
        })
    }

    /// Whether the node has opened the repo in `folder`; false when it cannot be reached.
    pub async fn serves(&self, folder: &Path) -> bool {
        let request = async {
            let client = self.clone().with_timeout(Some(PROBE_TIMEOUT));
            client
                .call(routes::HEALTH.read_as::<HealthReply>(), &[])
                .await
        };
        match (request.await, folder.canonicalize()) {
            (Ok(health), Ok(folder)) => folder == Path::new(&health.repo),
            // A slow daemon may still have the repo open.
            (Err(ClientError::Timeout { .. }), _) => true,
            _ => false,
        }
    }
}
