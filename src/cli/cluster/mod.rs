//! `cluster`: creates a cluster, shows its state, makes tokens and changes its members.

mod backups;
mod gc;
mod invitation;
mod leechers;
mod members;
pub(super) mod names;
mod ok_to_stop;
pub(super) mod pins;
mod recovery;
mod rekey;
mod secret;
mod settings;
mod status;
mod usage;

use std::{collections::BTreeSet, io::IsTerminal, time::Duration};

use clap::{Args, Subcommand, ValueEnum};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::json;

use ipfs_kit_base::{Role, time};
use ipfs_kit_client::{Client, routes};
use ipfs_kit_config::{RoleChoice, duration};
use ipfs_kit_net::Privacy;
use ipfs_kit_server::http::{
    model::{
        AlertsReply, ClusterResources, ListedToken, MemberReply, MemberResourcesReply, TokenReply,
        TokenRequest, TokensReply,
    },
    rest::{
        cluster::{InitRequest, RevokeRequest},
        leechers::ListedLeecher,
        member_names::{Named, NamedStatus},
    },
};

use self::{
    members::MemberCommand, names::Names, pins::ClusterPinCommand, recovery::RecoveryCommand,
    settings::ClusterConfigCommand,
};
use super::{
    args::Format,
    output::{Context, Failure, bytes, printable::printable},
    reach::{self, Need},
    schema::json_help,
    tasks::task::with_waiting_line,
};

/// How often `alerts --watch` polls. The leader checks for problems at the same interval.
const ALERTS_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Creates a cluster, shows its state, makes join tokens and changes its members.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit cluster init                          on the first machine, where 'ipfs-kit daemon' runs
  ipfs-kit cluster token create --role worker    prints TOKEN
  ipfs-kit daemon --join ADDR --token TOKEN      on the machine that is to join
  ipfs-kit cluster status                        on any of them")]
pub(super) struct ClusterArgs {
    #[command(subcommand)]
    pub command: ClusterCommand,
}

/// The subcommands of `cluster`.
#[derive(Subcommand, Debug)]
pub(super) enum ClusterCommand {
    /// Create a cluster with the running daemon as its first master
    #[command(after_help = json_help::<NamedStatus>("Examples:
  ipfs-kit cluster init
  ipfs-kit cluster init --public         serve Kubo and other peers
  ipfs-kit cluster init --timing wan     masters far apart"))]
    Init {
        /// Raft timeouts, to suit the latency between the masters
        #[arg(long, value_enum, default_value_t = TimingName::Lan)]
        timing: TimingName,
        /// Serve content to any peer that knows its CID
        #[arg(long, conflicts_with = "private")]
        public: bool,
        /// Serve content to members only, which is the default
        #[arg(long)]
        private: bool,
    },
    /// Generate a secret with which nodes create and join a cluster automatically
    Secret(secret::SecretArgs),
    /// Show the leader and the members
    #[command(after_help = json_help::<NamedStatus>("Examples:
  ipfs-kit cluster status
  ipfs-kit cluster status --format json | jq -r .leader"))]
    Status {
        /// Exit with 1 unless the cluster is healthy
        #[arg(long)]
        check: bool,
    },
    /// Show problems that need an operator, and when they began
    #[command(after_help = json_help::<AlertsReply>("\
The leader also logs alerts, and `/metrics` counts them as `cluster_alerts`.

Examples:
  ipfs-kit cluster alerts"))]
    Alerts {
        /// Print the alerts again whenever one opens or closes, until Ctrl-C
        #[arg(long)]
        watch: bool,
    },
    /// Show the load, memory and disk space of masters and workers
    #[command(after_help = json_help::<ClusterResources>("Examples:
  ipfs-kit cluster resources
  ipfs-kit cluster resources --role worker"))]
    Resources,
    /// List the masters, workers and leechers
    #[command(after_help = json_help::<PeersOutput>("Examples:
  ipfs-kit cluster peers
  ipfs-kit cluster peers --role master"))]
    #[command(aliases = ["ls", "list"])]
    Peers,
    /// Show the bytes that the cluster keeps, by owner and by member
    #[command(after_help = json_help::<usage::UsageReply>("\
Each root counts in full, so roots that share blocks take less disk space than their sum.

Examples:
  ipfs-kit cluster usage"))]
    Usage,
    /// Check that members can be stopped, or their disks destroyed
    OkToStop(ok_to_stop::OkToStopArgs),
    #[command(flatten)]
    Members(MemberCommand),
    #[command(flatten)]
    Recovery(RecoveryCommand),
    /// Pin content in the cluster, with copies on several members
    #[command(after_help = "Examples:
  ipfs-kit cluster pin add CID --wait")]
    Pin {
        #[command(subcommand)]
        command: ClusterPinCommand,
    },
    /// Collect garbage on all masters and workers; needs a master's daemon
    #[command(after_help = json_help::<gc::GcOutput>("\
Runs `repo gc` on each member, so it also removes content that users have added or fetched there
without pinning it. Exits with 1 if it fails on any member.

Examples:
  ipfs-kit cluster gc --dry-run
  ipfs-kit cluster gc"))]
    Gc(gc::GcArgs),
    /// Show and change settings of the whole cluster
    #[command(after_help = "Examples:
  ipfs-kit cluster config show")]
    Config {
        #[command(subcommand)]
        command: ClusterConfigCommand,
    },
    /// Create, list and revoke join tokens
    #[command(after_help = "Examples:
  ipfs-kit cluster token create --role worker")]
    Token {
        #[command(subcommand)]
        command: TokenCommand,
    },
}

/// The subcommands of `cluster token`.
#[derive(Subcommand, Debug)]
pub(super) enum TokenCommand {
    /// Create a token for joining the cluster; needs a master's daemon
    #[command(after_help = json_help::<TokenReply>("Examples:
  ipfs-kit cluster token create --role worker
  ipfs-kit cluster token create --role master --ttl 1h"))]
    Create {
        /// Role of the joining node: master, worker or leecher
        #[arg(long, value_name = "ROLE")]
        role: RoleChoice,
        /// How long the token is valid
        #[arg(long, default_value = "24h", value_name = "TIME", value_parser = duration::parse)]
        ttl: Duration,
    },
    /// List the tokens that have not expired, without their secrets
    #[command(after_help = json_help::<TokensReply>("Examples:
  ipfs-kit cluster token ls"))]
    #[command(name = "ls")]
    List,
    /// Revoke a token; nodes that joined with it stay members
    #[command(after_help = json_help::<ListedToken>("Examples:
  ipfs-kit cluster token revoke TOKEN"))]
    Revoke {
        /// The token, or its ID from `cluster token ls`
        #[arg(value_name = "TOKEN")]
        token: String,
    },
}

/// The values of `--timing`.
#[derive(ValueEnum, Debug, Clone, Copy)]
pub(super) enum TimingName {
    /// Short timeouts, which grow with the round trip between masters
    Lan,
    /// Timeouts five times as long, and longer leases on tasks
    Wan,
}

#[derive(Serialize, JsonSchema)]
struct PeersOutput {
    peers: Vec<ClusterPeer>,
    leechers: Vec<ListedLeecher>,
}

#[derive(Serialize, JsonSchema)]
struct ClusterPeer {
    /// Peer ID of a master or worker, including lost ones
    id: String,
    /// The member's `node.name`; null until it has reported one
    name: Option<String>,
    /// Node ID in the cluster
    node: String,
    /// `master` or `worker`
    #[schemars(with = "String")]
    role: Role,
    /// `alive`, `suspect`, `lost` or `draining`
    state: String,
    /// Whether the member votes in Raft
    voter: bool,
    /// Known multiaddresses on which the member listens
    addresses: Vec<String>,
}

pub(super) async fn run(args: ClusterArgs, context: &Context) -> Result<(), Failure> {
    // These subcommands can run without a daemon.
    if let ClusterCommand::Recovery(command) = args.command {
        return recovery::run(command, context).await;
    }
    if let ClusterCommand::Secret(args) = &args.command {
        return secret::run(args, context);
    }
    if let ClusterCommand::Members(MemberCommand::Leave { force }) = args.command {
        return members::leave(force, context).await;
    }

    let node = reach::node(context, Need::Daemon).await?;
    let client = node.client();
    let listed = |role: Role| context.common.role.is_none_or(|only| only.role() == role);

    match args.command {
        ClusterCommand::Init {
            timing,
            public,
            private,
        } => {
            let is_private = (public || private).then_some(private);
            init(timing, is_private, client, context).await
        }
        ClusterCommand::OkToStop(args) => ok_to_stop::run(args, client, context).await,
        ClusterCommand::Gc(args) => gc::run(args, client, context).await,
        ClusterCommand::Status { check } => status::run(check, client, context).await,
        ClusterCommand::Usage => usage::run(client, context).await,
        ClusterCommand::Peers => {
            let mut status = status::read(client, context).await?;
            status.members.retain(|one| listed(one.member.role));
            let leechers = match context.common.role.map(RoleChoice::role) {
                None => leechers::read_or_note(&status, client, context).await,
                Some(Role::Leecher) => leechers::read(client).await?,
                Some(_) => Vec::new(),
            };
            let output = PeersOutput::new(status.members, leechers);
            output.show(context)
        }
        ClusterCommand::Members(command) => members::run(command, client, context).await,
        ClusterCommand::Recovery(_) | ClusterCommand::Secret(_) => Ok(()),
        ClusterCommand::Pin { command } => pins::pin(command, client, context).await,
        ClusterCommand::Config { command } => settings::run(command, client, context).await,
        ClusterCommand::Resources => {
            let reading = client.call(routes::CLUSTER_RESOURCES, &[]);
            let mut output: ClusterResources =
                with_waiting_line(context, "the leader's answer", reading).await?;
            output.members.retain(|member| listed(member.role));
            context.show(&output, || {
                output
                    .members
                    .iter()
                    .map(resources)
                    .collect::<Vec<_>>()
                    .join("\n")
            })
        }
        ClusterCommand::Alerts { watch } => {
            let reading = client.call(routes::CLUSTER_ALERTS, &[]);
            let output: AlertsReply =
                with_waiting_line(context, "the leader's answer", reading).await?;
            let names = Names::read(client).await;
            context.show(&output, || names.substitute(&alerts(&output)))?;
            if watch {
                watch_alerts(client, context, output).await
            } else {
                Ok(())
            }
        }
        ClusterCommand::Token { command } => run_token(command, client, context).await,
    }
}

async fn init(
    timing: TimingName,
    is_private: Option<bool>,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let timing = match timing {
        TimingName::Lan => "lan",
        TimingName::Wan => "wan",
    };
    let request = InitRequest {
        timing: Some(timing.into()),
        private: is_private,
    };

    let founding = client.post(routes::CLUSTER_INIT, &request);
    with_waiting_line(context, "the cluster's log", founding).await?;

    let created = status::read(client, context).await?;
    let readers = if created.privacy == Privacy::Private {
        "it is private: only members read its content"
    } else {
        "it is public: any peer that knows a CID reads its content"
    };
    context.show(&created, || {
        format!(
            "cluster {} created; this node is its first master\n\
             {readers}\n\
             to add nodes: ipfs-kit cluster token create --role worker",
            created.cluster
        )
    })
}

async fn run_token(
    command: TokenCommand,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    match command {
        TokenCommand::List => {
            let reading = client.call(routes::CLUSTER_TOKENS, &[]);
            let output: TokensReply =
                with_waiting_line(context, "the leader's answer", reading).await?;
            context.show(&output, || {
                output
                    .tokens
                    .iter()
                    .map(token)
                    .collect::<Vec<_>>()
                    .join("\n")
            })
        }
        TokenCommand::Revoke { token: text } => {
            let body = RevokeRequest { token: text };
            let revoking = client.post(routes::CLUSTER_TOKEN_REVOKE, &body);
            let output: ListedToken =
                with_waiting_line(context, "the cluster's log", revoking).await?;
            context.show(&output, || token(&output))
        }
        TokenCommand::Create { role, ttl } => {
            let request = TokenRequest {
                role: role.role(),
                ttl_seconds: Some(ttl.as_secs()),
            };
            let token =
                with_waiting_line(context, "a token", client.token_create(&request)).await?;
            context.show(&token, || token.token.clone())?;

            // A script that captures the token must not find it in its log.
            let is_shown = std::io::stdout().is_terminal();
            let word = if is_shown { &token.token } else { "TOKEN" };
            if context.common.format == Format::Text {
                context.note(&invitation::text(request.role, word, client).await);
            }
            Ok(())
        }
    }
}

/// Prints the alerts whenever the set of open ones differs from `shown`. Errors, as during an
/// election, do not end it.
async fn watch_alerts(
    client: &Client,
    context: &Context,
    mut shown: AlertsReply,
) -> Result<(), Failure> {
    let open = |reply: &AlertsReply| -> BTreeSet<_> {
        reply
            .alerts
            .iter()
            .map(|alert| (alert.name.clone(), alert.peer.clone()))
            .collect()
    };

    loop {
        tokio::time::sleep(ALERTS_POLL_INTERVAL).await;
        match client.call(routes::CLUSTER_ALERTS, &[]).await {
            Ok(now) if open(&now) == open(&shown) => {}
            Ok(now) => {
                shown = now;
                let names = Names::read(client).await;
                context.show(&shown, || {
                    format!("\n{}", names.substitute(&alerts(&shown)))
                })?;
            }
            Err(error) => context.note(&error.to_string()),
        }
    }
}

fn alerts(reply: &AlertsReply) -> String {
    if reply.alerts.is_empty() {
        return "no alerts".into();
    }

    let lines = reply
        .alerts
        .iter()
        .map(|alert| format!("since {}: {}", time::utc(alert.since_ms), alert.message));
    lines.collect::<Vec<_>>().join("\n")
}

fn resources(member: &MemberResourcesReply) -> String {
    let MemberResourcesReply {
        peer,
        role,
        tasks,
        load,
        cores,
        memory_free,
        disk_free,
        disk_trend,
        ..
    } = member;
    let trend = disk_trend.map(|trend| {
        let sign = if trend < 0 { '-' } else { '+' };
        format!(" ({sign}{} an hour)", bytes(trend.unsigned_abs()))
    });
    let labels: String = member
        .labels
        .iter()
        .map(|label| format!(", {}", printable(label)))
        .collect();

    format!(
        "{peer} {role}: {tasks} tasks, load {load:.2} of {cores}, memory {} free, \
         disk {} free{}{labels}{}",
        bytes(*memory_free),
        bytes(*disk_free),
        trend.unwrap_or_default(),
        suffix(member.name.as_deref())
    )
}

/// Formats a member's name for the end of a line.
fn suffix(name: Option<&str>) -> String {
    name.map(|name| format!(" ({})", printable(name)))
        .unwrap_or_default()
}

fn token(token: &ListedToken) -> String {
    let state = if token.revoked {
        "revoked, expires"
    } else {
        "expires"
    };
    format!(
        "{} {} {state} {}",
        token.id,
        token.role,
        time::utc(token.expires_ms)
    )
}

impl PeersOutput {
    fn new(members: Vec<Named<MemberReply>>, leechers: Vec<ListedLeecher>) -> Self {
        let peer = |Named { name, member }: Named<MemberReply>| ClusterPeer {
            id: member.peer,
            name,
            node: member.node,
            role: member.role,
            state: member.state,
            voter: member.voter,
            addresses: member.addresses,
        };
        PeersOutput {
            peers: members.into_iter().map(peer).collect(),
            leechers,
        }
    }

    fn show(&self, context: &Context) -> Result<(), Failure> {
        if context.common.format != Format::Table {
            return context.show(self, || self.text());
        }

        // The lists have different columns, so each gets a table.
        if !self.peers.is_empty() {
            context.show(&json!({"peers": self.peers}), String::new)?;
        }
        if !self.leechers.is_empty() {
            context.show(&json!({"leechers": self.leechers}), String::new)?;
        }
        Ok(())
    }

    fn text(&self) -> String {
        let line = |peer: &ClusterPeer| {
            let ClusterPeer {
                id,
                role,
                state,
                voter,
                addresses,
                ..
            } = peer;
            let voter = if *voter { " voter" } else { "" };
            format!("  {id} {role} {state}{voter} {}", addresses.join(" "))
                .trim_end()
                .to_owned()
                + &suffix(peer.name.as_deref())
        };
        let leechers = self.leechers.iter().map(|leecher| {
            format!(
                "  {}{}",
                leechers::describe(leecher),
                suffix(leecher.name.as_deref())
            )
        });
        Vec::from_iter(self.peers.iter().map(line).chain(leechers)).join("\n")
    }
}
