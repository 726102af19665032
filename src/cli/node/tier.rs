//! `tier`: S3 buckets that hold content beyond the disk.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use ipfs_kit_base::units::plural;
use ipfs_kit_client::{Client, routes};
use ipfs_kit_server::http::rest::tier::{
    BlockTotal, CheckTiers, MoveContent, RecoverTier, RemoveTier, TierCheck, TierList,
    TierRecovery, TierStatus,
};
use ipfs_kit_tier::{Tier, TierSpec};

use crate::cli::{Context, Failure, Need, json_help, output::bytes, reach};

/// Keeps pinned content in S3 buckets. With a tier, cold content moves there when the disk passes
/// storage.gc_watermark, and is read from there as if it were local.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit tier ls
  ipfs-kit tier status")]
pub(crate) struct TierArgs {
    #[command(subcommand)]
    command: TierCommand,
}

#[derive(Subcommand, Debug)]
enum TierCommand {
    /// Add a bucket, or change its connection settings
    #[command(after_help = json_help::<Tier>("The access key comes from --credentials-file or \
--profile, or from the daemon's environment:
AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, a web identity, a container's role, or AWS_PROFILE.
Adding a tier again keeps its storage class and encryption; the value `none` removes them.
Releases without tiers cannot open the repo afterwards.

Examples:
  ipfs-kit tier add cold s3://archive/ipfs --endpoint http://127.0.0.1:3900 --region garage"))]
    Add(Box<AddArgs>),
    /// List the tiers
    #[command(after_help = json_help::<TierList>("Examples:
  ipfs-kit tier ls"))]
    Ls,
    /// Show how much is archived, and the tiers' alerts
    #[command(after_help = json_help::<TierStatus>("Examples:
  ipfs-kit tier status
  ipfs-kit tier status CID"))]
    Status {
        /// Count only the blocks of this content
        #[arg(value_name = "CID")]
        cid: Option<String>,
    },
    /// Check the buckets for missing or damaged packs, and list the affected pins
    #[command(after_help = json_help::<TierCheck>("Blocks of missing or damaged packs count as \
absent from then on, so that an add, an import or the cluster stores them again. The intact \
blocks of a damaged pack are moved to a new one. The exit code is 1 if damage remains or a tier \
could not be checked.

Examples:
  ipfs-kit tier check
  ipfs-kit tier check --read-data 10"))]
    Check {
        /// Also download and hash this percentage of the packs, chosen at random
        #[arg(long, value_name = "PERCENT", value_parser = percent, default_value = "0")]
        read_data: f64,
    },
    /// Move content from the disk to a tier
    #[command(after_help = json_help::<BlockTotal>("Archiving does not pin: `repo gc` removes \
unpinned content from a tier too.

Examples:
  ipfs-kit tier archive CID
  ipfs-kit tier archive --all"))]
    Archive {
        #[command(flatten)]
        content: Selection,
        /// The tier [default: the one that was added last]
        #[arg(long, value_name = "NAME")]
        tier: Option<String>,
    },
    /// Move archived content back to the disk
    #[command(after_help = json_help::<BlockTotal>("Examples:
  ipfs-kit tier restore CID"))]
    Restore(Selection),
    /// Take over the content and pins that a lost node has archived
    #[command(after_help = json_help::<TierRecovery>("The server copies the objects, and the old \
folder stays as it is. With this node's own peer ID, it restores archived blocks that a damaged \
repo has lost. A repo that was restored from a snapshot recovers its own newer content. The exit \
code is 1 if anything is missing.

Examples:
  ipfs-kit tier recover cold"))]
    Recover {
        /// The tier, added with the same URL as on the lost node
        name: String,
        /// The lost node's peer ID or folder [default: the only other one]
        #[arg(long, value_name = "NODE")]
        from: Option<String>,
    },
    /// Remove an empty tier
    #[command(after_help = json_help::<Tier>("Examples:
  ipfs-kit tier rm cold"))]
    Rm {
        /// Name of the tier
        name: String,
    },
}

#[derive(Args, Debug)]
struct AddArgs {
    /// Name for the tier
    name: String,
    /// s3://BUCKET or s3://BUCKET/PREFIX
    url: String,
    /// URL of the S3 server [default: Amazon S3]
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// The bucket's region [default: the daemon's AWS_REGION, the profile's, or us-east-1]
    #[arg(long)]
    region: Option<String>,
    /// A file on the node's machine with the access key, such as ~/.aws/credentials
    #[arg(long, value_name = "FILE", value_parser = |file: &str| std::path::absolute(file))]
    credentials_file: Option<PathBuf>,
    /// The profile in that file, or in ~/.aws/credentials [default: the daemon's AWS_PROFILE]
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// The storage class of new packs, such as STANDARD_IA
    #[arg(long, value_name = "CLASS")]
    storage_class: Option<String>,
    /// Server-side encryption of new objects: AES256, aws:kms or aws:kms:dsse
    #[arg(long, value_name = "TYPE")]
    sse: Option<String>,
    /// The KMS key's ID, alias or ARN; implies --sse aws:kms
    #[arg(long, value_name = "KEY")]
    sse_kms_key: Option<String>,
    /// Send requests to BUCKET.HOST instead of HOST/BUCKET
    #[arg(long)]
    virtual_hosts: bool,
    /// Connect through this HTTP proxy
    #[arg(long, value_name = "URL")]
    proxy: Option<String>,
}

#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
struct Selection {
    /// The content
    #[arg(value_name = "CID")]
    cids: Vec<String>,
    /// All pins, the copies of cluster pins, and the files tree
    #[arg(long)]
    all: bool,
}

pub(super) async fn run(args: TierArgs, context: &Context) -> Result<(), Failure> {
    let need = match args.command {
        TierCommand::Add(_) | TierCommand::Recover { .. } => Need::Write,
        TierCommand::Ls | TierCommand::Status { .. } => Need::Read,
        _ => Need::Repo,
    };
    let node = reach::node(context, need).await?;
    // No timeout by default: the node replies once all data has moved, and limits each S3 request
    // itself.
    let client = node.client().clone().with_timeout(context.timeout_or(None));
    let result = Box::pin(call(args.command, &client, context)).await;
    node.close().await;
    result
}

async fn call(command: TierCommand, client: &Client, context: &Context) -> Result<(), Failure> {
    match command {
        TierCommand::Add(args) => add(*args, client, context).await,
        TierCommand::Ls => {
            let listed: TierList = client.call(routes::TIERS, &[]).await?;
            for tier in &listed.tiers {
                warn_if_versioned(tier, context);
            }
            context.show(&listed, || {
                Vec::from_iter(listed.tiers.iter().map(line)).join("\n")
            })
        }
        TierCommand::Status { cid } => {
            let query = cid.as_deref().map(|cid| ("arg", cid));
            let status: TierStatus = client.call(routes::TIERS_STATUS, query.as_slice()).await?;
            context.show(&status, || summary(&status))
        }
        TierCommand::Check { read_data } => {
            let request = CheckTiers { read_data };
            let check = client.post(routes::TIERS_CHECK, &request).await?;
            report_check(&check, context)
        }
        TierCommand::Archive {
            content: Selection { cids, all },
            tier,
        } => {
            let moved: BlockTotal = client
                .post(routes::TIERS_ARCHIVE, &MoveContent { cids, all, tier })
                .await?;
            context.show(&moved, || {
                format!("archived {}", amount(moved.blocks, moved.bytes))
            })
        }
        TierCommand::Restore(Selection { cids, all }) => {
            let request = MoveContent {
                cids,
                all,
                tier: None,
            };
            let moved: BlockTotal = client.post(routes::TIERS_RESTORE, &request).await?;

            warn_of_versioned_tiers(client, context).await;
            context.show(&moved, || {
                format!("restored {}", amount(moved.blocks, moved.bytes))
            })
        }
        TierCommand::Recover { name, from } => {
            let request = RecoverTier { name, from };
            let recovery = client.post(routes::TIERS_RECOVER, &request).await?;
            report_recovery(&recovery, context)
        }
        TierCommand::Rm { name } => {
            let tier: Tier = client
                .post(routes::TIERS_REMOVE, &RemoveTier { name })
                .await?;
            warn_if_versioned(&tier, context);
            context.show(&tier, || format!("removed {}", tier.spec.name))
        }
    }
}

async fn add(args: AddArgs, client: &Client, context: &Context) -> Result<(), Failure> {
    let spec = TierSpec {
        name: args.name,
        url: args.url,
        endpoint: args.endpoint,
        region: args.region,
        credentials_file: args.credentials_file,
        profile: args.profile,
        storage_class: args.storage_class,
        sse: args.sse,
        sse_kms_key: args.sse_kms_key,
        virtual_hosts: args.virtual_hosts,
        proxy: args.proxy,
        checksums: false,
        versioned: false,
    };

    let before: TierList = client.call(routes::TIERS, &[]).await?;
    let tier: Tier = client.post(routes::TIERS_ADD, &spec).await?;
    warn_if_versioned(&tier, context);
    context.show(&tier, || format!("added {}", line(&tier)))?;

    if let Some(old) = before
        .tiers
        .iter()
        .find(|old| old.spec.name == spec.name && old.folder != tier.folder)
    {
        context.note(&format!(
            "this repo is a copy, so its packs were copied to a new folder; delete the folder {} \
             once the original repo is permanently gone",
            old.folder
        ));
    }
    if tier.conditional_writes == Some(false) {
        context.note(
            "this server has no conditional writes: two clones of this repo that write at the \
             same moment may not notice each other",
        );
    }

    let status: TierStatus = client.call(routes::TIERS_STATUS, &[]).await?;
    for alert in status.alerts.iter().filter(|alert| alert.tier == spec.name) {
        context.note(&format!("warning: {}", alert.message));
    }
    Ok(())
}

fn percent(text: &str) -> Result<f64, &'static str> {
    let number = text.strip_suffix('%').unwrap_or(text).parse().ok();
    number
        .filter(|number| (0.0..=100.0).contains(number))
        .ok_or("expected a number from 0 to 100")
}

/// Warns about buckets with versioning, after a command that deletes objects. A failure to list the
/// tiers is ignored.
pub(super) async fn warn_of_versioned_tiers(client: &Client, context: &Context) {
    if let Ok(TierList { tiers }) = client.call(routes::TIERS, &[]).await {
        for tier in &tiers {
            warn_if_versioned(tier, context);
        }
    }
}

fn warn_if_versioned(tier: &Tier, context: &Context) {
    if let Some(warning) = tier.spec.versioning_warning() {
        context.note(&format!("warning: {warning}"));
    }
}

fn amount(blocks: u64, size: u64) -> String {
    format!("{}, {}", plural(blocks, "block"), bytes(size))
}

fn line(tier: &Tier) -> String {
    format!(
        "{}  {}/{}  {}, {}",
        tier.spec.name,
        tier.spec.url.trim_end_matches('/'),
        tier.folder,
        plural(tier.packs, "pack"),
        bytes(tier.bytes)
    )
}

fn summary(status: &TierStatus) -> String {
    let mut lines = vec![
        format!(
            "on disk   {}",
            amount(status.local_blocks, status.local_bytes)
        ),
        format!(
            "archived  {}",
            amount(status.archived_blocks, status.archived_bytes)
        ),
        format!("requests  {}", status.requests),
    ];

    if status.lost_blocks > 0 {
        lines.push(format!("lost      {}", plural(status.lost_blocks, "block")));
    }
    for cid in &status.incomplete {
        lines.push(format!(
            "partial   {cid} was recovered in part; `ipfs-kit pin add` completes it"
        ));
    }
    for alert in &status.alerts {
        lines.push(format!("alert     {}: {}", alert.name, alert.message));
    }
    lines.join("\n")
}

fn report_check(check: &TierCheck, context: &Context) -> Result<(), Failure> {
    let mut lines = vec![format!(
        "checked {} in {}; read the data of {} ({})",
        plural(check.packs, "pack"),
        plural(check.requests, "request"),
        check.read_packs,
        bytes(check.read_bytes)
    )];
    for repair in &check.repaired {
        lines.push(format!("repaired: {repair}"));
    }
    for pack in &check.damaged {
        lines.push(format!(
            "damaged {}: {}; {}",
            pack.object,
            pack.reason,
            plural(pack.blocks, "block")
        ));
    }
    lines.extend(check.affected.iter().map(|pin| pin.describe("affected")));
    context.show(check, || lines.join("\n"))?;

    let mut failures = check.problems.clone();
    if !check.affected.is_empty() {
        failures.push(format!(
            "{} lost blocks; restore the objects, add or import the content again, or run \
             `ipfs-kit repo verify --heal` while a peer has it. A cluster repairs its copies \
             automatically. If the content is permanently lost, `ipfs-kit why CID` shows the pin, \
             dataset or model to remove",
            plural(check.affected.len(), "pin")
        ));
    } else if !check.damaged.is_empty() {
        failures
            .push("only unpinned content has lost blocks; `ipfs-kit repo gc` removes it".into());
    }
    if failures.is_empty() {
        Ok(())
    } else {
        Err(Failure::new(failures.join("\n")))
    }
}

fn report_recovery(recovery: &TierRecovery, context: &Context) -> Result<(), Failure> {
    for warning in &recovery.warnings {
        context.note(warning);
    }

    let mut lines = vec![format!(
        "recovered {} and {} from {}",
        plural(recovery.pins, "pin"),
        amount(recovery.blocks, recovery.bytes),
        recovery.folder
    )];
    lines.extend(
        recovery
            .missing
            .iter()
            .map(|pin| pin.describe("incomplete")),
    );
    for reason in &recovery.damaged {
        lines.push(format!("skipped: {reason}"));
    }
    if recovery.unlisted_blocks > 0 {
        lines.push(format!(
            "garbage collection will remove {} that no listed pin needs",
            plural(recovery.unlisted_blocks, "block")
        ));
    }
    context.show(recovery, || lines.join("\n"))?;

    context.note(
        "copied packs were not read; run `ipfs-kit tier check --read-data 100` before you delete \
         the old folder",
    );
    context.note(
        "content is recovered as plain pins; datasets, models, names and metadata need \
         `ipfs-kit repo import` of a backup",
    );

    let mut failures = Vec::new();
    if !recovery.incomplete.is_empty() || !recovery.damaged.is_empty() {
        failures.push(
            "some content is missing from the bucket. The reachable blocks of an incomplete pin \
             are kept until `ipfs-kit pin rm CID`; `ipfs-kit pin add CID` fetches the rest from \
             peers. If the node had other tiers, recover those too",
        );
    }
    if recovery.is_list_outdated {
        failures.push(
            "the list of pins is older than the rest of the folder, so the latest pins may be \
             missing; keep the old folder, and run `ipfs-kit pin add` for the CIDs that you know",
        );
    }
    if failures.is_empty() {
        Ok(())
    } else {
        Err(Failure::new(failures.join("\n")))
    }
}
