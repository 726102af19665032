//! One member: a machine, its repo, and the real node that runs there.

use std::{
    cell::{Cell, RefCell},
    fs,
    future::pending,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::FutureExt;
use serde_json::{Value, json};
use tokio::{runtime::Handle, sync::oneshot, time::timeout};
use tokio_util::sync::CancellationToken;

use ipfs_kit_base::{Cid, Codec, PeerId, Role};
use ipfs_kit_client::{Client, ClientError};
use ipfs_kit_cluster::state::facts::Facts;
use ipfs_kit_config::{Config, Join, PinOptions};
use ipfs_kit_net::Connectivity;
use ipfs_kit_node::Node;
use ipfs_kit_store::{Blocks, pins::BlockClass};

use crate::{
    checks::{attempts, values},
    kernel::{Machine, Process},
    network::{self, Interface, network},
    plan::MemberPlan,
    world::require,
};

/// After this time a user gives a call up. It may still take effect.
const PATIENCE: Duration = Duration::from_secs(15 * 60);

/// The reply to a call, or the text of its error.
pub type Reply<T> = Result<T, String>;

pub struct Member {
    pub plan: MemberPlan,
    pub host: usize,
    pub machine: &'static Machine,
    repo: PathBuf,
    daemon: RefCell<Option<Daemon>>,
    /// The store of the latest daemon. After a crash, its index still tells what the disk has.
    blocks: RefCell<Option<Blocks>>,
    peer: Cell<Option<PeerId>>,
    /// Whether its repo has joined the cluster. Until then, users keep away from it.
    has_joined: Cell<bool>,
    /// Whether a fault has chosen this member and not yet ended.
    pub is_victim: Cell<bool>,
    /// Whether it is stopped, frozen or cut off from all others.
    pub is_away: Cell<bool>,
}

#[derive(Clone)]
struct Daemon {
    process: &'static Process,
    runtime: Handle,
    node: Node,
    client: Client,
    killed: CancellationToken,
}

impl Member {
    pub fn new(plan: MemberPlan, folder: &Path) -> Member {
        Member {
            host: network().add_host(plan.link),
            machine: Machine::new(plan.name.clone()),
            repo: folder.join(&plan.name),
            plan,
            daemon: RefCell::new(None),
            blocks: RefCell::new(None),
            peer: Cell::new(None),
            has_joined: Cell::new(false),
            is_victim: Cell::new(false),
            is_away: Cell::new(true),
        }
    }

    pub fn name(&self) -> &str {
        &self.plan.name
    }

    pub fn role(&self) -> Role {
        self.plan.role
    }

    pub fn peer(&self) -> PeerId {
        self.peer.get().expect("the member has been started")
    }

    pub fn has_joined(&self) -> bool {
        self.has_joined.get()
    }

    pub fn is_running(&self) -> bool {
        self.daemon.borrow().is_some()
    }

    /// Starts the node with the default settings, but for its zone, the size of its disk, and a
    /// grace time that a run can outlast.
    pub async fn start(&self) {
        let mut config = Config::new(&self.repo);
        config.storage.max = Some(self.plan.disk_bytes);
        let mut connectivity = Connectivity::default();
        connectivity.backend = Some(Arc::new(Interface(self.host)));
        let pins = PinOptions {
            zone: self.plan.zone.clone(),
            reclaim_released_after: PinOptions::default().reclaim_after,
            ..PinOptions::default()
        };
        let builder = Node::builder()
            .config(config)
            .swarm(vec![network::address(self.host)])
            .connectivity(connectivity)
            .pins(pins)
            .task_handler(attempts::KIND, attempts::Handler)
            .task_handler(values::KIND, values::Handler)
            .cluster_settings(["storage.max"].into());

        let (started, start) = oneshot::channel();
        let process = Process::start(self.machine, move || {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.enable_time().build().unwrap().block_on(async {
                let node = builder.start().await.expect("the node starts");
                let client = Client::in_process(node.clone());
                let _ = started.send((Handle::current(), node.clone(), client.clone()));
                pending::<()>().await;
            });
        });

        let (runtime, node, client) = start.await.unwrap();
        self.peer.set(Some(node.peer_id()));
        self.blocks.replace(Some(node.repo().blocks().clone()));
        self.daemon.replace(Some(Daemon {
            process,
            runtime,
            node,
            client,
            killed: CancellationToken::new(),
        }));
        self.is_away.set(false);
    }

    pub async fn found_cluster(&self, is_private: bool) {
        self.has_joined.set(true);
        let request = json!({"private": is_private});
        self.post("/api/v2/cluster/init", request).await.unwrap();
    }

    pub async fn join(&self, master: &Member, token: String) -> Reply<()> {
        let join = Join {
            addresses: vec![network::address(master.host)],
            token,
            role: None,
        };
        let joining = self.run(|daemon| async move { daemon.node.join(&join).await });
        joining.await?.map_err(|error| error.to_string())?;

        self.has_joined.set(true);
        Ok(())
    }

    /// Tells the cluster its name, and that it has no secret, as the command `daemon` does.
    pub async fn describe(&self) {
        let facts = Facts {
            name: self.name().into(),
            ..Facts::default()
        };
        let describing = self.run(|daemon| async move {
            daemon.node.online().unwrap().cluster.describe(facts);
        });
        describing.await.expect("the node runs");
    }

    /// As SIGTERM.
    pub async fn stop(&self) {
        let stopping = self.run(|daemon| async move { daemon.node.stop().await });
        stopping.await.expect("the node stops");
        self.kill();
    }

    /// As SIGKILL.
    pub fn kill(&self) {
        let daemon = self.daemon.take().expect("the node is running");
        daemon.process.kill(&self.repo);
        daemon.killed.cancel();
        network::close_sockets(self.host);
        self.is_away.set(true);
    }

    /// Empties the disk of a member that is not running.
    pub fn wipe(&self) {
        self.has_joined.set(false);
        self.blocks.replace(None);
        fs::remove_dir_all(&self.repo).unwrap();
    }

    pub fn process(&self) -> &'static Process {
        self.daemon.borrow().as_ref().unwrap().process
    }

    /// Whether the block is on this member's disk.
    pub fn stores(&self, cid: &Cid) -> bool {
        let blocks = self.blocks.borrow();
        let has = |blocks: &Blocks| blocks.has(cid).now_or_never().unwrap().unwrap();
        blocks.as_ref().is_some_and(has)
    }

    /// All blocks on the disk of this running member, with their sizes.
    pub async fn stored_blocks(&self) -> Vec<(Cid, u64)> {
        let blocks = self.blocks.borrow().clone().unwrap();
        let mut all = Vec::new();
        let mut cursor = None;
        loop {
            let (cids, next) = blocks.list(cursor, 1_000).await.unwrap();
            for cid in cids {
                let size = blocks.size(&cid).await.unwrap();
                all.extend(size.map(|size| (cid, size.into())));
            }

            cursor = next;
            if cursor.is_none() {
                return all;
            }
        }
    }

    /// What a running member records about a block: its holds, and its rows in the lists of roots.
    pub async fn records_of(&self, block: Cid) -> String {
        let reading = self.run(|daemon| async move {
            let pins = daemon.node.repo().pins();
            let content = daemon.node.content();
            let mut found = Vec::new();

            let v0 = Cid::new_v0(*block.hash()).ok();
            let v1 = Cid::new_v1(Codec::DagPb.code(), *block.hash());
            for cid in v0.into_iter().chain([v1, block]) {
                for class in [BlockClass::Held, BlockClass::User, BlockClass::Spare] {
                    if pins.is_saved(class, &cid).unwrap() {
                        found.push(format!("{cid} is listed as {class:?}"));
                    }
                }
            }

            let on = content.holds_on(v1).await;
            let above = content.holds_above(v1).await;
            format!("{found:?}, holds on it {on:?}, holds above it {above:?}")
        });
        reading.await.unwrap()
    }

    /// The stored blocks that link to `block`.
    pub async fn parents_of(&self, block: Cid) -> Vec<Cid> {
        let blocks = self.blocks.borrow().clone().unwrap();
        let mut parents = Vec::new();
        for (cid, _) in self.stored_blocks().await {
            let branch = Cid::new_v1(Codec::DagPb.code(), *cid.hash());
            let links = blocks.links(&branch).await.unwrap().unwrap_or_default();
            if links.iter().any(|link| link.hash() == block.hash()) {
                parents.push(cid);
            }
        }
        parents
    }

    /// Runs a user's command on this machine, through the routes of the API.
    pub async fn call<T, F>(&self, command: impl FnOnce(Client) -> F) -> Reply<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        require(self.has_joined.get(), || "it has not joined".into())?;
        let reply = self.run(|daemon| command(daemon.client)).await?;
        reply.map_err(|error| error.to_string())
    }

    pub async fn post(&self, path: &'static str, body: Value) -> Reply<Value> {
        self.call(|client| async move { client.post_json(path, &body).await })
            .await
    }

    pub async fn get(&self, path: &'static str, query: &[(&'static str, &str)]) -> Reply<Value> {
        let query = owned(query);
        self.call(|client| async move { client.get_json(path, &borrowed(&query)).await })
            .await
    }

    /// Calls a route of Kubo's RPC, and returns the lines of its reply.
    pub async fn kubo(
        &self,
        path: &'static str,
        query: &[(&'static str, &str)],
    ) -> Reply<Vec<Value>> {
        let query = owned(query);
        self.call(|client| kubo(client, path, query)).await
    }

    async fn run<T, F>(&self, work: impl FnOnce(Daemon) -> F) -> Reply<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let daemon = self.daemon.borrow().clone();
        let daemon = daemon.ok_or("the daemon is not running")?;
        let task = daemon.runtime.spawn(work(daemon.clone()).boxed());

        match daemon
            .killed
            .run_until_cancelled(timeout(PATIENCE, task))
            .await
        {
            Some(Ok(result)) => Ok(result.unwrap()),
            Some(Err(_)) => Err("the user has given up".into()),
            None => Err("the daemon has ended".into()),
        }
    }
}

type Query = Vec<(&'static str, String)>;

fn owned(query: &[(&'static str, &str)]) -> Query {
    let pairs = query.iter();
    pairs
        .map(|(name, value)| (*name, value.to_string()))
        .collect()
}

fn borrowed(query: &Query) -> Vec<(&'static str, &str)> {
    let pairs = query.iter();
    pairs.map(|(name, value)| (*name, value.as_str())).collect()
}

pub async fn kubo(
    client: Client,
    path: &'static str,
    query: Query,
) -> Result<Vec<Value>, ClientError> {
    let mut lines = client.call_kubo(path, &borrowed(&query)).await?.lines();
    let mut values = Vec::new();
    while let Some(value) = lines.next().await? {
        values.push(value);
    }
    Ok(values)
}
