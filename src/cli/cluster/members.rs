//! The subcommands of `cluster` that change its members.

use clap::Subcommand;
use serde_json::json;

use super::names::Names;
use crate::{
    base::Role,
    cli::{Context, Failure, json_help, tasks::task::with_waiting_line},
    config::RoleChoice,
    http::{
        Client,
        model::{ChangedMember, LeaderReply, LeaveReply},
    },
};

/// Changes of the cluster's members. All but `leave` need a master's daemon.
#[derive(Subcommand, Debug)]
pub enum MemberCommand {
    /// Stop giving tasks to a member, as before maintenance or its removal
    #[command(after_help = json_help::<ChangedMember>("A drained master also gives up its vote as soon as another one can take it.

Examples:
  ipfs-kit cluster drain 12D3Koo..."))]
    Drain {
        /// Name, peer ID or node ID of the member
        #[arg(value_name = "MEMBER")]
        member: String,
    },
    /// Give tasks to a drained member again
    #[command(after_help = json_help::<ChangedMember>("Examples:
  ipfs-kit cluster undrain 12D3Koo..."))]
    Undrain {
        /// Name, peer ID or node ID of the member
        #[arg(value_name = "MEMBER")]
        member: String,
    },
    /// End the membership of a node, running or lost
    #[command(after_help = json_help::<ChangedMember>("Its tasks run elsewhere. To be a member again, it joins with a new token.
A lost member is removed even if it has the only copy of a pin: keep its repo while 'cluster pin ls --state under-replicated' lists any.
Leechers are in no list: 'task status ID' shows the peer ID of a task's author.

Examples:
  ipfs-kit cluster remove 12D3Koo..."))]
    Remove {
        /// Name, peer ID or node ID of the member
        #[arg(value_name = "MEMBER")]
        member: String,
        /// Remove it although it has the only copy of a pin, or is a leecher that does not answer
        #[arg(long)]
        force: bool,
    },
    /// Give a running member another role
    #[command(after_help = json_help::<ChangedMember>("It keeps its content and gets a new node ID.

Examples:
  ipfs-kit cluster set-role 12D3Koo... master"))]
    SetRole {
        /// Name, peer ID or node ID of the member
        #[arg(value_name = "MEMBER")]
        member: String,
        /// Its new role: master, worker or leecher
        #[arg(value_parser = |text: &str| text.parse().map(RoleChoice::Plain))]
        role: RoleChoice,
    },
    /// Let another master lead, as before maintenance of the leader
    #[command(after_help = json_help::<LeaderReply>("Examples:
  ipfs-kit cluster transfer-leader
  ipfs-kit cluster transfer-leader 12D3Koo..."))]
    TransferLeader {
        /// Name, peer ID or node ID of the next leader [default: the master that answers first]
        #[arg(value_name = "MEMBER")]
        member: Option<String>,
    },
    /// End this node's own membership; its copies become its own pins
    #[command(after_help = json_help::<LeaveReply>("Examples:
  ipfs-kit cluster leave"))]
    Leave {
        /// Leave although this is the only master, which ends the cluster, or has the only copy of a pin
        #[arg(long)]
        force: bool,
    },
}

pub async fn run(command: MemberCommand, client: &Client, context: &Context) -> Result<(), Failure> {
    let (route, body) = match &command {
        MemberCommand::Drain { member } => ("/api/v1/cluster/drain", json!({"member": member})),
        MemberCommand::Undrain { member } => ("/api/v1/cluster/undrain", json!({"member": member})),
        MemberCommand::Remove { member, force } => {
            ("/api/v1/cluster/remove", json!({"member": member, "force": force}))
        }
        MemberCommand::SetRole { member, role } => {
            ("/api/v1/cluster/set-role", json!({"member": member, "role": role.role()}))
        }
        MemberCommand::TransferLeader { member } => ("/api/v1/cluster/transfer-leader", json!({"member": member})),
        MemberCommand::Leave { force } => ("/api/v1/cluster/leave", json!({"force": force})),
    };
    // Before a removal, which takes the name along.
    let names = Names::read(client).await;
    let warn = |warning: &Option<String>| warning.iter().for_each(|text| context.note(&format!("warning: {text}")));
    match command {
        MemberCommand::TransferLeader { .. } => {
            let reply: LeaderReply =
                with_waiting_line(context, "another leader", client.post_json(route, &body)).await?;
            context.show(&reply, || names.annotate(&format!("{} leads", reply.leader)))
        }
        MemberCommand::Leave { .. } => {
            let reply: LeaveReply =
                with_waiting_line(context, "the end of the membership", client.post_json(route, &body)).await?;
            warn(&reply.warning);
            context.show(&reply, || format!("left cluster {}", reply.cluster))
        }
        _ => {
            let reply: ChangedMember =
                with_waiting_line(context, "the cluster's log", client.post_json(route, &body)).await?;
            warn(&reply.warning);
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
