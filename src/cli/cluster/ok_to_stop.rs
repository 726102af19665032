//! `cluster ok-to-stop`: tells whether the cluster can do without some members.

use std::time::Duration;

use clap::Args;

use ipfs_kit_base::time;
use ipfs_kit_client::{Client, routes};
use ipfs_kit_server::http::rest::ok_to_stop::{OkToStopReply, OkToStopRequest};

use crate::cli::{
    Context, Failure, output::printable::printable, schema::json_help,
    tasks::task::with_waiting_line,
};

/// The pause between two checks with `--wait`.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Args, Debug)]
#[command(after_help = json_help::<OkToStopReply>("\
Exits with 1 unless the members run no task, the masters keep their majority, and every pin of the
cluster and every task's result stays readable. The check reserves nothing, so name all members that
will be down together.

Examples:
  ipfs-kit cluster ok-to-stop worker-1 worker-2
  ipfs-kit cluster drain worker-1 && ipfs-kit cluster ok-to-stop worker-1 --wait
  ipfs-kit cluster ok-to-stop worker-1 --destroy"))]
pub(crate) struct OkToStopArgs {
    /// Name, peer ID or node ID of a master or worker
    #[arg(value_name = "MEMBER", required = true)]
    members: Vec<String>,
    /// Also check that their disks can be wiped: pins and results must have all copies on other
    /// members, and they must have no local pins, files or keys of their own
    #[arg(long)]
    destroy: bool,
    /// Repeat the check until it succeeds, or until `--timeout`
    #[arg(long)]
    wait: bool,
}

pub(super) async fn run(
    args: OkToStopArgs,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let action = if args.destroy { "destroy" } else { "stop" };
    let members = args.members.join(", ");

    let request = OkToStopRequest {
        members: args.members,
        destroy: args.destroy,
    };
    let check = || client.post(routes::CLUSTER_OK_TO_STOP, &request);
    let began = time::now();
    let mut reply = with_waiting_line(context, "the members' answers", check()).await?;

    if args.wait && !reply.ok {
        for reason in &reply.reasons {
            context.note(&format!("waiting: {}", printable(reason)));
        }

        let limit = context.timeout_or(None).unwrap_or(Duration::MAX);
        while !reply.ok && began.elapsed() < limit {
            tokio::time::sleep(CHECK_INTERVAL).await;
            reply = check().await?;
        }
    }

    if reply.ok {
        return context.show(&reply, || format!("ok to {action} {members}"));
    }

    let reasons: Vec<_> = reply
        .reasons
        .iter()
        .map(|reason| printable(reason).to_string())
        .collect();
    context.show(&reply, || reasons.join("\n"))?;
    Err(Failure::new(format!(
        "it is not safe to {action} {members}. For a reason that names no remedy, start any members \
         that are down, move copies with `ipfs-kit cluster drain`, or add masters: three survive \
         the loss of one"
    )))
}
