//! `share`: prints a link to content at the gateway.

use std::num::NonZeroU64;

use clap::Args;

use ipfs_kit_base::{time, units::read_duration};
use ipfs_kit_client::routes;
use ipfs_kit_server::http::rest::share::{ShareRequest, SharedLink};

use crate::cli::{Context, Failure, Need, json_help, reach};

#[derive(Args, Debug)]
#[command(after_help = json_help::<SharedLink>(
    "In a private cluster the link is signed and expires. It opens the file or the whole folder \
for anyone who has it, at the gateway of any member. It does not pin the content. Any other \
node announces the content to its peers.

Examples:
  ipfs-kit share CID
  ipfs-kit share CID --format json | jq -r .path"))]
pub(crate) struct ShareArgs {
    /// A CID, or a path below one
    #[arg(value_name = "CID[/PATH]")]
    path: String,
    /// How long the link works, up to 30d; only in a private cluster [default: 1d]
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    ttl: Option<NonZeroU64>,
}

fn seconds(text: &str) -> Result<NonZeroU64, &'static str> {
    let seconds = read_duration(text).and_then(|span| NonZeroU64::new(span.as_secs()));
    seconds.ok_or("expected a duration of at least a second, such as 30m or 7d")
}

pub(crate) async fn run(args: ShareArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let request = ShareRequest {
        path: args.path,
        ttl_seconds: args.ttl,
    };
    let link: SharedLink = node.client().post(routes::SHARE, &request).await?;
    context.show(&link, || {
        link.url.clone().unwrap_or_else(|| link.path.clone())
    })?;

    match link.expires_ms {
        Some(end) => context.note(&format!(
            "note: anyone with this link can read the content until {}",
            time::utc(end)
        )),
        None => context.note("note: this node's content is public, so the link does not expire"),
    }
    match &link.url {
        None => context
            .note("note: this node has no gateway; prefix the path with another gateway's address"),
        Some(url) if url.contains("//127.0.0.1:") || url.contains("//[::1]:") => {
            context.note(
                "note: for other machines, replace the host with a gateway address they can reach",
            );
        }
        Some(_) => {}
    }
    Ok(())
}
