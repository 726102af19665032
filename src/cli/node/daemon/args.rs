//! The flags of `daemon`, and the configuration that they give.

use std::{fs, path::Path};

use clap::{Args, builder::PossibleValuesParser};
use tracing::level_filters::LevelFilter;

use ipfs_kit_config::{Config, DEFAULT_API, Settings, address, variables};
use ipfs_kit_net::Profile;
use ipfs_kit_server::http::log::level_named;
use ipfs_kit_store::repo::{LAYOUT, VERSION_FILE};

use super::ready::ReadyOutput;
use crate::cli::{Context, Failure, json_help};

/// Runs this node until Ctrl-C or SIGTERM; creates the repo if it is missing.
#[derive(Args, Debug)]
#[command(after_help = json_help::<ReadyOutput>("When the daemon is ready, it has printed these \
lines:
  Swarm listening on MULTIADDR
  API server listening on MULTIADDR
  Gateway server listening on URL
  Daemon is ready
A cluster member needs --join only the first time. It waits for its master and token file until \
--timeout; with the setting cluster.join instead, it waits indefinitely.

With the profile `public` the node takes part in the public IPFS network, even behind a home \
router; `server` is for machines with a public address, `lowpower` for small ones. With `local` \
it stays in the local network.
Other settings come from the environment and a settings file: see `ipfs-kit config --help`.

Examples:
  ipfs-kit daemon
  ipfs-kit --repo /data/ipfs daemon --api 127.0.0.1:0 --swarm /ip4/0.0.0.0/tcp/0
  ipfs-kit daemon --port 0 --workers 4 --max-body-mb 50
  ipfs-kit daemon --join 192.168.1.7:4001 --token ipk1_... --role worker"))]
pub(crate) struct DaemonArgs {
    #[arg(long, value_name = "ADDR")]
    #[arg(help = format!(
        "Listen address of the API, HOST:PORT or a multiaddress; port 0 picks a free port \
         [default: {DEFAULT_API}, or another port if that is taken]"
    ))]
    pub api: Option<String>,
    /// Listen host of the API; on any but a loopback address, callers need tokens
    #[arg(long, hide_short_help = true)]
    pub host: Option<String>,
    /// Listen port of the API
    #[arg(long, hide_short_help = true)]
    pub port: Option<u16>,
    /// Number of workers that accept API connections; 0 for one per core [default: 1]
    #[arg(long, value_name = "N", hide_short_help = true)]
    pub workers: Option<String>,
    /// Maximum size of a request body in MiB; 0 for no limit [default: 0]
    #[arg(long, value_name = "N", hide_short_help = true)]
    pub max_body_mb: Option<f64>,
    /// Time between heartbeats of event streams: seconds, or 500ms, 2m [default: 15s]
    #[arg(long, value_name = "TIME", hide_short_help = true)]
    pub heartbeat_interval: Option<String>,
    /// How long requests in flight may continue when API workers stop or restart [default: 30s; at
    /// a stop, only while they transfer data]
    #[arg(long, value_name = "TIME", hide_short_help = true)]
    pub worker_restart_timeout: Option<String>,
    /// Log level: error, warn, info, debug or trace [default: info]
    #[arg(long, value_name = "LEVEL", value_parser = level_named)]
    pub log_level: Option<LevelFilter>,
    /// The same as --log-level debug
    #[arg(long, conflicts_with = "log_level", hide_short_help = true)]
    pub debug: bool,
    /// Show the running daemon instead of starting one; the same as `ipfs-kit status`
    #[arg(long, hide_short_help = true)]
    pub status: bool,
    /// Listen address of the gateway, as for --api, or `off` [default: 127.0.0.1:8080, or another
    /// port if that is taken]
    #[arg(long, value_name = "ADDR")]
    pub gateway: Option<String>,
    /// Listen address of the swarm; may be repeated [default: port 4001 over TCP and QUIC]
    #[arg(long, value_name = "MULTIADDR")]
    pub swarm: Vec<String>,
    /// The networks that the node takes part in [default: local, or the setting network.profile]
    #[arg(long, value_name = "PROFILE", value_parser = PossibleValuesParser::new(Profile::NAMES))]
    pub profile: Option<String>,
    /// Use a separate DHT with this name
    #[arg(long, value_name = "NAME", hide_short_help = true)]
    pub dht_namespace: Option<String>,
    /// Join a cluster through this member, a multiaddress or `HOST[:PORT]`; may be repeated
    #[arg(long, value_name = "ADDR", aliases = ["bootstrap", "master"])]
    pub join: Vec<String>,
    /// Join token from `ipfs-kit cluster token create`; without --join, masters are discovered by
    /// mDNS and the DHT
    #[arg(long, value_name = "TOKEN")]
    pub token: Option<String>,
    /// Collect garbage when storage nears its limit; see the settings storage.max and
    /// storage.gc_watermark
    #[arg(long, value_name = "BOOL")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    enable_gc: Option<bool>,
    /// Migrate a repo with an older layout; with =false, refuse to start on one [default: true]
    #[arg(long, value_name = "BOOL", hide_short_help = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    migrate: Option<bool>,
    /// Exit with the process of this ID, and remove the repo if it is a demo's
    #[arg(long, hide = true, value_name = "PID")]
    pub throw_away: Option<u32>,
}

impl DaemonArgs {
    pub(super) fn level(&self) -> Option<LevelFilter> {
        self.log_level.or(self.debug.then_some(LevelFilter::DEBUG))
    }

    /// Fails if opening the repo would migrate it against `--migrate=false`.
    pub(super) fn check_layout(&self, repo: &Path) -> Result<(), Failure> {
        if self.migrate != Some(false) {
            return Ok(());
        }

        // Opening the repo creates a missing version file, and reports an invalid one.
        let text = fs::read_to_string(repo.join(VERSION_FILE)).unwrap_or_default();
        match (text.trim().parse::<u32>(), LAYOUT.parse::<u32>()) {
            (Ok(version), Ok(newest)) if version < newest => Err(Failure::new(format!(
                "the repo's layout is version {version}, this program needs version {newest}, and \
                 `--migrate=false` forbids the change; run `ipfs-kit --repo {} repo migrate`",
                repo.display()
            ))),
            _ => Ok(()),
        }
    }

    /// The settings, with the overrides from flags applied. Fails on a near miss of a name.
    pub(super) fn settings(&self, context: &Context) -> Result<Settings, Failure> {
        let mut settings = context.settings()?.clone();
        settings.check()?;
        variables::check()?;

        let flags = [
            (
                "storage.gc",
                "--enable-gc",
                self.enable_gc.map(|on| on.to_string()),
            ),
            ("api.workers", "--workers", self.workers.clone()),
            ("gateway.address", "--gateway", self.gateway.clone()),
            ("network.profile", "--profile", self.profile.clone()),
            (
                "api.max_body",
                "--max-body-mb",
                self.max_body_mb
                    .map(|mib| (mib * f64::from(1 << 20)).ceil().to_string()),
            ),
            (
                "api.heartbeat_interval",
                "--heartbeat-interval",
                self.heartbeat_interval.clone(),
            ),
            (
                "api.drain_timeout",
                "--worker-restart-timeout",
                self.worker_restart_timeout.clone(),
            ),
            (
                "logging.level",
                "--log-level",
                self.level().map(|level| level.to_string()),
            ),
        ];

        for (name, flag, text) in flags {
            if let Some(text) = text {
                settings.read_flag(name, flag, &text)?;
            }
        }
        settings.apply_preset()?;
        Ok(settings)
    }

    pub(super) fn config(&self, context: &Context) -> Result<Config, Failure> {
        let mut config = context.config()?;

        if let Some(api) = &self.api {
            config.api = address::api_listen(api)?;
        }
        if let Some(host) = &self.host {
            let resolve = |_| address::api_listen(&format!("{host}:0")).map(|address| address.ip());
            config.api.set_ip(host.parse().or_else(resolve)?);
        }
        config.api.set_port(self.port.unwrap_or(config.api.port()));

        if !self.swarm.is_empty() {
            config.swarm = Some(
                self.swarm
                    .iter()
                    .map(|text| address::swarm(text))
                    .collect::<Result<_, _>>()?,
            );
        }
        config.dht_namespace = self.dht_namespace.clone().or(config.dht_namespace);
        config.kad_protocol()?;

        if !self.join.is_empty() {
            config.join_addresses = self
                .join
                .iter()
                .map(|text| address::member(text))
                .collect::<Result<_, _>>()?;
        }
        Ok(config)
    }
}
