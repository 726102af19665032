//! `doctor`: diagnoses the daemon's connectivity.

use clap::Args;

use ipfs_kit_client::routes;
use ipfs_kit_server::http::rest::doctor::DoctorReply;

use crate::cli::{Context, Failure, Need, json_help, reach};

/// Diagnoses the daemon's connectivity, reachability and cluster, and suggests fixes, including
/// changes on the router.
#[derive(Args, Debug)]
#[command(after_help = json_help::<DoctorReply>("Examples:
  ipfs-kit doctor"))]
pub(crate) struct DoctorArgs {}

pub(crate) async fn run(DoctorArgs {}: DoctorArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let output: DoctorReply = node.client().call(routes::DOCTOR, &[]).await?;
    context.show(&output, || text(&output))
}

fn text(output: &DoctorReply) -> String {
    let mut lines = Vec::new();
    for finding in &output.findings {
        lines.push(format!(
            "{} {}",
            if finding.ok { "ok  " } else { "note" },
            finding.found
        ));
        lines.extend(finding.advice.iter().map(|advice| format!("     {advice}")));
    }
    lines.join("\n")
}
