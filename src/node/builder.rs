//! Builds the services of a node in the order of the layers.

use std::{collections::BTreeSet, path::PathBuf, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use tokio::sync::watch;

use ipfs_kit_base::{
    Multiaddr, Role, Tasks,
    deny::DenyList,
    retry::{self, Retry},
    time,
};
use ipfs_kit_cluster::{
    ClusterOptions, Timing, Token, model::needs::Feature, settings::members::MemberValues,
};
use ipfs_kit_config::{
    Config, DEFAULT_SWARM_PORT, Join, Retrieval, autoconf::PublicHosts, settings::Search,
};
use ipfs_kit_ipfs::{
    content::Content,
    exchange::Exchange,
    names::{NameOptions, Names},
    routing::Routing,
};
use ipfs_kit_member::Cluster;
use ipfs_kit_metadata::Metadata;
use ipfs_kit_net::{Connectivity, Net, NetError, NetOptions, Privacy, Profile, has_ipv6};
use ipfs_kit_store::{Repo, StoreError};
use ipfs_kit_tier::TierOptions;
use ipfs_kit_worker::{Programs, Registry, TaskHandler, TaskRunner};

use super::{
    Inner, MetadataSpace, Node, NodeError, Online, autoconf::AutoConf, bootstrap,
    cluster_needs::LeaderNeeds, cluster_settings::Adopter, dht_store::KvDhtStore,
    ports::PortChoice, reprovide, retrieval, storage_limit, subscriptions::Subscriptions,
};
use crate::pinning::Pinning;

/// The connection limit of a node with the profile `lowpower`.
const LOW_POWER_CONNECTIONS: u32 = 64;

/// Configures and starts a [`Node`].
#[derive(Clone, Debug, Default)]
pub struct NodeBuilder {
    config: Option<Config>,
    repo: Option<PathBuf>,
    swarm: Option<Vec<Multiaddr>>,
    join: Option<Join>,
    join_later: bool,
    offline: bool,
    mdns: bool,
    is_private: Option<bool>,
    retrieval: Retrieval,
    connectivity: Connectivity,
    handlers: Registry,
    names: NameOptions,
    pins: ipfs_kit_config::PinOptions,
    tiers: TierOptions,
    settings_search: Option<Search>,
    labels: Vec<Feature>,
    space: Option<MetadataSpace>,
    own_settings: Option<BTreeSet<&'static str>>,
}

impl NodeBuilder {
    /// Sets the whole configuration; later calls override single settings.
    pub fn config(mut self, config: Config) -> Self {
        self.config = Some(config);
        self
    }

    /// Sets the repo's directory; it is created when missing.
    pub fn repo(mut self, folder: impl Into<PathBuf>) -> Self {
        self.repo = Some(folder.into());
        self
    }

    /// Sets the listen addresses of the swarm; the default is port 4001.
    pub fn swarm(mut self, addresses: Vec<Multiaddr>) -> Self {
        self.swarm = Some(addresses);
        self
    }

    /// Sets the cluster to join once the network runs.
    pub fn join(mut self, join: Join) -> Self {
        self.join = Some(join);
        self
    }

    /// Leaves joining the cluster to the caller, by [`Node::join`].
    pub fn join_later(mut self) -> Self {
        self.join_later = true;
        self
    }

    /// Starts without a network: local content can be read, added and pinned.
    pub fn offline(mut self) -> Self {
        self.offline = true;
        self
    }

    /// Finds other nodes of the local network by mDNS, unless the swarm listens on loopback only.
    pub fn mdns(mut self, on: bool) -> Self {
        self.mdns = on;
        self
    }

    /// Sets the delegated routers, the fallback gateways and further deny lists.
    pub fn retrieval(mut self, retrieval: Retrieval) -> Self {
        self.retrieval = retrieval;
        self
    }

    /// Sets how the node finds peers and is reached by them.
    pub fn connectivity(mut self, connectivity: Connectivity) -> Self {
        self.connectivity = connectivity;
        self
    }

    /// Runs tasks of this kind by `handler`, when the node is a member of a cluster that runs
    /// tasks.
    pub fn task_handler(mut self, kind: impl Into<String>, handler: impl TaskHandler) -> Self {
        self.handlers.register(kind, handler);
        self
    }

    /// Runs tasks by the handlers of the settings, and follows their changes. With them, an offline
    /// node runs jobs too.
    pub fn task_programs(mut self, programs: Arc<Programs>) -> Self {
        self.handlers.set_programs(programs);
        self
    }

    /// Says where the settings came from, for the routes that read and change them.
    pub fn settings_search(mut self, search: Search) -> Self {
        self.settings_search = Some(search);
        self
    }

    /// Makes a node that is in no cluster, and a cluster that it founds, private or public. Without
    /// this call the node stays as it was, and its cluster is private.
    pub fn private(mut self, is_private: bool) -> Self {
        self.is_private = Some(is_private);
        self
    }

    /// Sets the node's zone, and how its pins are scrubbed.
    pub fn pins(mut self, options: ipfs_kit_config::PinOptions) -> Self {
        self.pins = options;
        self
    }

    /// Sets the disk cache, the memory budget, and how S3 tiers are reached.
    pub fn tiers(mut self, options: TierOptions) -> Self {
        self.tiers = options;
        self
    }

    /// Sets how names are resolved.
    pub fn names(mut self, options: NameOptions) -> Self {
        self.names = options;
        self
    }

    /// Offers this machine to tasks that need one of these features, such as a GPU.
    pub fn task_labels(mut self, labels: Vec<Feature>) -> Self {
        self.labels = labels;
        self
    }

    /// Shares records about CIDs with other nodes that are in no cluster either.
    pub fn metadata_space(mut self, space: MetadataSpace) -> Self {
        self.space = Some(space);
        self
    }

    /// Applies the settings that the cluster sets for its members while the node runs, except those
    /// named in `own`.
    pub fn cluster_settings(mut self, own: BTreeSet<&'static str>) -> Self {
        self.own_settings = Some(own);
        self
    }

    /// Starts the node; returns when all services run and the node has joined its cluster, if any.
    ///
    /// Boxed, so that the large future is compiled once, with this crate.
    pub fn start(self) -> BoxFuture<'static, Result<Node, NodeError>> {
        Box::pin(self.build())
    }

    async fn build(self) -> Result<Node, NodeError> {
        let mut config = match (self.config, &self.repo) {
            (Some(config), _) => config,
            (None, Some(folder)) => Config::new(folder),
            (None, None) => Config::new(ipfs_kit_config::repo::folder(
                None,
                None,
                std::env::var_os("HOME"),
            )?),
        };
        if let Some(folder) = self.repo {
            config.repo = folder;
        }
        config.swarm = self.swarm.or(config.swarm);
        config.join = self.join.or(config.join);
        self.tiers.limit_caches(&mut config.store);

        let repo = open(&config).await?;
        // A killed process leaves the URL of its gateway behind, which the routes would report.
        let _ = std::fs::remove_file(repo.dir().join("gateway"));
        if let Some(is_private) = self.is_private {
            Cluster::preset_privacy(repo.dir(), is_private)?;
        }

        let tasks = Tasks::new();
        let metadata = Metadata::new(repo.clone());
        // A caller that drops this future has no node to stop.
        let unfinished = tasks.stop_on_drop();

        let storage = watch::Sender::new(config.storage.clone());
        storage_limit::apply(&config.storage, &repo)?;
        let tiers = super::tiering::open(&repo, self.tiers, &tasks).await?;
        let deny = retrieval::deny_list(&self.retrieval, self.offline, &repo, &tasks).await?;
        let autoconf = AutoConf::load(repo.dir(), &self.retrieval);

        let Services {
            content,
            online,
            notices,
            runner,
        } = if self.offline {
            let content = with_block_timeout(Content::new(repo.clone(), None, None), &config);
            LeaderNeeds::install(&content);
            let runner = self
                .handlers
                .has_programs()
                .then(|| task_runner(&content, self.handlers, &config));
            Services {
                content,
                online: None,
                notices: Vec::new(),
                runner,
            }
        } else {
            // Loaded before the cluster can replace them. `Cluster::start` reports a file that
            // cannot be read.
            let started = MemberValues::load(repo.dir()).unwrap_or_default();
            let work = (self.handlers, self.labels);
            let founding_privacy = match self.is_private {
                Some(false) => Privacy::Topics,
                Some(true) | None => Privacy::Private,
            };
            let assembled = assemble(
                &config,
                (&self.connectivity, founding_privacy),
                (&self.retrieval, &autoconf.hosts()),
                &deny,
                work,
                &repo,
                &tasks,
            )
            .await;
            let OnlineServices {
                content,
                online,
                notices,
                runner,
            } = match assembled {
                Ok(services) => services,
                Err(error) => {
                    tasks.shutdown(super::STOP_TIMEOUT).await;
                    repo.close().await;
                    return Err(error);
                }
            };

            if self.mdns {
                online.net.peers().start_mdns();
            }
            storage_limit::start(&content, storage.subscribe(), &tasks);
            if let Some(own) = self.own_settings {
                let repo = repo.clone();
                let net = online.net.clone();
                let rates = self.connectivity.rates;
                let adopter = Adopter {
                    repo,
                    net,
                    storage: storage.clone(),
                    rates,
                    own,
                    started,
                };
                tasks.spawn(
                    "the cluster's settings",
                    adopter.run(online.cluster.clone()),
                );
            }

            let net = online.net.clone();
            let cluster = online.cluster.clone();
            let sharing = super::metadata::share(metadata.clone(), net, cluster, self.space);
            tasks.spawn("metadata", sharing);
            tasks.spawn("handlers of the settings", runner.clone().follow_settings());
            let leftovers = runner.clone();
            tasks.spawn("old results", async move { leftovers.release_old().await });
            Services {
                content,
                online: Some(online),
                notices,
                runner: Some(runner),
            }
        };

        let join = config
            .join
            .clone()
            .filter(|_| !self.offline && !self.join_later);
        let names = Names::start(
            &repo,
            online.as_ref().map(|online| &online.net),
            self.names,
            &tasks,
        );
        retrieval::set_routers(&names, online.as_ref());
        let pinning = online.as_ref().map(|Online { net, cluster, .. }| {
            Pinning::start(
                content.clone(),
                names.clone(),
                net.clone(),
                cluster.clone(),
                self.pins,
                &tasks,
            )
        });

        let cluster = online.as_ref().map(|online| online.cluster.clone());
        let versions = Arc::new(ipfs_kit_datasets::Registry::new(
            content.for_members(),
            metadata.clone(),
            cluster,
        ));
        let jobs = runner.map(|runner| {
            let online = online
                .as_ref()
                .map(|online| (online.net.clone(), online.cluster.clone()));
            let import = config.import.clone();
            ipfs_kit_jobs::Jobs::start(
                online,
                content.for_members(),
                names.clone(),
                versions.clone(),
                runner,
                import,
                &tasks,
            )
        });

        let inner = Inner {
            tiering: super::tiering::Tiering::new(tiers, &content),
            subscriptions: online
                .as_ref()
                .map(|online| Subscriptions::start(online, &repo, &tasks)),
            config,
            repo,
            content,
            metadata,
            names,
            pinning,
            settings_search: self.settings_search,
            tasks,
            online,
            notices,
            connectivity: self.connectivity,
            extensions: super::extensions::Extensions::new(versions),
            deny,
            autoconf,
            bootstrap_lock: Default::default(),
            submission_turns: Arc::new(tokio::sync::Semaphore::new(super::MAX_SUBMISSIONS)),
            jobs,
            storage,
        };
        let node = Node {
            inner: Arc::new(inner),
        };

        node.tiering().start(
            node.inner.storage.subscribe(),
            node.events().ok().cloned(),
            node.tasks(),
        );
        if !self.offline {
            node.tasks()
                .spawn("datasets and models", node.registry().clone().keep_up());
        }
        if !self.offline && node.inner.connectivity.profile.is_public() {
            node.tasks()
                .spawn("autoconf", node.clone().follow_autoconf());
        }

        if let Some(join) = join
            && let Err(error) = node.join(&join).await
        {
            node.stop().await;
            return Err(error);
        }
        unfinished.disarm();
        Ok(node)
    }
}

/// The services that differ between an online and an offline node.
struct Services {
    content: Content,
    online: Option<Online>,
    notices: Vec<String>,
    /// `None` on an offline node without task programs.
    runner: Option<TaskRunner>,
}

/// The [`Services`] of an online node, which has all of them.
struct OnlineServices {
    content: Content,
    online: Online,
    notices: Vec<String>,
    runner: TaskRunner,
}

/// Opens the repo. After a node of this process has stopped, the blocking threads of its cancelled
/// work may hold the lock a little longer, so this waits for them.
async fn open(config: &Config) -> Result<Repo, StoreError> {
    let began = time::now();
    let own_pid = std::process::id().to_string();

    // `flock` cannot wait with a time limit.
    let mut retry = Retry::new(retry::LOCAL);
    loop {
        match try_open(config).await {
            Err(StoreError::Locked { pid, .. })
                if pid == own_pid && began.elapsed() < super::STOP_TIMEOUT =>
            {
                retry.wait().await;
            }
            opened => return opened,
        }
    }
}

/// Opens the repo on a blocking thread: it reads indexes and may recover from a power failure.
async fn try_open(config: &Config) -> Result<Repo, StoreError> {
    let folder = config.repo.clone();
    let mut options = config.store.clone();
    let join = config.join.clone();

    let opening = ipfs_kit_base::spawn_blocking(move || {
        // `Cluster::start` reports a membership file that cannot be read.
        let member = Cluster::role_on_disk(&folder).unwrap_or_default();
        options
            .block_cache_bytes
            .get_or_insert_with(|| storage_limit::cache_bytes(role(member, join.as_ref())));
        Repo::open(&folder, options)
    });
    opening
        .await
        .unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

/// Builds the services of an online node, in the order of the layers.
async fn assemble(
    config: &Config,
    (connectivity, founding_privacy): (&Connectivity, Privacy),
    (sources, hosts): (&Retrieval, &PublicHosts),
    deny: &DenyList,
    (handlers, labels): (Registry, Vec<Feature>),
    repo: &Repo,
    tasks: &Tasks,
) -> Result<OnlineServices, NodeError> {
    let mut notices = Vec::new();
    let network = bootstrap::read(repo.dir(), connectivity.clone(), hosts)?;
    let connectivity = &network.connectivity;
    if let Some(key) = &connectivity.swarm_key {
        info!(%key, "only nodes with the same swarm key can connect");
    }
    if network.hides_setting {
        notices.push(format!(
            "`discovery.bootstrap` is not used, because `ipfs-kit bootstrap` has made a list; delete \
             {} to use the setting",
            repo.dir().join("bootstrap").display()
        ));
    }

    let net = listen(config, connectivity.clone(), repo, tasks, &mut notices).await?;
    let routing = Routing::start(net.clone(), repo.soft().clone(), tasks);
    let http = retrieval::http(sources, connectivity, hosts, repo, &net, &routing)?;
    let exchange = Exchange::start_with(
        net.clone(),
        routing.clone(),
        http,
        repo.blocks().clone(),
        deny.clone(),
        tasks,
    );
    let content = with_block_timeout(
        Content::new(repo.clone(), Some(exchange.clone()), Some(routing.clone())),
        config,
    );
    let needs = LeaderNeeds::install(&content);

    // A node starts on a full disk too.
    if let Ok(dir) = repo.scratch() {
        routing.set_scratch(dir);
    }

    let runner = task_runner(&content, handlers, config).with_labels(labels);
    let data = Arc::new(runner.clone());
    let options = ClusterOptions {
        repo: repo.clone(),
        net: net.clone(),
        data,
        timing: Timing::default(),
        founding_privacy,
    };
    let cluster = Cluster::start(options, tasks).await?;
    routing.set_locator(Arc::new(retrieval::ClusterLocator(cluster.clone())));
    reprovide::start(&content, &routing, connectivity.provides_all(), tasks);
    needs.connect(&cluster, tasks);

    Ok(OnlineServices {
        content,
        online: Online {
            net,
            routing,
            exchange,
            cluster,
        },
        notices,
        runner,
    })
}

fn task_runner(content: &Content, handlers: Registry, config: &Config) -> TaskRunner {
    let mut registry = Registry::builtin();
    registry.extend(handlers);

    let cores = || std::thread::available_parallelism().map_or(1, |n| n.get() as u32);
    TaskRunner::new(
        content.for_members(),
        registry,
        config.parallel_tasks.unwrap_or_else(cores),
    )
}

/// Applies the configured block timeout.
fn with_block_timeout(content: Content, config: &Config) -> Content {
    content.with_timeout(config.timeout.unwrap_or(Duration::MAX))
}

/// Starts the network. If the default port is in use, listens on another and adds a notice.
async fn listen(
    config: &Config,
    mut connectivity: Connectivity,
    repo: &Repo,
    tasks: &Tasks,
    notices: &mut Vec<String>,
) -> Result<Net, NodeError> {
    let saved_role = Cluster::role_on_disk(repo.dir())?;
    connectivity.privacy = Cluster::privacy_on_disk(repo.dir());
    connectivity.awaits_mode = saved_role.is_none() && config.join.is_some();

    let mut options = NetOptions::new(repo.keypair().clone());
    options.agent_version = ipfs_kit_config::agent_version();
    options.kad_protocol = config.kad_protocol()?;
    options.announce = config.announce.clone();
    options.limits = config.limits.clone();
    if connectivity.profile == Profile::LowPower {
        options.limits.connections = options.limits.connections.min(LOW_POWER_CONNECTIONS);
    }
    // Leechers are DHT clients.
    options.kad_server = role(saved_role, config.join.as_ref()) != Some(Role::Leecher);
    options.connectivity = connectivity;

    let records = Arc::new(KvDhtStore::new(repo.soft().clone()));
    if let Some(addresses) = &config.swarm {
        options.listen = addresses.clone();
        return Ok(Net::start(options, records, tasks).await?);
    }

    // Default addresses that cannot work here are left out.
    let start = |port| {
        let mut options = options.clone();
        options.listen = ipfs_kit_config::default_listen(port);
        if !has_ipv6() {
            debug!("this machine has no IPv6; the swarm listens on IPv4 only");
            options
                .listen
                .retain(|address| !ipfs_kit_config::address::is_ipv6(address));
        }
        if options.connectivity.swarm_key.is_some() {
            options
                .listen
                .retain(|address| !ipfs_kit_config::address::is_quic(address));
        }
        Net::start(options, records.clone(), tasks)
    };

    let (net, notice) = PortChoice::new("swarm.listen", DEFAULT_SWARM_PORT, repo, config)
        .listen(start, |error| {
            matches!(error, NetError::Listen { in_use: true, .. })
        })
        .await?;
    notices.extend(notice);
    Ok(net)
}

/// The role of a node: that of its membership, else the one it requests to join with; `None`
/// without a cluster and for an invalid token.
fn role(member: Option<Role>, join: Option<&Join>) -> Option<Role> {
    let requested = || {
        let join = join?;
        join.role.or_else(|| {
            join.token
                .trim()
                .parse::<Token>()
                .ok()
                .map(|token| token.role)
        })
    };
    member.or_else(requested)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "slow; .ci/run long runs it"]
    async fn a_node_starts_again_when_the_work_of_its_last_run_has_ended() {
        let folder = tempfile::tempdir().unwrap();
        let start = || {
            Node::builder()
                .repo(folder.path())
                .swarm(vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()])
                .start()
        };
        let node = start().await.unwrap();
        node.online().unwrap().cluster.init().await.unwrap();
        let held_by_a_thread = node.repo().clone();
        assert!(node.stop().await);
        drop(node);

        let mut starting = start();
        let early = tokio::time::timeout(Duration::from_millis(200), &mut starting).await;
        assert!(early.is_err(), "{:?}", early.map(Result::err));
        drop(held_by_a_thread);
        let node = starting.await.unwrap();

        let error = start().await.err().unwrap().to_string();
        assert!(
            error.contains("in use"),
            "a node that runs keeps its repo: {error}"
        );
        assert!(node.stop().await);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_start_that_is_cancelled_while_it_joins_releases_the_repo() {
        let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let builder = |n: usize| {
            Node::builder()
                .repo(folders[n].path())
                .swarm(vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()])
        };
        let master = builder(0).start().await.unwrap();
        let cluster = &master.online().unwrap().cluster;
        cluster.init().await.unwrap();
        let token = cluster
            .token_create(Role::Worker, Duration::from_secs(600))
            .await
            .unwrap()
            .to_string();
        assert!(master.stop().await);

        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("/ip4/127.0.0.1/tcp/{}", silent.local_addr().unwrap().port())
            .parse()
            .unwrap();
        tokio::select! {
            started = builder(1).join(Join { addresses: vec![address], token, role: None }).start() => {
                panic!("{:?}", started.err());
            }
            dialled = silent.accept() => drop(dialled.unwrap()),
        }

        assert!(builder(1).start().await.unwrap().stop().await);
    }

    #[test]
    fn an_existing_membership_overrides_the_requested_role() {
        let join = |role| Join {
            addresses: Vec::new(),
            token: "no token".into(),
            role,
        };
        assert_eq!(role(None, None), None);
        assert_eq!(role(None, Some(&join(None))), None);
        assert_eq!(
            role(None, Some(&join(Some(Role::Leecher)))),
            Some(Role::Leecher)
        );
        assert_eq!(role(Some(Role::Leecher), None), Some(Role::Leecher));
        assert_eq!(
            role(Some(Role::Worker), Some(&join(Some(Role::Leecher)))),
            Some(Role::Worker)
        );
    }
}
