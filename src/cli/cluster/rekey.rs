//! `cluster rekey`.

use ipfs_kit_client::{Client, routes};

use super::names::Names;
use crate::cli::{Context, Failure, output::printable::printable, tasks::task::with_waiting_line};

pub(super) async fn run(
    is_confirmed: bool,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    if !is_confirmed {
        return Err(Failure::new(
            "this changes the cluster's ID, ends all join tokens and the cluster secret, and \
             pubsub clients have to join again; pass `--confirm` to go on",
        ));
    }

    let names = Names::read(client).await;
    let patient = client.clone().with_timeout(context.timeout_or(None));
    let replacing = patient.call(routes::CLUSTER_REKEY, &[]);
    let reply = with_waiting_line(context, "the members", replacing).await?;

    context.show(&reply, || {
        let mut lines = vec![format!("cluster {}", reply.cluster)];
        lines.extend(reply.switched.iter().map(|peer| format!("{peer} switched")));
        names.annotate(&lines.join("\n"))
    })?;

    for warning in &reply.warnings {
        context.note(&format!("warning: {}", printable(warning)));
    }
    if !reply.missing_leechers.is_empty() {
        context.note(&format!(
            "warning: these leechers have not switched; daemons do when they return, and pubsub \
             clients have to join again:\n  {}",
            names.annotate(&reply.missing_leechers.join("\n  "))
        ));
    }

    if reply.missing.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!(
        "the key is replaced, but these members trust the old one until they reach a master; \
         start, upgrade or remove them:\n  {}",
        names.annotate(&reply.missing.join("\n  "))
    )))
}
