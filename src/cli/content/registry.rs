//! `dataset` and `model`: the same commands for two collections of named versions.

use std::fmt::Display;

use clap::{Args, Subcommand};

use ipfs_kit_base::time;
use ipfs_kit_client::{Client, routes};
use ipfs_kit_datasets::{Collection, Diff, List, Log, ValueChange, Version, check_alias};
use ipfs_kit_server::http::rest::registry::{RegistryRemoval, RegistryRemoved, RegistryTag};

use super::{
    folder_status::{self, StatusArgs},
    pull::{self, PullArgs},
    push::{self, PushArgs},
    restore::{self, RestoreArgs},
};
use crate::cli::{
    Context, Failure, Need, json_help,
    output::{bytes, printable::printable},
    reach,
};

#[derive(Args, Debug)]
#[command(
    after_help = "A version is NAME (the latest), NAME@NUMBER, NAME@ALIAS or NAME@ID.

Examples:
  ipfs-kit dataset push pets photos
  ipfs-kit model pull classifier@production"
)]
pub(crate) struct RegistryArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Store a folder or a file as the next version of a name
    Push(Box<PushArgs>),
    /// Write the files of a version to disk
    Pull(PullArgs),
    /// Show how a folder differs from the version of its last pull or push
    Status(StatusArgs),
    /// List the latest version of each name
    #[command(after_help = json_help::<List>("Examples:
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
        /// Remove the alias; with NAME@VERSION, only if that version has it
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
    #[command(after_help = json_help::<RegistryRemoved>("Version numbers are \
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

pub(crate) async fn run(
    kind: Collection,
    args: RegistryArgs,
    context: &Context,
) -> Result<(), Failure> {
    let need = match args.command {
        Command::Push(_) => Need::Write,
        Command::Tag { .. } | Command::Rm { .. } | Command::Restore(_) => Need::Repo,
        Command::Pull(_)
        | Command::Status(_)
        | Command::Ls
        | Command::Log { .. }
        | Command::Diff { .. } => Need::Read,
    };
    let node = reach::node(context, need).await?;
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
            let version = Box::pin(push::run(kind, *args, client, context)).await?;
            context.show(&version, || line(&version))
        }
        Command::Pull(args) => Box::pin(pull::run(kind, args, client, context)).await,
        Command::Status(args) => Box::pin(folder_status::run(kind, args, client, context)).await,
        Command::Ls => {
            let list: List = client
                .call(routes::REGISTRY, &[("kind", kind.name())])
                .await?;
            warn(context, &list.warnings);
            context.show(&list, || {
                if context.shows_headings() {
                    table(&list.versions)
                } else {
                    Vec::from_iter(list.versions.iter().map(line)).join("\n")
                }
            })
        }
        Command::Log { name } => {
            let query = [("kind", kind.name()), ("arg", name.as_str())];
            let log: Log = client.call(routes::REGISTRY_LOG, &query).await?;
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
                expected: None,
            };
            let version: Version = client.post(routes::REGISTRY_TAG, &request).await?;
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
            let diff: Diff = client.call(routes::REGISTRY_DIFF, &query).await?;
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
            // A name may have tens of thousands of versions.
            let client = match all {
                true => client.clone().with_timeout(context.timeout_or(None)),
                false => client.clone(),
            };
            let reply: RegistryRemoved = client.post(routes::REGISTRY_RM, &request).await?;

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

/// The versions in aligned columns below their headings.
fn table(versions: &[Version]) -> String {
    let mut rows = vec![["VERSION", "CID", "SIZE", "CREATED", "ALIASES"].map(String::from)];
    rows.extend(versions.iter().map(|found| {
        [
            format!("{}@{}", found.name, found.version),
            found.cid.clone(),
            bytes(found.size.unwrap_or(0)),
            time::utc(found.created_ms),
            found.aliases.join(", "),
        ]
    }));

    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let widths: [usize; 5] = std::array::from_fn(width);
    let lines = rows.iter().map(|row| {
        let cells = row.iter().zip(widths);
        let cells = Vec::from_iter(cells.map(|(cell, width)| format!("{cell:width$}")));
        cells.join("  ").trim_end().to_owned()
    });
    Vec::from_iter(lines).join("\n")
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
        let mut line = change_line("file", &sizes);
        if let (Some(from), Some(to)) = (&file.from_mode, &file.to_mode) {
            line += &format!(", mode {from} -> {to}");
        }
        lines.push(line);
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
