//! `cluster gc`: collects garbage on all masters and workers.

use serde_json::json;

use super::names::Names;
use crate::{
    cli::{
        Context, Failure,
        output::{bytes, printable::printable},
        tasks::task::with_waiting_line,
    },
    http::{
        Client,
        rest::cluster_gc::{ClusterGcReply, CollectedMember},
    },
};

pub async fn run(client: &Client, context: &Context) -> Result<(), Failure> {
    // A collection can take long, so only an explicit `--timeout` limits it.
    let gc_client = client.clone().with_timeout(context.timeout_or(None));
    let body = json!({});
    let collecting = gc_client.post_json::<ClusterGcReply>("/api/v1/cluster/gc", &body);
    let reply = with_waiting_line(context, "the members' collections", collecting).await?;

    let names = Names::read(client).await;
    context.show(&reply, || {
        let lines: Vec<_> = reply.members.iter().map(line).collect();
        names.annotate(&lines.join("\n"))
    })?;
    if reply.failed.is_empty() {
        return Ok(());
    }

    let total = reply.members.len() + reply.failed.len();
    let mut message = format!(
        "failed to collect garbage on {} of {total} members:",
        reply.failed.len()
    );
    for member in &reply.failed {
        message.push_str(&format!(
            "\n  {}: {}",
            names.annotate(&member.peer),
            printable(&member.error)
        ));
    }
    Err(Failure::new(message))
}

fn line(member: &CollectedMember) -> String {
    format!(
        "{} freed {}, {} used",
        member.peer,
        bytes(member.freed_bytes),
        bytes(member.used_bytes)
    )
}
