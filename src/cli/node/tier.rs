//! `tier`: S3 buckets that hold content beyond the disk.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::{
    cli::{Context, Failure, Need, json_help, output::bytes, reach},
    http::{
        Client,
        rest::tier::{
            BlockTotal, CheckTiers, MoveContent, RecoverTier, RemoveTier, TierCheck, TierList,
            TierRecovery, TierStatus,
        },
    },
    tier::{Tier, TierSpec},
};

/// Keeps pinned content in S3 buckets. With a tier, cold content moves there when the disk passes
/// storage.gc_watermark, and is read from there as if it were local.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit tier ls
  ipfs-kit tier status")]
pub struct TierArgs {
    #[command(subcommand)]
    command: TierCommand,
}

#[derive(Subcommand, Debug)]
enum TierCommand {
    /// Add a bucket, or change how it is reached
    #[command(after_help = json_help::<Tier>("The access key comes from --credentials-file or --profile, or from the daemon's environment:
AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, a web identity, a container's role, or AWS_PROFILE.
Adding a tier again keeps its storage class and encryption; the value 'none' removes them.
Releases without tiers cannot open the repo afterwards.

Examples:
  ipfs-kit tier add cold s3://archive/ipfs --endpoint http://127.0.0.1:3900 --region garage"))]
    Add(Box<AddArgs>),
    /// List the tiers
    #[command(alias = "list", after_help = json_help::<TierList>("Examples:
  ipfs-kit tier ls"))]
    Ls,
    /// Show how much is archived, and the tiers' alerts
    #[command(after_help = json_help::<TierStatus>("Examples:
  ipfs-kit tier status
  ipfs-kit tier status CID"))]
    Status {
        /// Count only the blocks of this content
        cid: Option<String>,
    },
    /// Compare the buckets with what they should have, and name the pins that have lost blocks
    #[command(after_help = json_help::<TierCheck>("Blocks of missing or damaged packs count as absent from then on, so that an add, an import or the
cluster stores them again. The intact blocks of a damaged pack are moved to a new one. The exit code
is 1 if damage remains or a tier could not be checked.

Examples:
  ipfs-kit tier check
  ipfs-kit tier check --read-data 10"))]
    Check {
        /// Also download and hash this share of the packs, chosen at random
        #[arg(long, value_name = "PERCENT", value_parser = percent, default_value = "0")]
        read_data: f64,
    },
    /// Move content from the disk to a tier
    #[command(after_help = json_help::<BlockTotal>("It pins nothing: 'repo gc' removes unpinned content from a tier too.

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
    #[command(after_help = json_help::<TierRecovery>("The server copies the objects, and the old folder stays as it is. With this node's own peer ID,
it brings back archived blocks that a damaged repo has lost. A repo that was restored from a snapshot
recovers its own newer content. The exit code is 1 if anything is missing.

Examples:
  ipfs-kit tier recover cold"))]
    Recover {
        /// The tier, added with the same URL as on the lost node
        name: String,
        /// That node's peer ID or folder [default: the only other one]
        #[arg(long, value_name = "NODE")]
        from: Option<String>,
    },
    /// Remove an empty tier
    #[command(after_help = json_help::<Tier>("Examples:
  ipfs-kit tier rm cold"))]
    Rm {
        /// Its name
        name: String,
    },
}

#[derive(Args, Debug)]
struct AddArgs {
    /// Its name
    name: String,
    /// s3://BUCKET or s3://BUCKET/PREFIX
    url: String,
    /// The server [default: Amazon S3]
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

pub async fn run(args: TierArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Repo).await?;
    // The answer comes when all is moved; the node limits each S3 request.
    let client = node.client().clone().with_timeout(context.timeout_or(None));
    let done = Box::pin(call(args.command, &client, context)).await;
    node.close().await;
    done
}

async fn call(command: TierCommand, client: &Client, context: &Context) -> Result<(), Failure> {
    match command {
        TierCommand::Add(args) => add(*args, client, context).await,
        TierCommand::Ls => {
            let listed: TierList = client.get_json("/api/v1/tiers", &[]).await?;
            listed
                .tiers
                .iter()
                .for_each(|tier| warn_if_versioned(tier, context));
            context.show(&listed, || {
                Vec::from_iter(listed.tiers.iter().map(line)).join("\n")
            })
        }
        TierCommand::Status { cid } => {
            let query = cid.as_deref().map(|cid| ("arg", cid));
            let status: TierStatus = client
                .get_json("/api/v1/tiers/status", query.as_slice())
                .await?;
            context.show(&status, || summary(&status))
        }
        TierCommand::Check { read_data } => report_check(
            &client
                .post_json("/api/v1/tiers/check", &CheckTiers { read_data })
                .await?,
            context,
        ),
        TierCommand::Archive {
            content: Selection { cids, all },
            tier,
        } => {
            let moved: BlockTotal = client
                .post_json("/api/v1/tiers/archive", &MoveContent { cids, all, tier })
                .await?;
            context.show(&moved, || {
                format!("archived {}", amount(moved.blocks, moved.bytes))
            })
        }
        TierCommand::Restore(Selection { cids, all }) => {
            let moved: BlockTotal = client
                .post_json(
                    "/api/v1/tiers/restore",
                    &MoveContent {
                        cids,
                        all,
                        tier: None,
                    },
                )
                .await?;
            warn_of_versioned_tiers(client, context).await;
            context.show(&moved, || {
                format!("restored {}", amount(moved.blocks, moved.bytes))
            })
        }
        TierCommand::Recover { name, from } => report(
            &client
                .post_json("/api/v1/tiers/recover", &RecoverTier { name, from })
                .await?,
            context,
        ),
        TierCommand::Rm { name } => {
            let tier: Tier = client
                .post_json("/api/v1/tiers/remove", &RemoveTier { name })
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

    let before: TierList = client.get_json("/api/v1/tiers", &[]).await?;
    let tier: Tier = client.post_json("/api/v1/tiers", &spec).await?;
    if spec.has_options_missing_in(&tier.spec) {
        return Err(Failure::new(
            "the daemon is an older release, and added the tier without its profile, storage class, encryption, \
             virtual hosts or proxy; upgrade it and repeat the command, or run 'ipfs-kit tier rm'",
        ));
    }

    warn_if_versioned(&tier, context);
    context.show(&tier, || format!("added {}", line(&tier)))?;

    if let Some(old) = before
        .tiers
        .iter()
        .find(|old| old.spec.name == spec.name && old.folder != tier.folder)
    {
        context.note(&format!(
            "this repo is a copy, so its packs were copied to a new folder; delete the folder {} once the original is gone for good",
            old.folder
        ));
    }
    if tier.conditional_writes == Some(false) {
        context.note("this server has no conditional writes: two clones of this repo that write at the same moment may not notice each other");
    }

    let status: TierStatus = client.get_json("/api/v1/tiers/status", &[]).await?;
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

/// For commands that delete objects. Their result stands even if the tiers cannot be listed.
pub(super) async fn warn_of_versioned_tiers(client: &Client, context: &Context) {
    if let Ok(TierList { tiers }) = client.get_json("/api/v1/tiers", &[]).await {
        tiers
            .iter()
            .for_each(|tier| warn_if_versioned(tier, context));
    }
}

fn warn_if_versioned(tier: &Tier, context: &Context) {
    if let Some(warning) = tier.spec.versioning_warning() {
        context.note(&format!("warning: {warning}"));
    }
}

fn amount(blocks: u64, size: u64) -> String {
    format!("{blocks} block(s), {}", bytes(size))
}

fn line(
    Tier {
        spec,
        folder,
        packs,
        bytes: size,
        ..
    }: &Tier,
) -> String {
    format!(
        "{}  {}/{folder}  {packs} pack(s), {}",
        spec.name,
        spec.url.trim_end_matches('/'),
        bytes(*size)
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
    lines.extend(
        (status.lost_blocks > 0).then(|| format!("lost      {} block(s)", status.lost_blocks)),
    );
    lines.extend(status.incomplete.iter().map(|cid| {
        format!("partial   {cid} was recovered in part; 'ipfs-kit pin add' completes it")
    }));
    lines.extend(
        status
            .alerts
            .iter()
            .map(|alert| format!("alert     {}: {}", alert.name, alert.message)),
    );
    lines.join("\n")
}

fn report_check(done: &TierCheck, context: &Context) -> Result<(), Failure> {
    let mut lines = vec![format!(
        "checked {} pack(s) in {} request(s); read the data of {} ({})",
        done.packs,
        done.requests,
        done.read_packs,
        bytes(done.read_bytes)
    )];
    lines.extend(
        done.repaired
            .iter()
            .map(|repair| format!("repaired: {repair}")),
    );
    lines.extend(done.damaged.iter().map(|pack| {
        format!(
            "damaged {}: {}; {} block(s)",
            pack.object, pack.reason, pack.blocks
        )
    }));
    lines.extend(done.affected.iter().map(|pin| pin.describe("affected")));
    context.show(done, || lines.join("\n"))?;

    let mut failures = done.problems.clone();
    if !done.affected.is_empty() {
        failures.push(format!(
            "{} pin(s) have lost blocks; put the objects back, add or import the content again, or run 'ipfs-kit repo \
             verify --heal' while a peer has it. A cluster repairs its copies by itself. 'ipfs-kit why CID' names \
             the pin, dataset or model to remove if the content is lost for good",
            done.affected.len()
        ));
    } else if !done.damaged.is_empty() {
        failures
            .push("only unpinned content has lost blocks; 'ipfs-kit repo gc' removes it".into());
    }
    if failures.is_empty() {
        Ok(())
    } else {
        Err(Failure::new(failures.join("\n")))
    }
}

fn report(done: &TierRecovery, context: &Context) -> Result<(), Failure> {
    let mut lines = vec![format!(
        "recovered {} pin(s) and {} from {}",
        done.pins,
        amount(done.blocks, done.bytes),
        done.folder
    )];
    lines.extend(done.missing.iter().map(|pin| pin.describe("incomplete")));
    // Earlier releases name only the roots.
    lines.extend(
        done.incomplete
            .iter()
            .skip(done.missing.len())
            .map(|cid| format!("incomplete {cid}")),
    );
    lines.extend(
        done.damaged
            .iter()
            .map(|reason| format!("skipped: {reason}")),
    );
    if done.unlisted_blocks > 0 {
        lines.push(format!(
            "{} block(s) belong to no listed pin, and garbage collection removes them",
            done.unlisted_blocks
        ));
    }
    context.show(done, || lines.join("\n"))?;
    context
        .note("copied packs were not read; run 'ipfs-kit tier check --read-data 100' before you delete the old folder");

    context.note("content comes back as plain pins; datasets, models, names and metadata need 'ipfs-kit repo import' of a backup");

    let mut failures = Vec::new();
    if !done.incomplete.is_empty() || !done.damaged.is_empty() {
        failures.push(
            "the bucket does not have everything. What can be reached of an incomplete pin is kept until 'ipfs-kit pin rm \
             CID'; 'ipfs-kit pin add CID' fetches the rest from peers. If the node had other tiers, recover those too",
        );
    }
    if done.is_list_outdated {
        failures.push(
            "the list of pins is older than the rest of the folder, so the latest pins may be missing; keep the old folder, and \
             'ipfs-kit pin add' those whose CIDs you know",
        );
    }
    if failures.is_empty() {
        Ok(())
    } else {
        Err(Failure::new(failures.join("\n")))
    }
}
