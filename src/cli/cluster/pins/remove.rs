//! `cluster pin rm`.

use clap::{Args, builder::NonEmptyStringValueParser};
use futures::{StreamExt, stream};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::json;

use super::{CONCURRENT_STATUS, change, find, status};
use crate::{
    base::Kind,
    cli::{Context, Failure, content::resolve::cid_of, output::printable::printable, tasks::task::with_waiting_line},
    http::{
        Client,
        client::ClientError,
        model::{ClusterPinsReply, ReplicasReply},
        rest::pin_catalog::EntryReply,
    },
    names::ContentPath,
};

const ROUTE: &str = "/api/v1/cluster/pins/rm";

#[derive(Args, Debug)]
pub struct RemoveArgs {
    /// Roots of what is pinned, or followed names
    #[arg(value_name = "CID[/PATH]", required_unless_present = "all")]
    cids: Vec<String>,
    /// Remove the pins of this owner
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    owner: Option<String>,
    /// Remove all pins of the owner
    #[arg(long, requires = "owner", conflicts_with = "cids")]
    all: bool,
}

#[derive(Serialize, JsonSchema)]
pub struct RemoveOutput {
    /// CIDs and followed names whose pins were removed; empty with --all
    removed: Vec<String>,
}

/// Removes pins, and fails afterwards if some were unknown. The route takes those silently, so that calls can be repeated.
pub async fn run(
    RemoveArgs { cids: arguments, owner, all }: RemoveArgs,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let (mut removed, mut cids) = (Vec::new(), Vec::new());
    if all {
        let _: ClusterPinsReply = client.post_json(ROUTE, &json!({"cids": [], "owner": owner, "all": true})).await?;
        return context.show(&RemoveOutput { removed }, || "the owner has no pins now".into());
    }
    for argument in arguments {
        if owner.is_none() && ContentPath::is_named(&argument) && unfollow(client, &argument).await? {
            removed.push(argument);
        } else {
            cids.push(cid_of(client, context, argument).await?);
        }
    }
    let (mut unknown, mut problems, mut sent) = (Vec::new(), Vec::new(), Vec::new());
    let removing = async {
        let asked = stream::iter(&cids).map(async |cid| match context.common.cid_base {
            Some(_) => (cid, find(client, cid).await),
            // Otherwise a repeated command could remove the pin of the other version.
            None => (cid, status(client, cid, 0).await),
        });
        let mut answers = asked.buffered(CONCURRENT_STATUS);
        while let Some((cid, answer)) = answers.next().await {
            sent.push(answer.as_ref().map_or(cid, |pin| &pin.cid).clone());
            match answer.map(|pin| (kept_by_others(&pin, owner.as_ref()), pin.cid)) {
                Ok((None, cid)) => removed.push(cid),
                Ok((Some(problem), _)) => problems.push(problem),
                Err(ClientError::Refused { kind: Kind::NotFound, .. }) => unknown.push(cid.as_str()),
                Err(error) => return Err(error),
            }
        }
        change(client, ROUTE, owner.as_ref().map_or(json!({}), |owner| json!({"owner": owner})), &sent).await
    };
    with_waiting_line(context, "the cluster's log", removing).await?;
    let output = RemoveOutput { removed };
    if !output.removed.is_empty() {
        let lines = || output.removed.iter().map(|cid| format!("unpinned {cid}")).collect::<Vec<_>>().join("\n");
        context.show(&output, lines)?;
    }
    if !unknown.is_empty() {
        problems
            .push(format!("the cluster does not pin {}; 'ipfs-kit cluster pin ls' lists its pins", unknown.join(", ")));
    }
    if problems.is_empty() { Ok(()) } else { Err(Failure::new(problems.join("\n"))) }
}

/// False if no pin follows the path.
async fn unfollow(client: &Client, path: &str) -> Result<bool, ClientError> {
    match change(client, ROUTE, json!({}), &[path.into()]).await {
        Err(ClientError::Refused { kind: Kind::NotFound | Kind::Invalid, .. }) => Ok(false),
        result => result.map(|_| true),
    }
}

/// Says how to remove a CID of which `owner` has no pin.
fn kept_by_others(pin: &ReplicasReply, owner: Option<&String>) -> Option<String> {
    let is_own = |entry: &EntryReply| entry.cid == pin.cid && entry.owner.as_ref() == owner && entry.follows.is_none();
    let other = pin.entries.first().filter(|_| !pin.entries.iter().any(is_own))?;
    let arguments = match (&other.follows, &other.owner) {
        (Some(path), _) => path.clone(),
        (_, Some(owner)) => format!("{} --owner {owner}", other.cid),
        _ => other.cid.clone(),
    };
    Some(printable(&format!("{} is kept by another pin, which 'ipfs-kit cluster pin rm {arguments}' removes", pin.cid)))
}
