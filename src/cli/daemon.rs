//! `daemon`: runs the node.

use std::{net::SocketAddr, path::Path, time::Duration};

use clap::{Args, builder::PossibleValuesParser};
use futures::future::OptionFuture;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::{
    net::TcpListener,
    signal::unix::{SignalKind, signal},
};

use super::{
    open_files,
    output::{self, Context, Failure},
    schema::json_help,
    throw_away::ThrowAway,
};
use crate::{
    base::{Multiaddr, time},
    cluster::{Cluster, Token},
    config::{Config, DEFAULT_API, Join, TaskPrograms, address, keys, repo, value::Value},
    http,
    net::Profile,
    node::{MetadataSpace, Node},
    work::{ProcessHandler, ProcessLimits},
};

/// Time limit for open requests and the node to stop; then the process exits anyway.
const STOP_LIMIT: Duration = Duration::from_millis(4_700);
/// How often free memory goes back to the system. The allocator does that by itself only while the daemon is busy.
const PURGE_INTERVAL: Duration = Duration::from_secs(2);
/// The same for a node that did not become ready: with the time for a join, ten seconds in all.
const GIVE_UP_LIMIT: Duration = Duration::from_secs(2);

/// Runs this node until Ctrl-C or SIGTERM; makes the repo when it is missing.
#[derive(Args, Debug)]
#[command(after_help = json_help::<ReadyOutput>("When the daemon is ready, it has printed these lines:
  Swarm listening on MULTIADDR
  API server listening on MULTIADDR
  Daemon is ready
A cluster member needs --join only the first time.

With the profile 'public' the node takes part in the public IPFS network, also behind a home router; 'server' is for machines with
a public address, 'lowpower' for small ones. With 'local' it stays in the local network.

Examples:
  ipfs-kit daemon
  ipfs-kit --repo /data/ipfs daemon --api 127.0.0.1:0 --swarm /ip4/0.0.0.0/tcp/0
  ipfs-kit daemon --join 192.168.1.7:4001 --token ipk1_... --role worker
Other settings come from the environment and a settings file: see 'ipfs-kit config --help'."))]
pub struct DaemonArgs {
    /// Listen address of the API, HOST:PORT or a multiaddress; port 0 = any free port
    #[arg(long, value_name = "ADDR", help = format!("Listen address of the API, HOST:PORT or a multiaddress; port 0 = any free port [default: {DEFAULT_API}]"))]
    pub api: Option<String>,
    /// Listen address of the swarm; may be repeated [default: port 4001 over TCP and QUIC]
    #[arg(long, value_name = "MULTIADDR")]
    pub swarm: Vec<String>,
    /// The networks that the node takes part in [default: local, or the setting network.profile]
    #[arg(long, value_name = "PROFILE", value_parser = PossibleValuesParser::new(Profile::NAMES))]
    pub profile: Option<String>,
    /// Use a separate DHT with this name
    #[arg(long, value_name = "NAME")]
    pub dht_namespace: Option<String>,
    /// Join a cluster through this member, a multiaddress or HOST:PORT; may be repeated
    #[arg(long, value_name = "ADDR")]
    pub join: Vec<String>,
    /// The join token, made by 'ipfs-kit cluster token create'; without --join, masters are searched by mDNS and the DHT
    #[arg(long, value_name = "TOKEN")]
    pub token: Option<String>,
    /// Collect garbage when the blocks get near their size limit: see storage.max and storage.gc_watermark
    #[arg(long)]
    pub enable_gc: bool,
    /// Exit with the process of this ID, and remove the repo if it is a demo's
    #[arg(long, hide = true, value_name = "PID")]
    pub throw_away: Option<u32>,
}

#[derive(Serialize, JsonSchema)]
struct ReadyOutput {
    /// true: the object is printed once, when the daemon is ready
    ready: bool,
    /// Peer ID of the node
    id: String,
    /// Multiaddress on which the swarm listens
    swarm: Vec<String>,
    /// Multiaddress on which the API listens
    api: String,
}

impl ReadyOutput {
    fn text(&self) -> String {
        let swarm: String = self.swarm.iter().map(|address| format!("Swarm listening on {address}\n")).collect();
        format!("{swarm}API server listening on {}\nDaemon is ready", self.api)
    }
}

impl DaemonArgs {
    fn config(&self, context: &Context) -> Result<Config, Failure> {
        let mut config = context.config()?;
        if let Some(api) = &self.api {
            config.api = address::api_bind(api)?;
        }
        if !self.swarm.is_empty() {
            config.swarm = Some(self.swarm.iter().map(|text| address::swarm(text)).collect::<Result<_, _>>()?);
        }
        config.dht_namespace = self.dht_namespace.clone().or(config.dht_namespace);
        config.kad_protocol()?;
        config.storage.collect |= self.enable_gc;
        let addresses: Vec<_> = self.join.iter().map(|text| address::peer(text)).collect::<Result<_, _>>()?;
        if !addresses.is_empty() && self.token.is_none() {
            if config.token_file.is_none() {
                return Err(Failure::new("--join needs --token TOKEN, or the setting cluster.token_file"));
            }
            config.join_addresses.clone_from(&addresses);
            // A member looks for its masters there; it may have deleted its token since the first join.
            config.join = join_from_settings(&config).ok();
        }
        if let Some(token) = &self.token {
            config.join = Some(Join { addresses, token: token.clone(), role: config.role });
        } else if !config.join_addresses.is_empty() && Cluster::role_on_disk(&config.repo)?.is_none() {
            config.join = Some(join_from_settings(&config)?);
        } else if !config.join_addresses.is_empty() && Cluster::has_expired_on_disk(&config.repo)? {
            // With the token of its first join, which has expired too, the node starts as a plain peer.
            let is_valid = |token: Token| token.expires_ms > time::unix_ms();
            config.join = join_from_settings(&config).ok().filter(|join| join.token.parse().is_ok_and(is_valid));
        }
        Ok(config)
    }
}

/// The join request of the settings `cluster.join` and `cluster.token_file`.
fn join_from_settings(config: &Config) -> Result<Join, Failure> {
    let Some(file) = &config.token_file else {
        let why = "cluster.join is set, but cluster.token_file is not; make a token with \
                   'ipfs-kit cluster token create' and save it in a file";
        return Err(Failure::new(why));
    };
    let path = config.path(file, std::env::var_os("HOME"));
    let token = std::fs::read_to_string(&path)
        .map_err(|e| Failure::new(format!("cluster.token_file {}: {e}", path.display())))?;
    let token = token.trim_start_matches('\u{feff}').trim().to_owned();
    Ok(Join { addresses: config.join_addresses.clone(), token, role: config.role })
}

/// The log filter, with fewer messages of libraries.
fn filter(level: &str) -> String {
    match level {
        "error" => "error,yamux=off".to_owned(),
        level => format!(
            "{level},libp2p=warn,libp2p_autonat=error,libp2p_gossipsub=error,openraft=error,quinn_proto=error,quinn_udp=error,sled=warn,yamux=off"
        ),
    }
}

pub async fn run(args: DaemonArgs, context: &Context) -> Result<(), Failure> {
    // Before anything is started, so that a signal always stops it in order.
    let mut stop = Stop::listen()?;
    let throw_away = args.throw_away.map(|parent| ThrowAway::follow(parent, &context.repo()?)).transpose()?;
    let config = args.config(context)?;
    let mut log = config.log.clone();
    log.file = log.file.map(|path| config.path(&path, std::env::var_os("HOME")));
    if let Some(folder) = log.file.as_ref().and_then(|file| file.parent()) {
        std::fs::create_dir_all(folder)
            .map_err(|e| Failure::new(format!("logging.file: {}: {e}", folder.display())))?;
    }
    output::log(&log, &filter(&log.level))?;
    open_files::raise_limit(&config);
    context.settings()?.notes().iter().for_each(|note| context.note(note));
    if let (Some(role), None, Ok(None)) = (config.role, &config.join, Cluster::role_on_disk(&config.repo)) {
        let how = "join one with --join ADDR --token TOKEN";
        context.note(&format!("note: the role {role} has no effect, as this node is in no cluster; {how}"));
    }
    let folder = config.repo.clone();
    let started = tokio::select! {
        started = start(&args, config, context) => started,
        () = stop.wait() => Err(Failure::new("stopped before it was ready")),
    };
    let outcome = match started {
        Ok(node) => {
            let served = serve(&node, &mut stop).await;
            tracing::info!("stopping");
            served.and(end(node, &folder, STOP_LIMIT).await)
        }
        Err(failure) => Err(failure),
    };
    if let Some(throw_away) = throw_away {
        throw_away.clean_up(&folder);
    }
    outcome
}

/// Waits for a signal. Fails when the network has ended, so that a service manager starts the daemon again.
async fn serve(node: &Node, stop: &mut Stop) -> Result<(), Failure> {
    loop {
        tokio::select! {
            () = stop.wait() => return Ok(()),
            Some(()) = OptionFuture::from(node.online().ok().map(|online| online.net.ended())) => {
                return Err(Failure::new("the network has stopped by an internal error; see the log, and start the daemon again"));
            }
            () = tokio::time::sleep(PURGE_INTERVAL) => mimalloc::collect(true),
        }
    }
}

/// Starts the node and its API, and stops the node again when the API or joining fails.
async fn start(args: &DaemonArgs, config: Config, context: &Context) -> Result<Node, Failure> {
    let (folder, api, join) = (config.repo.clone(), config.api, config.join.clone());
    let mdns = keys::find("discovery.mdns").expect("the setting is in the table");
    let mut connectivity = context.settings()?.connectivity(&config)?;
    if let Some(profile) = &args.profile {
        connectivity.profile = profile.parse().map_err(Failure::new)?;
    }
    // A server's network belongs to its provider, who may take queries for a scan.
    let mdns = context.settings()?.value(mdns, &config) == Value::Flag(true) && connectivity.profile != Profile::Server;
    let (programs, space) = (context.settings()?.task_programs(&config)?, context.settings()?.metadata_space(&config));
    let TaskPrograms { time, memory, processes, disk, .. } = programs;
    let mut own = context.settings()?.own();
    if args.enable_gc {
        own.insert("storage.gc");
    }
    let mut builder = Node::builder()
        .config(config)
        .connectivity(connectivity)
        .mdns(mdns)
        .join_later()
        .cluster_settings(own)
        .task_labels(programs.labels);
    if let Some((name, authors)) = space {
        builder = builder.metadata_space(MetadataSpace { name, authors });
    }
    for (kind, command) in programs.commands {
        // It may be installed later, so the daemon starts all the same.
        if let Some(program) = command.first().filter(|program| !is_executable(program)) {
            context.note(&format!(
                "tasks of kind '{kind}' fail on this node: {program} is missing or not executable; see the setting tasks.handlers"
            ));
        }
        let handler = ProcessHandler::new(command, ProcessLimits { time, memory, processes, disk });
        builder = builder.task_handler(kind, handler);
    }
    let node = builder.start().await?;
    match announce(args, &node, api, join, context).await {
        Ok(()) => Ok(node),
        Err(failure) => {
            let _ = end(node, &folder, GIVE_UP_LIMIT).await;
            Err(failure)
        }
    }
}

/// Whether `program`, an absolute path or a name in `PATH`, is a file that this process may execute.
fn is_executable(program: &str) -> bool {
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
        .map(|folder| folder.join(program))
        .any(|file| file.is_file() && rustix::fs::access(&file, rustix::fs::Access::EXEC_OK).is_ok())
}

async fn announce(
    args: &DaemonArgs,
    node: &Node,
    api: SocketAddr,
    join: Option<Join>,
    context: &Context,
) -> Result<(), Failure> {
    for notice in node.notices() {
        context.note(notice);
    }
    let listener = TcpListener::bind(api).await.map_err(|e| {
        Failure::new(format!(
            "the API cannot listen on {}: {e}; choose another address with --api 127.0.0.1:PORT or the setting api.address",
            args.api.clone().unwrap_or_else(|| api.to_string())
        ))
    })?;
    let bound = listener.local_addr().map_err(|e| Failure::new(format!("the API's address: {e}")))?;
    let api = address::multiaddr(bound);
    // Requests wait for a first join, instead of being told that the node is in no cluster.
    let is_member = node.online().is_ok_and(|online| online.cluster.membership().is_some());
    if let Some(join) = join.as_ref().filter(|_| !is_member) {
        node.join(join).await?;
    }
    http::serve(listener, http::router(node.clone()), node.tasks());
    if let Some(join) = join.as_ref().filter(|_| is_member) {
        node.join(join).await?;
    }
    write_api_file(node.repo().dir(), &api)?;
    let swarm = node.swarm_addresses().iter().map(ToString::to_string).collect();
    let output = ReadyOutput { ready: true, id: node.peer_id().to_string(), swarm, api: api.to_string() };
    if let Err(failure) = context.show(&output, || output.text()) {
        // The daemon serves even when standard output is closed.
        let why = failure.text().unwrap_or("the pipe is closed");
        tracing::warn!(why, "standard output could not be written");
    }
    Ok(())
}

/// Writes a temporary file and renames it, so that readers never see a part of the address.
fn write_api_file(folder: &Path, api: &Multiaddr) -> Result<(), Failure> {
    let (file, part) = (repo::api_file(folder), folder.join("api.part"));
    std::fs::write(&part, api.to_string())
        .and_then(|()| std::fs::rename(&part, &file))
        .map_err(|e| Failure::new(format!("cannot write {}: {e}", file.display())))
}

async fn end(node: Node, folder: &Path, limit: Duration) -> Result<(), Failure> {
    let _ = std::fs::remove_file(repo::api_file(folder));
    match tokio::time::timeout(limit, node.stop()).await {
        Ok(true) => Ok(()),
        // Acknowledged writes are on disk, so that exiting is as safe as a power cut.
        Ok(false) | Err(_) => Err(Failure::new("the node did not stop in time; acknowledged writes are on disk")),
    }
}

/// The signals that stop a process: SIGINT, SIGTERM and SIGHUP.
pub(super) struct Stop {
    signals: [tokio::signal::unix::Signal; 2],
    /// `None` when the process was started by `nohup`.
    hangup: Option<tokio::signal::unix::Signal>,
}

impl Stop {
    /// Installs the signal handlers.
    pub(super) fn listen() -> Result<Self, Failure> {
        let listen = |kind| signal(kind).map_err(|e| Failure::new(format!("cannot listen for signals: {e}")));
        Ok(Stop {
            signals: [listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?],
            // A handler would replace the ignored state that nohup set.
            hangup: if ignores_hangup() { None } else { Some(listen(SignalKind::hangup())?) },
        })
    }

    /// Waits for one of the signals.
    pub(super) async fn wait(&mut self) {
        let [interrupt, terminate] = &mut self.signals;
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {}, _ = hangup => {} }
    }
}

/// Whether this process ignores SIGHUP.
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    ignored & 1 << (SignalKind::hangup().as_raw_value() - 1) != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    /// yamux has a warning for a peer that goes away, and an error for each that breaks its protocol.
    #[test]
    fn peers_cannot_fill_the_log_through_the_multiplexer() {
        for level in ["error", "warn", "info"] {
            let log = tracing_subscriber::fmt().with_env_filter(filter(level)).finish();
            tracing::subscriber::with_default(log, || {
                assert!(tracing::enabled!(target: "ipfs_kit::net", tracing::Level::ERROR));
                assert!(!tracing::enabled!(target: "yamux::connection", tracing::Level::ERROR), "{level}");
            });
        }
    }
}
