//! The subcommands of `cluster` that change its members.

use clap::Subcommand;
use serde_json::json;

use super::{names::Names, rekey};
use crate::{
    base::Role,
    cli::{
        Context, Failure, Need, json_help, output::follow, reach, tasks::task::with_waiting_line,
    },
    config::RoleChoice,
    http::{
        Client,
        model::{ChangedMember, LeaderReply, LeaveReply},
        rest::rekey::RekeyReply,
    },
};

/// Changes of the cluster's members. All but `leave` need a master's daemon.
#[derive(Subcommand, Debug)]
pub enum MemberCommand {
    /// Stop assigning tasks to a member, for maintenance or before removing it
    #[command(after_help = json_help::<ChangedMember>("\
A drained master also gives up its vote as soon as another one can take it.

Examples:
  ipfs-kit cluster drain 12D3Koo..."))]
    Drain {
        /// Name, peer ID or node ID of the member
        #[arg(value_name = "MEMBER")]
        member: String,
    },
    /// Resume assigning tasks to a drained member
    #[command(after_help = json_help::<ChangedMember>("Examples:
  ipfs-kit cluster undrain 12D3Koo..."))]
    Undrain {
        /// Name, peer ID or node ID of the member
        #[arg(value_name = "MEMBER")]
        member: String,
    },
    /// Remove running or lost members from the cluster
    #[command(after_help = json_help::<ChangedMember>("\
A removed member's tasks run elsewhere, and its copies become local pins named `cluster`. It joins
again if it is started with a valid secret or token. Several members are removed in turn, with one
output each, until one fails. `cluster peers` lists all members, including leechers.

A lost member is removed even if it has the only copy of a pin: keep its repo while
`cluster pin ls --state under-replicated` lists any pins.

Removing a master revokes the join tokens that it created, but not its copy of the cluster's key:
`cluster rekey` replaces that.

Examples:
  ipfs-kit cluster rm 12D3Koo..."))]
    #[command(name = "rm")]
    Remove {
        /// Name, peer ID or node ID of each member
        #[arg(value_name = "MEMBER", required = true)]
        members: Vec<String>,
        /// Remove a member even if it has the only copy of a pin, or is an unreachable leecher
        #[arg(long)]
        force: bool,
    },
    /// Change the role of a running member
    #[command(after_help = json_help::<ChangedMember>("\
The member keeps its content and gets a new node ID.

Examples:
  ipfs-kit cluster set-role 12D3Koo... master"))]
    SetRole {
        /// Name, peer ID or node ID of the member
        #[arg(value_name = "MEMBER")]
        member: String,
        /// New role: master, worker or leecher
        #[arg(value_parser = |text: &str| text.parse().map(RoleChoice::Plain))]
        role: RoleChoice,
    },
    /// Transfer leadership to another master, for example before maintenance
    #[command(after_help = json_help::<LeaderReply>("Examples:
  ipfs-kit cluster transfer-leader
  ipfs-kit cluster transfer-leader 12D3Koo..."))]
    TransferLeader {
        /// Name, peer ID or node ID of the next leader [default: the master that answers first]
        #[arg(value_name = "MEMBER")]
        member: Option<String>,
    },
    /// Replace the cluster's key, to shut out a removed master
    #[command(after_help = json_help::<RekeyReply>("\
Pins, versions and copies stay where they are, and running members switch by themselves. The
cluster's ID changes, join tokens and the cluster secret end, and pubsub clients have to join again.
Every member that `cluster peers` lists stays one, so remove those that you do not know first.
Exits with 1 if a master or worker has not switched; it does when it reaches a master.

Examples:
  ipfs-kit cluster rekey --confirm"))]
    Rekey {
        /// Confirm that the ID, the join tokens and the secret may end
        #[arg(long)]
        confirm: bool,
    },
    /// Leave the cluster; this node keeps its copies as local pins
    #[command(after_help = json_help::<LeaveReply>("\
With `--force`, a worker or leecher needs neither a leader nor its own daemon.

Examples:
  ipfs-kit cluster leave"))]
    Leave {
        /// Leave even if this node has the only copy of a pin, or is the only master (which ends
        /// the cluster)
        #[arg(long)]
        force: bool,
    },
}

pub async fn run(
    command: MemberCommand,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let (route, body) = match &command {
        MemberCommand::Drain { member } => ("/api/v1/cluster/drain", json!({"member": member})),
        MemberCommand::Undrain { member } => ("/api/v1/cluster/undrain", json!({"member": member})),
        MemberCommand::Remove { members, force } => {
            return remove(members, *force, client, context).await;
        }
        MemberCommand::SetRole { member, role } => (
            "/api/v1/cluster/set-role",
            json!({"member": member, "role": role.role()}),
        ),
        MemberCommand::TransferLeader { member } => {
            ("/api/v1/cluster/transfer-leader", json!({"member": member}))
        }
        MemberCommand::Rekey { confirm } => return rekey::run(*confirm, client, context).await,
        MemberCommand::Leave { force } => return leave(*force, context).await,
    };

    let names = Names::read(client).await;
    match command {
        MemberCommand::TransferLeader { .. } => {
            let reply: LeaderReply =
                with_waiting_line(context, "another leader", client.post_json(route, &body))
                    .await?;
            context.show(&reply, || {
                names.annotate(&format!("{} leads", reply.leader))
            })
        }
        _ => {
            let reply: ChangedMember =
                with_waiting_line(context, "the cluster's log", client.post_json(route, &body))
                    .await?;
            warn(reply.warning.as_deref(), context);
            context.show(&reply, || match reply.role {
                // The state is that of its former membership: leechers have none.
                Role::Leecher if matches!(command, MemberCommand::SetRole { .. }) => {
                    names.annotate(&format!("{} {}", reply.peer, reply.role))
                }
                _ => names.annotate(&format!("{} {} {}", reply.peer, reply.role, reply.state)),
            })
        }
    }
}

pub async fn leave(force: bool, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, if force { Need::Repo } else { Need::Daemon }).await?;
    let body = json!({"force": force});
    let leaving = node.client().post_json("/api/v1/cluster/leave", &body);
    let left = with_waiting_line(context, "the end of the membership", leaving).await;
    node.close().await;

    let reply: LeaveReply = left?;
    warn(reply.warning.as_deref(), context);
    context.show(&reply, || format!("left cluster {}", reply.cluster))
}

async fn remove(
    members: &[String],
    force: bool,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    // The names are read first, because a removal deletes the member's name.
    let names = Names::read(client).await;

    for (done, member) in members.iter().enumerate() {
        let body = json!({"member": member, "force": force});
        let removing = client.post_json("/api/v1/cluster/remove", &body);
        let removed = with_waiting_line(context, "the cluster's log", removing).await;
        if removed.is_err() && members.len() > 1 {
            context.note(&format!(
                "stopped after {done} of {} members",
                members.len()
            ));
        }

        let reply: ChangedMember = removed?;
        warn(reply.warning.as_deref(), context);
        let text = || names.annotate(&format!("{} {} {}", reply.peer, reply.role, reply.state));
        if members.len() > 1 {
            follow::show(context, &reply, text)?;
        } else {
            context.show(&reply, text)?;
        }
    }

    context.note(
        "a removed node keeps its copies as its own pins, named 'cluster', and joins again if it \
         is started with a valid secret or token",
    );
    Ok(())
}

fn warn(warning: Option<&str>, context: &Context) {
    if let Some(text) = warning {
        context.note(&format!("warning: {text}"));
    }
}
