//! `cluster pin rm`.

use clap::{Args, builder::NonEmptyStringValueParser};
use futures::{StreamExt, stream};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::{HasKind, Kind, cid};
use ipfs_kit_client::{Client, ClientError, routes};
use ipfs_kit_ipfs::names::ContentPath;
use ipfs_kit_jobs::shell_option;
use ipfs_kit_member::catalog::Owner;
use ipfs_kit_server::http::rest::{
    pin_catalog::EntryReply,
    pin_changes::{RemoveRequest, RemovedPinsReply},
};

use super::{CIDS_PER_REQUEST, CONCURRENT_STATUS, status};
use crate::cli::{
    Context, Failure,
    content::resolve::cid_of,
    output::{printable::printable, write_stderr},
    tasks::task::with_waiting_line,
};

#[derive(Args, Debug)]
pub(crate) struct RemoveArgs {
    /// Pinned content or followed names to unpin
    #[arg(value_name = "CID[/PATH]", required_unless_present_all = ["owner", "all"])]
    cids: Vec<String>,
    /// Remove the pins of this owner
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    owner: Option<String>,
    /// Remove everyone's pins of the CIDs; without a CID, all pins of the owner
    #[arg(long)]
    all: bool,
    /// Remove the pin with this name, even if it is not yours; an empty string selects the unnamed
    /// one
    #[arg(long, requires = "cids")]
    name: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct RemoveOutput {
    /// CIDs and followed names whose pins were removed; empty for all pins of an owner
    removed: Vec<String>,
}

/// Removes pins, and fails afterwards if some were unknown. The route ignores those, so that calls
/// can be repeated.
pub(super) async fn run(
    args: RemoveArgs,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let options = RemoveRequest {
        owner: args.owner.clone(),
        name: args.name.clone(),
        all: Some(args.all),
        ..RemoveRequest::default()
    };
    let mut output = RemoveOutput {
        removed: Vec::new(),
    };
    if args.cids.is_empty() {
        remove(client, &options, &[]).await?;
        context.show(&output, || "the owner has no pins now".into())?;
        note_undo(args.owner.as_deref(), &[], context);
        return Ok(());
    }

    let mut cids = Vec::new();
    for argument in args.cids {
        let may_follow = args.owner.is_none() && ContentPath::is_named(&argument);
        if may_follow && unfollow(client, &options, &argument).await? {
            output.removed.push(argument);
        } else {
            cids.push(cid_of(client, context, argument).await?);
        }
    }

    let mut effects = Effects::default();
    let removing = async {
        for cids in cids.chunks(CIDS_PER_REQUEST) {
            let removed = remove(client, &options, cids).await?;
            effects.add(client, cids, &removed).await?;
        }
        Ok::<_, ClientError>(())
    };
    let outcome = with_waiting_line(context, "the cluster's log", removing).await;

    output.removed.append(&mut effects.removed);
    if !output.removed.is_empty() {
        let lines = output.removed.iter().map(|cid| format!("unpinned {cid}"));
        let lines = Vec::from_iter(lines);
        context.show(&output, || lines.join("\n"))?;
        note_undo(args.owner.as_deref(), &output.removed, context);
    }
    for note in &effects.notes {
        context.note(&printable(note));
    }
    outcome?;

    if !effects.unknown.is_empty() {
        effects.problems.push(format!(
            "the cluster does not pin {}; see `ipfs-kit cluster pin ls`",
            effects.unknown.join(", ")
        ));
    }
    if effects.problems.is_empty() {
        Ok(())
    } else {
        Err(Failure::new(effects.problems.join("\n")))
    }
}

/// Returns the pins that were removed.
async fn remove(
    client: &Client,
    options: &RemoveRequest,
    cids: &[String],
) -> Result<Vec<EntryReply>, ClientError> {
    let mut request = options.clone();
    request.pins.cids = cids.to_vec();
    let reply: RemovedPinsReply = client.post(routes::CLUSTER_PINS_RM, &request).await?;

    for note in &reply.roots.notes {
        write_stderr(&format!("{}\n", printable(note)));
    }
    Ok(reply.removed)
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
async fn unfollow(
    client: &Client,
    options: &RemoveRequest,
    path: &str,
) -> Result<bool, ClientError> {
    match remove(client, options, &[path.into()]).await {
        Err(ClientError::Refused {
            kind: Kind::NotFound | Kind::Invalid,
            ..
        }) => Ok(false),
        result => result.map(|_| true),
    }
}

/// What the removals have done.
#[derive(Default)]
struct Effects {
    /// The CIDs that have lost a pin, as the cluster spelled them.
    removed: Vec<String>,
    /// The CIDs that the cluster did not pin.
    unknown: Vec<String>,
    /// Why other CIDs have lost no pin.
    problems: Vec<String>,
    /// The effects that the user may not expect.
    notes: Vec<String>,
}

impl Effects {
    /// Looks up what keeps each of `cids` after the pins `removed` have gone.
    async fn add(
        &mut self,
        client: &Client,
        cids: &[String],
        removed: &[EntryReply],
    ) -> Result<(), ClientError> {
        let as_v1 = |text: &str| {
            let root = cid::parse(text).ok().and_then(|root| root.into_v1().ok());
            root.map_or_else(|| text.to_owned(), |root| root.to_string())
        };
        let roots = Vec::from_iter(removed.iter().map(|pin| as_v1(&pin.cid)));

        let lookups = stream::iter(cids).map(async |cid| (cid, status(client, cid, Some(0)).await));
        let mut answers = lookups.buffered(CONCURRENT_STATUS);
        while let Some((cid, answer)) = answers.next().await {
            let kept = match answer {
                Err(error) if error.kind() == Kind::NotFound => None,
                answer => Some(answer?),
            };
            let root = as_v1(cid);
            let pins = removed.iter().zip(&roots).filter(|(_, of)| **of == root);
            let pins = Vec::from_iter(pins.map(|(pin, _)| pin));

            if !pins.is_empty() {
                self.add_removed(client, &pins, kept.is_some()).await;
            } else if let Some(kept) = kept
                && let Some(other) = kept.entries.first()
            {
                self.problems.push(kept_by(&kept.cid, other));
            } else {
                self.unknown.push(cid.clone());
            }
        }
        Ok(())
    }

    /// Records the removed `pins` of one CID.
    async fn add_removed(&mut self, client: &Client, pins: &[&EntryReply], is_still_kept: bool) {
        let cid = &pins[0].cid;
        self.removed.push(cid.clone());

        if pins.len() > 1 {
            let names = pins.iter().map(|pin| pin.name.as_deref());
            let names = Vec::from_iter(names.map(|name| name.unwrap_or("(no name)")));
            let note = format!("removed {} pins of {cid}: {}", pins.len(), names.join(", "));
            self.notes.push(note);
        }
        if is_still_kept {
            let note = format!("other pins still keep {cid}; see `ipfs-kit why {cid}`");
            self.notes.push(note);
        }

        for pin in pins {
            let Some(old) = &pin.replaces else { continue };
            let is_back = |entry: &EntryReply| {
                entry.cid == *old && entry.owner == pin.owner && entry.author == pin.author
            };
            let now = status(client, old, Some(0)).await;
            if now.is_ok_and(|now| now.entries.iter().any(is_back)) {
                self.notes.push(format!(
                    "{old} stays pinned: {cid} was to replace it, and was not copied yet"
                ));
            }
        }
    }
}

/// Says how to remove a CID that only `other` pins keep.
fn kept_by(cid: &str, other: &EntryReply) -> String {
    let mut arguments = match (&other.follows, &other.owner) {
        (Some(path), _) => path.clone(),
        (_, Some(owner)) => format!("{} --owner {owner}", other.cid),
        _ => other.cid.clone(),
    };
    let is_request = matches!(
        other.owner.as_deref().map(Owner::parse),
        Some(Owner::Requests(_))
    );
    if let Some(name) = other.name.as_ref().filter(|_| !is_request) {
        arguments = format!("{arguments} {}", shell_option("name", name));
    }

    let command = match Owner::parse(other.owner.as_deref().unwrap_or_default()) {
        Owner::Versions(name) => format!("{}@{cid}", name.replacen(':', " rm ", 1)),
        Owner::Job(job) | Owner::Checkpoint { job, .. } => format!("job rm {job}"),
        _ => format!("cluster pin rm {arguments}"),
    };
    printable(&format!(
        "{cid} is kept by another pin; remove that with `ipfs-kit {command}`"
    ))
}
