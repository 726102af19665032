//! `cluster pin update`.

use clap::{ArgGroup, Args};

use ipfs_kit_base::time;
use ipfs_kit_client::{Client, routes};
use ipfs_kit_ipfs::names::ContentPath;
use ipfs_kit_member::catalog::Labels;
use ipfs_kit_server::http::rest::{pin_catalog::label, pin_changes::UpdateRequest};

use super::{CopyOptions, show_added};
use crate::cli::{Context, Failure, content::resolve::cid_of, tasks::task::with_waiting_line};

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("change").required(true).multiple(true).args([
    "to", "rename", "label", "expire_in", "copies", "default_copies",
])))]
pub(crate) struct UpdateArgs {
    /// CID that is pinned now, or a followed name
    #[arg(value_name = "FROM")]
    from: String,
    /// CID to pin instead
    #[arg(value_name = "TO")]
    to: Option<String>,
    /// Update the pin of this owner
    #[arg(long)]
    owner: Option<String>,
    /// Update the pin with this name, if FROM has several or it is not yours
    #[arg(long)]
    name: Option<String>,
    /// Give the pin this name; an empty string removes the name
    #[arg(long, value_name = "NAME")]
    rename: Option<String>,
    /// Set a label; may be repeated; `KEY=` removes the label
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    label: Vec<(String, String)>,
    /// Remove the pin after this time, such as 12h or 30d, or `never`
    #[arg(long, value_name = "TIME")]
    expire_in: Option<String>,
    #[command(flatten)]
    copy_options: CopyOptions,
    /// Follow the cluster's numbers of copies again
    #[arg(long, conflicts_with = "copies")]
    default_copies: bool,
    /// Wait until the pin has its copies, as far as live members can hold them
    #[arg(long)]
    wait: bool,
}

pub(super) async fn run(
    args: UpdateArgs,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let started = time::now();
    let from = if args.to.is_none() && ContentPath::is_named(&args.from) {
        args.from
    } else {
        cid_of(client, context, args.from).await?
    };
    let to = match args.to {
        Some(to) => Some(cid_of(client, context, to).await?),
        None => None,
    };

    let request = UpdateRequest {
        from: from.clone(),
        to: to.clone(),
        owner: args.owner,
        name: args.name,
        revision: None,
        rename: args.rename,
        labels: Some(Labels::from_iter(args.label)),
        expire_in: args.expire_in,
        copies: args.copy_options.copies,
        min_copies: args.copy_options.min_copies,
        max_copies: args.copy_options.max_copies,
        default_copies: Some(args.default_copies),
    };

    let updating = client.post(routes::CLUSTER_PINS_UPDATE, &request);
    let reply = with_waiting_line(context, "the cluster's log", updating).await?;
    args.copy_options.warn_if_unattainable(client).await;
    if let Some(to) = to.filter(|to| !args.wait && *to != from) {
        context.note(&format!("{from} stays until {to} has its copies"));
    }
    show_added(client, context, reply.cids, args.wait.then_some(started)).await
}
