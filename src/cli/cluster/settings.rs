//! `cluster config`: the settings of the cluster, their changes, and the masters' votes on them.

use clap::Subcommand;

use ipfs_kit_base::time;
use ipfs_kit_client::{Client, routes};
use ipfs_kit_cluster::view::ShownState;
use ipfs_kit_config::{LIVE, cluster_keys, keys};
use ipfs_kit_server::http::{
    model::{HistoryReply, ProposalReply, RollbackReply, SettingReply, SettingsReply},
    rest::cluster_config::{RollbackRequest, SettingRequest, VoteRequest},
};

use crate::cli::{Context, Failure, json_help, tasks::task::with_waiting_line};

/// The subcommands of `cluster config`. Those that change something need a master's daemon.
#[derive(Subcommand, Debug)]
pub(crate) enum ClusterConfigCommand {
    /// Show the settings of the cluster
    #[command(after_help = json_help::<SettingsReply>("Examples:
  ipfs-kit cluster config show"))]
    #[command(aliases = ["ls", "list"])]
    Show,
    /// Change a setting on all members at once
    #[command(after_help = json_help::<SettingReply>("\
Besides the cluster's own settings, you can set those of `ipfs-kit config show` that are numbers,
sizes, durations or booleans, except `import.*`. A member's own file, environment and flags take
precedence.

Examples:
  ipfs-kit cluster config set pins.max_copies 4
  ipfs-kit cluster config set pins.copy_rate 50MiB
  ipfs-kit cluster config set storage.gc_interval 30m
  ipfs-kit cluster config set storage.gc_interval default"))]
    Set {
        /// Name of the setting
        key: String,
        /// New value, or `default`
        value: String,
    },
    /// Propose a value to the other masters; it takes effect once a majority agrees
    #[command(after_help = json_help::<ProposalReply>("\
In a cluster with several masters, guarded settings can be changed only by a proposal.

Examples:
  ipfs-kit cluster config propose pins.min_copies 2"))]
    Propose {
        /// Name of the setting
        key: String,
        /// New value, or `default`
        value: String,
    },
    /// Cast this master's vote on a proposal
    #[command(after_help = json_help::<ProposalReply>("Examples:
  ipfs-kit cluster config vote 1
  ipfs-kit cluster config vote 1 --against"))]
    Vote {
        /// Number of the proposal, from `cluster config show`
        proposal: u64,
        /// Vote against the proposal
        #[arg(long)]
        against: bool,
    },
    /// Show the latest changes and the masters that made them
    #[command(after_help = json_help::<HistoryReply>("Examples:
  ipfs-kit cluster config history"))]
    History,
    /// Restore the values of an earlier revision
    #[command(after_help = json_help::<RollbackReply>("Examples:
  ipfs-kit cluster config rollback 1"))]
    Rollback {
        /// Revision from `cluster config history`; 0 is the state before the first change
        revision: u64,
    },
}

/// Whether `name` is a node setting that the cluster can set for all members.
fn is_member_setting(name: &str) -> bool {
    cluster_keys().iter().any(|key| key.name == name)
}

/// When a privacy setting is turned on, warns about the unreachable members that cannot apply it
/// yet.
async fn warn_of_absent_members(key: &str, value: Option<u64>, client: &Client, context: &Context) {
    if !key.starts_with("cluster.private") || value != Some(1) {
        return;
    }

    let Ok(status) = super::status::read(client, context).await else {
        return;
    };
    for absent in status
        .members
        .iter()
        .filter(|one| ShownState::parse(&one.member.state).is_some_and(ShownState::is_unresponsive))
    {
        context.note(&format!(
            "warning: {} does not answer; it serves every peer until it runs this release and \
             reaches the leader",
            absent.member.peer
        ));
    }
}

/// A value as users write it, such as 10MiB.
fn format_value(key: &str, value: u64) -> String {
    let value_of_member = keys::find(key)
        .filter(|_| is_member_setting(key))
        .and_then(|key| key.shape.value(value));
    value_of_member.map_or_else(|| value.to_string(), |value| value.to_string())
}

fn line(setting: &SettingReply) -> String {
    let origin = setting
        .revision
        .map_or("default".into(), |revision| format!("revision {revision}"));
    let guarded = if setting.guarded { ", guarded" } else { "" };
    let is_unset = setting.revision.is_none() && is_member_setting(&setting.key);
    let value = if is_unset {
        "each member's own".into()
    } else {
        format_value(&setting.key, setting.value)
    };

    format!(
        "{} {value} ({origin}{guarded}): {}",
        setting.key, setting.about
    )
}

fn proposal(reply: &ProposalReply) -> String {
    let ProposalReply {
        proposal,
        key,
        value,
        agree,
        disagree,
        state,
        ..
    } = reply;
    let votes = format!("{} for it, {} against", agree.len(), disagree.len());
    format!(
        "proposal {proposal}: {key} {} ({state}, {votes})",
        value.map_or("default".into(), |value| format_value(key, value))
    )
}

fn lines(settings: &[SettingReply]) -> String {
    settings.iter().map(line).collect::<Vec<_>>().join("\n")
}

fn settings_text(reply: &SettingsReply) -> String {
    let proposals: String = reply
        .proposals
        .iter()
        .map(|open| format!("\n{}", proposal(open)))
        .collect();
    lines(&reply.settings) + &proposals
}

fn history(reply: &HistoryReply) -> String {
    let value = |key: &str, value: Option<u64>| {
        value.map_or("default".into(), |value| format_value(key, value))
    };
    let mut lines = Vec::new();
    for change in &reply.changes {
        for setting in &change.settings {
            let before = value(&setting.key, setting.before);
            let after = value(&setting.key, setting.after);
            let at = time::utc(change.time_ms);
            lines.push(format!(
                "{} {at} (node {}) {}: {before} -> {after}",
                change.revision, change.node, setting.key
            ));
        }
    }

    if lines.is_empty() {
        "no setting was changed yet".into()
    } else {
        lines.join("\n")
    }
}

pub(super) async fn run(
    command: ClusterConfigCommand,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let log = "the cluster's log";

    match command {
        ClusterConfigCommand::Show => {
            let reading = client.call(routes::CLUSTER_CONFIG, &[]);
            let reply = with_waiting_line(context, "the leader's answer", reading).await?;
            context.show(&reply, || settings_text(&reply))
        }
        ClusterConfigCommand::Set { key, value } => {
            let body = SettingRequest { key, value };
            let reply: SettingReply =
                with_waiting_line(context, log, client.post(routes::CLUSTER_CONFIG_SET, &body))
                    .await?;
            context.show(&reply, || line(&reply))?;

            warn_of_absent_members(&reply.key, Some(reply.value), client, context).await;
            if is_member_setting(&reply.key) && !LIVE.contains(&reply.key.as_str()) {
                context.note("note: each member applies this setting when its daemon restarts");
            }
            Ok(())
        }
        ClusterConfigCommand::Propose { key, value } => {
            let body = SettingRequest { key, value };
            let proposing = client.post(routes::CLUSTER_CONFIG_PROPOSE, &body);
            let reply: ProposalReply = with_waiting_line(context, log, proposing).await?;
            warn_of_absent_members(&reply.key, reply.value, client, context).await;
            context.show(&reply, || proposal(&reply))
        }
        ClusterConfigCommand::Vote {
            proposal: number,
            against,
        } => {
            let body = VoteRequest {
                proposal: number,
                agree: !against,
            };
            let voting = client.post(routes::CLUSTER_CONFIG_VOTE, &body);
            let reply: ProposalReply = with_waiting_line(context, log, voting).await?;
            warn_of_absent_members(&reply.key, reply.value, client, context).await;
            context.show(&reply, || proposal(&reply))
        }
        ClusterConfigCommand::History => {
            let reading = client.call(routes::CLUSTER_CONFIG_HISTORY, &[]);
            let reply = with_waiting_line(context, "the leader's answer", reading).await?;
            context.show(&reply, || history(&reply))
        }
        ClusterConfigCommand::Rollback { revision } => {
            let body = RollbackRequest { revision };
            let restoring = client.post(routes::CLUSTER_CONFIG_ROLLBACK, &body);
            let reply: RollbackReply = with_waiting_line(context, log, restoring).await?;
            context.show(&reply, || lines(&reply.settings))
        }
    }
}
