//! `cluster ok-to-stop`: tells whether the cluster can do without some members.

use clap::Args;

use crate::{
    cli::{
        Context, Failure, output::printable::printable, schema::json_help,
        tasks::task::with_waiting_line,
    },
    http::{
        Client,
        rest::ok_to_stop::{OkToStopReply, OkToStopRequest},
    },
};

#[derive(Args, Debug)]
#[command(after_help = json_help::<OkToStopReply>("\
Exits with 1 unless the masters keep their majority and every pin of the cluster stays readable. The
check reserves nothing, so name all members that will be down together.

Examples:
  ipfs-kit cluster ok-to-stop worker-1 worker-2
  ipfs-kit cluster ok-to-stop worker-1 --destroy"))]
pub struct OkToStopArgs {
    /// Name, peer ID or node ID of a master or worker
    #[arg(value_name = "MEMBER", required = true)]
    members: Vec<String>,
    /// Also check that their disks can be wiped: their pins must have all copies on other members
    #[arg(long)]
    destroy: bool,
}

pub async fn run(args: OkToStopArgs, client: &Client, context: &Context) -> Result<(), Failure> {
    let action = if args.destroy { "destroy" } else { "stop" };
    let members = args.members.join(", ");

    let request = OkToStopRequest {
        members: args.members,
        destroy: args.destroy,
    };
    let asking = client.post_json::<OkToStopReply>("/api/v1/cluster/ok-to-stop", &request);
    let reply = with_waiting_line(context, "the members' answers", asking).await?;

    if reply.ok {
        if request.destroy {
            context.note(
                "not checked: a member's own pins and files tree, and task results without \
                 `tasks.copy_results`",
            );
        }
        return context.show(&reply, || format!("ok to {action} {members}"));
    }

    let reasons: Vec<_> = reply
        .reasons
        .iter()
        .map(|reason| printable(reason).to_string())
        .collect();
    context.show(&reply, || reasons.join("\n"))?;
    Err(Failure::new(format!(
        "it is not safe to {action} {members}. Start any members that are down. Otherwise move \
         copies with `ipfs-kit cluster drain`, or add masters: three survive the loss of one"
    )))
}
