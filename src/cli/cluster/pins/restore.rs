//! `cluster pin restore`.

use clap::{Args, builder::NonEmptyStringValueParser};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::time;
use ipfs_kit_client::{Client, routes};
use ipfs_kit_server::http::rest::pin_undo::{
    PinRestoreReply, PinRestoreRequest, RestorablePin, RestorablePins,
};

use super::{CIDS_PER_REQUEST, list::details};
use crate::cli::{Context, Failure, output::printable::printable, tasks::task::with_waiting_line};

#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// CID, name or followed path of a removed pin
    #[arg(
        value_name = "PIN",
        required_unless_present_any = ["list", "forgotten"],
        conflicts_with_all = ["list", "forgotten"],
        value_parser = NonEmptyStringValueParser::new()
    )]
    pins: Vec<String>,
    /// Restore all pins that the masters forgot in a restore or a recovery; needs a master's daemon
    #[arg(long)]
    forgotten: bool,
    /// Only list the pins that were removed in the last 7 days, or the forgotten ones
    #[arg(long)]
    list: bool,
}

#[derive(Default, Serialize, JsonSchema)]
pub(super) struct RestoreOutput {
    /// With --list, the pins, the last removed first; their content may be gone
    pins: Vec<RestorablePin>,
    /// CIDs that are pinned again, and have a complete copy
    restored: Vec<String>,
}

pub(super) async fn run(
    args: RestoreArgs,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    // Copies can take long, so only an explicit `--timeout` limits the wait.
    let client = client.clone().with_timeout(context.timeout_or(None));
    let (output, failures) = if args.list {
        with_waiting_line(context, "the cluster", list(&args, &client)).await?
    } else {
        with_waiting_line(context, "copies", restore(&args, &client, context)).await?
    };

    let listed = output.pins.iter().map(line);
    let restored = output.restored.iter().map(|cid| format!("restored {cid}"));
    let lines = Vec::from_iter(listed.chain(restored));
    context.show(&output, || lines.join("\n"))?;

    if !failures.is_empty() {
        let lines = Vec::from_iter(failures.iter().map(|failure| printable(failure)));
        return Err(Failure::new(lines.join("\n")));
    }
    if lines.is_empty() {
        context.note("there is no such pin to restore");
    }
    Ok(())
}

/// Also returns the failures.
async fn list(
    args: &RestoreArgs,
    client: &Client,
) -> Result<(RestoreOutput, Vec<String>), Failure> {
    let query = [("forgotten", if args.forgotten { "true" } else { "false" })];
    let reply: RestorablePins = client.call(routes::CLUSTER_PINS_RESTORABLE, &query).await?;

    let output = RestoreOutput {
        pins: reply.pins,
        restored: Vec::new(),
    };
    Ok((output, reply.failures))
}

/// Also returns the failures.
async fn restore(
    args: &RestoreArgs,
    client: &Client,
    context: &Context,
) -> Result<(RestoreOutput, Vec<String>), Failure> {
    let mut batches = Vec::from_iter(args.pins.chunks(CIDS_PER_REQUEST));
    if args.forgotten {
        batches.push(&[]);
    }

    let mut output = RestoreOutput::default();
    let mut failures = Vec::new();
    for pins in batches {
        let request = PinRestoreRequest {
            pins: pins.to_vec(),
            forgotten: args.forgotten,
        };
        let reply: PinRestoreReply = client.post(routes::CLUSTER_PINS_RESTORE, &request).await?;

        for warning in &reply.warnings {
            context.note(&format!("warning: {}", printable(warning)));
        }
        output.restored.extend(reply.restored);
        failures.extend(reply.failures);
    }
    Ok((output, failures))
}

fn line(pin: &RestorablePin) -> String {
    let removed = pin.removed_ms.map(time::utc);
    let removed = removed.map(|time| format!("  removed {time}"));
    format!(
        "{}{}{}",
        pin.entry.cid,
        details(&pin.entry),
        removed.unwrap_or_default()
    )
}
