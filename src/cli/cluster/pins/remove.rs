//! `cluster pin rm`.

use clap::{Args, builder::NonEmptyStringValueParser};
use futures::{StreamExt, stream};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::json;

use super::{CONCURRENT_STATUS, change, find, status};
use crate::{
    base::Kind,
    cli::{
        Context, Failure, content::resolve::cid_of, output::printable::printable,
        tasks::task::with_waiting_line,
    },
    cluster::catalog::Owner,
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
    /// Pinned content or followed names to unpin
    #[arg(value_name = "CID[/PATH]", required_unless_present = "all")]
    cids: Vec<String>,
    /// Remove the pins of this owner
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    owner: Option<String>,
    /// Remove all pins of the owner
    #[arg(long, requires = "owner", conflicts_with = "cids")]
    all: bool,
    /// Remove only the pin with this name; an empty string selects the unnamed one [default: all
    /// the owner's pins of the CID]
    #[arg(long, conflicts_with = "all")]
    name: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub struct RemoveOutput {
    /// CIDs and followed names whose pins were removed; empty with --all
    removed: Vec<String>,
}

/// Removes pins, and fails afterwards if some were unknown. It has to look them up first: the route
/// ignores unknown pins, so that calls can be repeated.
pub async fn run(
    RemoveArgs {
        cids: arguments,
        owner,
        all,
        name,
    }: RemoveArgs,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let mut removed = Vec::new();
    let mut cids = Vec::new();
    if all {
        let _: ClusterPinsReply = client
            .post_json(ROUTE, &json!({"cids": [], "owner": owner, "all": true}))
            .await?;
        context.show(&RemoveOutput { removed }, || {
            "the owner has no pins now".into()
        })?;
        note_undo(owner.as_deref(), &[], context);
        return Ok(());
    }

    for argument in arguments {
        if owner.is_none()
            && name.is_none()
            && ContentPath::is_named(&argument)
            && unfollow(client, &argument).await?
        {
            removed.push(argument);
        } else {
            cids.push(cid_of(client, context, argument).await?);
        }
    }

    let mut unknown = Vec::new();
    let mut problems = Vec::new();
    let mut sent = Vec::new();
    let is_removed = |pin: &ReplicasReply, entry: &EntryReply| {
        let has_name = name
            .as_deref()
            .is_none_or(|name| name == entry.name.as_deref().unwrap_or_default());
        entry.cid == pin.cid && entry.owner == owner && entry.follows.is_none() && has_name
    };
    let mut effects = Vec::new();

    let removing = async {
        let lookups = stream::iter(&cids).map(async |cid| (cid, find(client, cid, Some(0)).await));
        let mut answers = lookups.buffered(CONCURRENT_STATUS);
        while let Some((cid, answer)) = answers.next().await {
            sent.push(answer.as_ref().map_or(cid, |pin| &pin.cid).clone());
            match answer {
                Ok(pin) => {
                    let (own, others): (Vec<_>, Vec<_>) = pin
                        .entries
                        .iter()
                        .cloned()
                        .partition(|entry| is_removed(&pin, entry));
                    match others.first() {
                        Some(other) if own.is_empty() => problems.push(kept_by(&pin.cid, other)),
                        _ => {
                            removed.push(pin.cid.clone());
                            effects.push(Effect {
                                cid: pin.cid,
                                removed: own,
                                is_still_kept: !others.is_empty(),
                            });
                        }
                    }
                }
                Err(ClientError::Refused {
                    kind: Kind::NotFound,
                    ..
                }) => unknown.push(cid.as_str()),
                Err(error) => return Err(error),
            }
        }

        // Earlier releases refuse keys that they do not know.
        let keys = [("owner", &owner), ("name", &name)];
        let request = keys
            .into_iter()
            .filter_map(|(key, value)| Some((key, value.clone()?)))
            .collect();
        change(client, ROUTE, request, &sent).await
    };
    with_waiting_line(context, "the cluster's log", removing).await?;

    let output = RemoveOutput { removed };
    if !output.removed.is_empty() {
        let lines = || {
            output
                .removed
                .iter()
                .map(|cid| format!("unpinned {cid}"))
                .collect::<Vec<_>>()
                .join("\n")
        };
        context.show(&output, lines)?;
        note_undo(owner.as_deref(), &output.removed, context);
    }
    for effect in effects {
        effect.report(client, context).await;
    }

    if !unknown.is_empty() {
        problems.push(format!(
            "the cluster does not pin {}; see `ipfs-kit cluster pin ls`",
            unknown.join(", ")
        ));
    }
    if problems.is_empty() {
        Ok(())
    } else {
        Err(Failure::new(problems.join("\n")))
    }
}

/// Says how to bring back the removed pins. The cluster does not remember those of jobs and tokens.
fn note_undo(owner: Option<&str>, removed: &[String], context: &Context) {
    let owner = Owner::parse(owner.unwrap_or_default());
    if !matches!(owner, Owner::User | Owner::Named(_) | Owner::Followed) {
        return;
    }

    context.note(&match removed {
        [pin] => format!(
            "`ipfs-kit cluster pin restore {}` undoes this while the content lasts",
            printable(pin)
        ),
        _ => "`ipfs-kit cluster pin restore` undoes this while the content lasts".into(),
    });
}

/// Removes the pin that follows an `/ipns/` path. Returns false if there is none.
async fn unfollow(client: &Client, path: &str) -> Result<bool, ClientError> {
    match change(client, ROUTE, json!({}), &[path.into()]).await {
        Err(ClientError::Refused {
            kind: Kind::NotFound | Kind::Invalid,
            ..
        }) => Ok(false),
        result => result.map(|_| true),
    }
}

/// The effects of unpinning one CID.
struct Effect {
    cid: String,
    removed: Vec<EntryReply>,
    is_still_kept: bool,
}

impl Effect {
    /// Prints notes about the effects that the user may not expect.
    async fn report(self, client: &Client, context: &Context) {
        let cid = &self.cid;
        if self.removed.len() > 1 {
            let names: Vec<_> = self
                .removed
                .iter()
                .map(|pin| pin.name.as_deref().unwrap_or("(no name)"))
                .collect();
            context.note(&printable(&format!(
                "removed {} pins of {cid}: {}",
                names.len(),
                names.join(", ")
            )));
        }
        if self.is_still_kept {
            context.note(&format!(
                "other pins still keep {cid}; see `ipfs-kit why {cid}`"
            ));
        }

        for pin in &self.removed {
            let Some(old) = &pin.replaces else { continue };
            let is_back = |entry: &EntryReply| entry.cid == *old && entry.owner == pin.owner;
            if status(client, old, Some(0))
                .await
                .is_ok_and(|now| now.entries.iter().any(is_back))
            {
                context.note(&format!(
                    "{old} stays pinned: {cid} was to replace it, and was not copied yet"
                ));
            }
        }
    }
}

/// Says how to remove a CID that only `other` pins keep.
fn kept_by(cid: &str, other: &EntryReply) -> String {
    let arguments = match (&other.follows, &other.owner) {
        (Some(path), _) => path.clone(),
        (_, Some(owner)) => format!("{} --owner {owner}", other.cid),
        _ => other.cid.clone(),
    };
    let command = match Owner::parse(other.owner.as_deref().unwrap_or_default()) {
        Owner::Versions(name) => format!("{}@{cid}", name.replacen(':', " rm ", 1)),
        Owner::Job(job) | Owner::Checkpoint { job, .. } => format!("job rm {job}"),
        _ => format!("cluster pin rm {arguments}"),
    };
    printable(&format!(
        "{cid} is kept by another pin; remove that with `ipfs-kit {command}`"
    ))
}
