//! `dataset` and `model`: the same commands for two collections of named versions.

use std::{fmt::Display, path::PathBuf};

use clap::{Args, Subcommand};

use super::{
    pull::{self, PullArgs},
    restore::{self, RestoreArgs},
};
use crate::{
    base::time,
    cli::{
        Context, Failure, Need, json_help,
        output::{
            bytes,
            printable::printable,
            progress::{Progress, ProgressArg},
        },
        reach, upload,
    },
    http::{
        Client,
        client::{incremental::Uploaded, push::PushFiles},
        rest::registry::{RegistryRemoval, RegistryRemoved, RegistryTag},
    },
    names::ContentPath,
    registry::{Collection, Diff, Draft, List, Log, ValueChange, Version, check_alias, check_name},
};

#[derive(Args, Debug)]
#[command(
    after_help = "A version is NAME (the latest), NAME@NUMBER, NAME@ALIAS or NAME@ID.

Examples:
  ipfs-kit dataset push pets photos
  ipfs-kit model pull classifier@production"
)]
pub struct RegistryArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Store a folder or a file as the next version of a name
    Push(Box<PushArgs>),
    /// Write the files of a version to disk
    Pull(PullArgs),
    /// List the latest version of each name
    #[command(alias = "list", after_help = json_help::<List>("Examples:
  ipfs-kit dataset ls
  ipfs-kit model ls"))]
    Ls,
    /// Show the versions of a name, with metrics, sources and alias history
    #[command(after_help = json_help::<Log>("Examples:
  ipfs-kit dataset log pets
  ipfs-kit model log classifier"))]
    Log {
        /// Name of the dataset or model
        name: String,
    },
    /// Point an alias to a version
    #[command(after_help = json_help::<Version>("Examples:
  ipfs-kit dataset tag pets@1 cleaned
  ipfs-kit model tag classifier production --remove"))]
    Tag {
        /// The version
        #[arg(value_name = "NAME[@VERSION]")]
        reference: String,
        /// The alias, such as production
        #[arg(value_parser = check_alias)]
        alias: String,
        /// Remove the alias from the version that has it
        #[arg(long)]
        remove: bool,
    },
    /// Show the files, metrics and parameters in which two versions differ
    #[command(after_help = json_help::<Diff>("Examples:
  ipfs-kit dataset diff pets@1 pets
  ipfs-kit model diff classifier@production classifier"))]
    Diff {
        /// The first version
        from: String,
        /// The second version
        to: String,
    },
    /// Remove versions and release their files
    #[command(alias = "remove", after_help = json_help::<RegistryRemoved>("Version numbers are \
never reused.

Examples:
  ipfs-kit dataset rm pets@1
  ipfs-kit model rm classifier --all --force"))]
    Rm {
        /// The version, or only the name with --all
        #[arg(value_name = "NAME[@VERSION]")]
        reference: String,
        /// Remove every version of the name
        #[arg(long)]
        all: bool,
        /// Also remove versions that have aliases, and those aliases
        #[arg(long)]
        force: bool,
    },
    /// Bring back removed versions, with their numbers and aliases, while their files last
    Restore(RestoreArgs),
}

#[derive(Args, Debug)]
#[command(after_help = json_help::<Version>("Symbolic links are followed. Unchanged files are \
neither read nor stored again.

Examples:
  ipfs-kit dataset push pets photos -m 'with the summer pictures'
  ipfs-kit model push classifier project --from dataset:pets --metric accuracy=0.93"))]
struct PushArgs {
    /// A name such as iris or acme/resnet-50
    #[arg(value_parser = check_name)]
    name: String,
    /// A folder, a file, or a CID
    path: PathBuf,
    /// A description of the changes
    #[arg(short, long)]
    message: Option<String>,
    /// A metric, such as accuracy=0.93; may be repeated
    #[arg(long, value_name = "NAME=NUMBER", value_parser = metric)]
    metric: Vec<(String, f64)>,
    /// A parameter used to produce the version; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    param: Vec<(String, String)>,
    /// A source of the version: dataset:NAME, model:NAME@3 or a CID; may be repeated
    #[arg(long, value_name = "SOURCE")]
    from: Vec<String>,
    /// An alias to point to the new version; may be repeated
    #[arg(long, value_parser = check_alias)]
    alias: Vec<String>,
    /// Include files whose names begin with a dot; Zarr metadata is always included
    #[arg(short = 'H', long)]
    hidden: bool,
    /// Read all files, even those that seem unchanged since the last push
    #[arg(long)]
    rehash: bool,
    /// Return before the cluster has copies of the files
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    progress: ProgressArg,
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text
        .split_once('=')
        .filter(|(name, _)| !name.is_empty())
        .ok_or("expected NAME=VALUE")?;
    Ok((name.into(), value.into()))
}

fn metric(text: &str) -> Result<(String, f64), &'static str> {
    let (name, value) = pair(text)?;
    match value.parse::<f64>() {
        Ok(number) if number.is_finite() => Ok((name, number)),
        _ => Err("expected a number such as 0.93"),
    }
}

pub async fn run(kind: Collection, args: RegistryArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Repo).await?;
    let result = Box::pin(call(kind, args.command, node.client(), context)).await;
    node.close().await;
    result
}

async fn call(
    kind: Collection,
    command: Command,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    match command {
        Command::Push(args) => {
            let version = push(kind, *args, client, context).await?;
            warn(context, &version.warnings);
            context.show(&version, || line(&version))
        }
        Command::Pull(args) => pull::run(kind, args, client, context).await,
        Command::Ls => {
            let list: List = client
                .get_json("/api/v1/registry", &[("kind", kind.name())])
                .await?;
            warn(context, &list.warnings);
            context.show(&list, || {
                Vec::from_iter(list.versions.iter().map(line)).join("\n")
            })
        }
        Command::Log { name } => {
            let query = [("kind", kind.name()), ("arg", name.as_str())];
            let log: Log = client.get_json("/api/v1/registry/log", &query).await?;
            warn(context, &log.warnings);
            context.show(&log, || log_text(&log))
        }
        Command::Tag {
            reference,
            alias,
            remove,
        } => {
            let request = RegistryTag {
                kind,
                reference,
                alias,
                remove,
            };
            let version: Version = client.post_json("/api/v1/registry/tag", &request).await?;
            warn(context, &version.warnings);
            context.show(&version, || line(&version))
        }
        Command::Diff { from, to } => {
            let query = [
                ("kind", kind.name()),
                ("from", from.as_str()),
                ("to", to.as_str()),
            ];
            let client = client.clone().with_timeout(context.timeout_or(None));
            let diff: Diff = client.get_json("/api/v1/registry/diff", &query).await?;
            warn(context, &diff.warnings);
            context.show(&diff, || diff_text(&diff))
        }
        Command::Rm {
            reference,
            all,
            force,
        } => {
            let request = RegistryRemoval {
                kind,
                reference,
                all,
                force,
            };
            let reply: RegistryRemoved = client.post_json("/api/v1/registry/rm", &request).await?;

            let lines = Vec::from_iter(
                reply
                    .removed
                    .iter()
                    .map(|version| format!("removed {}", version.reference)),
            );
            context.show(&reply, || lines.join("\n"))?;

            context.note(&format!(
                "`ipfs-kit {kind} restore {}` undoes this while the files last",
                restore::reference_of(&reply.removed)
            ));
            Ok(())
        }
        Command::Restore(args) => restore::run(kind, args, client, context).await,
    }
}

pub(super) fn warn(context: &Context, warnings: &[String]) {
    for warning in warnings {
        context.note(&format!("warning: {}", printable(warning)));
    }
}

async fn upload_files(
    kind: Collection,
    args: &PushArgs,
    client: &Client,
    context: &Context,
) -> Result<Uploaded, Failure> {
    let is_stdin = args.path.as_os_str() == "-";
    let survey = if is_stdin {
        None
    } else {
        Some(upload::survey(&args.path, args.hidden).await?)
    };

    let progress = Progress::new(context, args.progress, "added", 1);
    if let Some(survey) = &survey {
        progress.expect(survey.scan.bytes());
    }

    let files = PushFiles {
        path: args.path.clone(),
        survey,
        with_hidden: args.hidden,
        rehash: args.rehash,
        cache_folder: None,
        is_local: reach::named_api(context).is_none(),
    };
    let uploading = client.upload_version(kind, &args.name, files, progress.of(0));
    Ok(uploading.await?)
}

async fn push(
    kind: Collection,
    args: PushArgs,
    client: &Client,
    context: &Context,
) -> Result<Version, Failure> {
    let client = client
        .clone()
        .with_timeout(context.timeout_or(None))
        .without_cid_base();

    let stored = args
        .path
        .to_str()
        .filter(|text| !args.path.exists() && ContentPath::parse(text).is_ok());
    let content = match stored {
        Some(stored) => Uploaded::already_stored(stored.to_owned()),
        None => upload_files(kind, &args, &client, context).await?,
    };

    let draft = Draft {
        name: args.name,
        message: args.message,
        metrics: args.metric.into_iter().collect(),
        params: args.param.into_iter().collect(),
        sources: args.from,
        aliases: args.alias.into_iter().collect(),
    };

    let committing = client.commit_version(kind, content, draft, args.no_wait);
    Ok(committing.await?)
}

fn line(found: &Version) -> String {
    let Version {
        name, version, cid, ..
    } = found;
    let size = bytes(found.size.unwrap_or(0));
    let time = time::utc(found.created_ms);
    let aliases = if found.aliases.is_empty() {
        String::new()
    } else {
        format!("  ({})", found.aliases.join(", "))
    };
    format!("{name}@{version}  {cid}  {size}  {time}{aliases}")
}

fn log_text(log: &Log) -> String {
    let mut lines = Vec::new();
    for version in &log.versions {
        lines.push(line(version));
        if let Some(message) = &version.message {
            lines.push(format!("  {message}"));
        }
        lines.push(format!("  id      {}", version.id));
        for (name, value) in &version.metrics {
            lines.push(format!("  metric  {name}={value}"));
        }
        for (name, value) in &version.params {
            lines.push(format!("  param   {name}={value}"));
        }
        for source in &version.sources {
            let source = source.reference.as_ref().unwrap_or(&source.cid);
            lines.push(format!("  from    {source}"));
        }
        for warning in &version.warnings {
            lines.push(format!("  warning {warning}"));
        }
    }

    for moved in &log.moves {
        let version = log
            .versions
            .iter()
            .find(|version| Some(&version.id) == moved.id.as_ref());
        let target = match (version, &moved.id) {
            (Some(version), _) => format!("-> {}", version.version),
            (None, Some(_)) => "-> a removed version".into(),
            (None, None) => "removed".into(),
        };
        lines.push(format!(
            "{}  {} {target}",
            time::utc(moved.created_ms),
            moved.alias
        ));
    }

    Vec::from_iter(lines.iter().map(|line| printable(line))).join("\n")
}

fn diff_text(diff: &Diff) -> String {
    let mut lines = Vec::new();
    for file in &diff.files {
        let sizes = ValueChange {
            name: file.path.clone(),
            from: file.from_size.map(bytes),
            to: file.to_size.map(bytes),
        };
        lines.push(change_line("file", &sizes));
    }
    for change in &diff.metrics {
        lines.push(change_line("metric", change));
    }
    for change in &diff.params {
        lines.push(change_line("param", change));
    }

    if lines.is_empty() {
        return format!(
            "{} and {} have the same files, metrics and parameters",
            diff.from, diff.to
        );
    }
    Vec::from_iter(lines.iter().map(|line| printable(line))).join("\n")
}

fn change_line<T: Display>(label: &str, change: &ValueChange<T>) -> String {
    let sign = match (&change.from, &change.to) {
        (None, _) => '+',
        (_, None) => '-',
        _ => '~',
    };
    let values = Vec::from_iter(change.from.iter().chain(&change.to).map(T::to_string));
    format!(
        "{sign} {label:<6}  {}  {}",
        change.name,
        values.join(" -> ")
    )
}
