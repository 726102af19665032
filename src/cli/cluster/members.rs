//! The subcommands of `cluster` that change its members.

use futures::FutureExt;

use clap::Subcommand;

use ipfs_kit_base::Role;
use ipfs_kit_client::{Client, routes};
use ipfs_kit_config::RoleChoice;
use ipfs_kit_server::http::{
    model::{ChangedMember, LeaderReply, LeaveReply},
    rest::{
        members::{LeaderRequest, LeaveRequest, MemberRequest, RemoveRequest, RoleRequest},
        rekey::RekeyReply,
    },
};

use super::{names::Names, rekey};
use crate::cli::{
    Context, Failure, Need, json_help, output::follow, reach, tasks::task::with_waiting_line,
};

/// Changes of the cluster's members. All but `leave` need a master's daemon.
#[derive(Subcommand, Debug)]
pub(crate) enum MemberCommand {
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
again if it is started with a new token or a valid secret. Several members are removed in turn, with
one output each, until one fails. `cluster peers` lists all members, including leechers.

Removing a master revokes the join tokens that it created, but not its copy of the cluster's key:
`cluster rekey` replaces that.

Examples:
  ipfs-kit cluster rm 12D3Koo..."))]
    #[command(name = "rm")]
    Remove {
        /// Name, peer ID or node ID of each member
        #[arg(value_name = "MEMBER", required = true)]
        members: Vec<String>,
        /// Remove a member even if it has the only copy of a pin, or is an unreachable leecher that
        /// `cluster peers` does not list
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

pub(super) async fn run(
    command: MemberCommand,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let is_new_role = matches!(command, MemberCommand::SetRole { .. });
    let changing = match command {
        MemberCommand::Drain { member } => async {
            client
                .post(routes::CLUSTER_DRAIN, &MemberRequest { member })
                .await
        }
        .boxed(),
        MemberCommand::Undrain { member } => async {
            client
                .post(routes::CLUSTER_UNDRAIN, &MemberRequest { member })
                .await
        }
        .boxed(),
        MemberCommand::SetRole { member, role } => {
            let request = RoleRequest {
                member,
                role: role.role(),
            };
            async move { client.post(routes::CLUSTER_SET_ROLE, &request).await }.boxed()
        }
        MemberCommand::Remove { members, force } => {
            return remove(&members, force, client, context).await;
        }
        MemberCommand::TransferLeader { member } => {
            return transfer_leader(member, client, context).await;
        }
        MemberCommand::Rekey { confirm } => return rekey::run(confirm, client, context).await,
        MemberCommand::Leave { force } => return leave(force, context).await,
    };

    let names = Names::read(client).await;
    let reply = with_waiting_line(context, "the cluster's log", changing).await?;
    warn(reply.warning.as_deref(), context);
    context.show(&reply, || match reply.role {
        // The state is that of its former membership: leechers have none.
        Role::Leecher if is_new_role => names.annotate(&format!("{} {}", reply.peer, reply.role)),
        _ => names.annotate(&format!("{} {} {}", reply.peer, reply.role, reply.state)),
    })
}

async fn transfer_leader(
    member: Option<String>,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let names = Names::read(client).await;
    let request = LeaderRequest { member };
    let transferring = client.post(routes::CLUSTER_TRANSFER_LEADER, &request);
    let reply = with_waiting_line(context, "another leader", transferring).await?;
    context.show(&reply, || {
        names.annotate(&format!("{} leads", reply.leader))
    })
}

pub(super) async fn leave(force: bool, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, if force { Need::Repo } else { Need::Daemon }).await?;
    let body = LeaveRequest { force };
    let leaving = node.client().post(routes::CLUSTER_LEAVE, &body);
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
        let body = RemoveRequest {
            member: member.clone(),
            force,
        };
        let removing = client.post(routes::CLUSTER_REMOVE, &body);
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
         is started with a new token or a valid secret",
    );
    Ok(())
}

fn warn(warning: Option<&str>, context: &Context) {
    if let Some(text) = warning {
        context.note(&format!("warning: {text}"));
    }
}
