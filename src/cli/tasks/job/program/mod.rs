//! `job pack`, and the same step of `job run`: makes a bundle of a program, its arguments and its
//! libraries.

mod environment;
mod requirements;
mod source;
mod uv;
mod uv_settings;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use clap::Args;

use ipfs_kit_base::{HasKind, Kind, cid};
use ipfs_kit_client::{AddOptions, Client, ClientError, routes};
use ipfs_kit_cluster::model::bundle::{MANIFEST, MAX_MANIFEST_BYTES, Manifest};
use ipfs_kit_ipfs::{content::WalkOptions, names::ContentPath};
use ipfs_kit_jobs::{BundleParts, Job, PackedBundle, WorkerPythons, shell_option};

use self::source::Source;
use crate::cli::{
    Context, Failure, Need, json_help,
    node::daemon::Stop,
    reach,
    tasks::task::{Line, pair},
};

#[derive(Args, Clone, Debug, Default, PartialEq)]
pub(super) struct ProgramArgs {
    /// The file to run in the program's folder [default: main.py, __main__.py or main]
    #[arg(long, value_name = "NAME")]
    entry: Option<String>,
    /// Argument to pass to the program; may be repeated
    #[arg(long = "arg", value_name = "ARGUMENT", allow_hyphen_values = true)]
    args: Vec<String>,
    /// Environment variable for the program, not suitable for secrets; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    env: Vec<(String, String)>,
    /// Python libraries to send with the program, in addition to its inline dependencies; requires
    /// uv
    #[arg(long, value_name = "FILE")]
    pub requirements: Option<PathBuf>,
}

impl ProgramArgs {
    /// The options as they are typed in a shell.
    pub(super) fn to_words(&self) -> Vec<String> {
        let mut words = Vec::from_iter(self.entry.iter().map(|name| shell_option("entry", name)));
        words.extend(self.args.iter().map(|arg| shell_option("arg", arg)));
        for (key, value) in &self.env {
            words.push(shell_option("env", &format!("{key}={value}")));
        }
        if let Some(file) = &self.requirements {
            words.push(shell_option("requirements", &file.to_string_lossy()));
        }
        words
    }
}

#[derive(Args, Debug)]
#[command(after_help = json_help::<PackedBundle>(
    "Libraries are resolved for the workers that are connected now.
The daemon keeps the bundle for an hour; run `pin add` to keep it for longer.

Examples:
  ipfs-kit job pack ./resize.py
  ipfs-kit job pack ./project --entry train.py --arg --fast --requirements requirements.txt"))]
pub(super) struct PackArgs {
    /// The program's file or folder
    #[arg(value_name = "FILE|DIR")]
    program: PathBuf,
    #[command(flatten)]
    options: ProgramArgs,
    /// Resolve libraries for the daemon's own Python, for jobs with `--parallel 0`
    #[arg(long)]
    this_node: bool,
}

pub(super) async fn run(args: PackArgs, context: &Context) -> Result<(), Failure> {
    let source = Source::read(&args.program, &args.options)?;
    let node = reach::node(context, Need::Daemon).await?;
    let client = node
        .client()
        .clone()
        .with_timeout(context.timeout_or(None))
        .without_cid_base();

    let mut stop = Stop::listen()?;
    let line = Line::new(context, "reading the program".to_owned());
    let packer = Packer {
        client: &client,
        context,
        line: &line,
    };

    let packing = async {
        packer
            .pack(source, packer.pythons(args.this_node).await?)
            .await
    };
    let mut bundle = tokio::select! {
        bundle = packing => bundle,
        never = line.draw() => never,
        () = stop.wait() => Err(Failure::Stopped),
    }?;
    drop(line);

    context.rebase(&mut bundle.cid)?;
    context.show(&bundle, || bundle.cid.clone())
}

/// Packs programs into bundles, and reports progress on a status line.
pub(super) struct Packer<'a> {
    pub client: &'a Client,
    pub context: &'a Context,
    pub line: &'a Line,
}

impl Packer<'_> {
    /// Packs each local program of `job` that needs a bundle, and replaces its path by the bundle's
    /// CID. `options` apply to the first program.
    pub(super) async fn pack_job(
        &self,
        job: &mut Job,
        options: &ProgramArgs,
    ) -> Result<(), Failure> {
        let is_local = job.parallel == Some(0);
        let is_path =
            |program: &str| ContentPath::parse(program).is_err() && Path::new(program).exists();
        let stage_programs = job
            .stages
            .iter_mut()
            .filter_map(|stage| stage.program.as_mut());
        let programs: Vec<&mut String> = job.program.iter_mut().chain(stage_programs).collect();

        let mut options = options.clone();
        let first = programs.first().map(|program| program.as_str());
        if options != ProgramArgs::default() && !first.is_some_and(is_path) {
            if !self.is_packed_with(first, &options).await? {
                let options = "`--entry`, `--arg`, `--env` and `--requirements`";
                return Err(Failure::new(format!(
                    "{options} require a `--program` that is an existing file or folder; those of \
                     a bundle cannot be changed"
                )));
            }
            options = ProgramArgs::default();
        }

        for program in programs.into_iter().filter(|program| is_path(program)) {
            let source = Source::read(Path::new(program), &std::mem::take(&mut options))?;
            if source.is_plain && source.requirements.is_none() {
                continue;
            }

            match self.pythons(is_local).await {
                // The workers or the daemon run a release without bundles. The script may still
                // find its libraries installed there.
                Err(error)
                    if source.is_plain
                        && matches!(error.kind(), Kind::Invalid | Kind::NotFound) =>
                {
                    self.note(&format!("{program} is sent without its libraries: {error}"));
                }
                workers => *program = Box::pin(self.pack(source, workers?)).await?.cid,
            }
            self.line.set("reading the input".into());
        }
        Ok(())
    }

    /// Whether `program` is the CID of a bundle that has exactly these options, as in the command
    /// that repeats a failed task.
    async fn is_packed_with(
        &self,
        program: Option<&str>,
        options: &ProgramArgs,
    ) -> Result<bool, ClientError> {
        let Some(bundle) = program.filter(|program| cid::parse(program).is_ok()) else {
            return Ok(false);
        };

        let path = format!("{bundle}/{MANIFEST}");
        let limit = Some(MAX_MANIFEST_BYTES as u64);
        let reading = async { self.client.cat(&path, 0, limit).await?.json().await };
        let manifest: Manifest = match reading.await {
            Ok(manifest) => manifest,
            // Content that cannot be reached is reported as such; anything else is no bundle.
            Err(_) => return self.client.entry(bundle).await.map(|_| false),
        };

        Ok(options.entry.is_none()
            && options.requirements.is_none()
            && options.args == manifest.args
            && BTreeMap::from_iter(options.env.iter().cloned()) == manifest.env)
    }

    async fn pythons(&self, is_local: bool) -> Result<WorkerPythons, ClientError> {
        self.client
            .call(
                routes::JOBS_PYTHONS,
                &[("this-node", if is_local { "true" } else { "false" })],
            )
            .await
    }

    async fn pack(
        &self,
        source: Source,
        WorkerPythons { pythons }: WorkerPythons,
    ) -> Result<PackedBundle, Failure> {
        if pythons.is_empty() && (source.manifest.python || source.requirements.is_some()) {
            let remedy = "install the system's python3 (CPython 3.8 or later) on a worker";
            return Err(Failure::new(format!(
                "no worker has a Python inside its sandbox; {remedy}"
            )));
        }

        let staged = temporary_folder()?;
        for note in source.stage(staged.path())? {
            self.note(&note);
        }

        let environments = match &source.requirements {
            Some(requirements) => self.environments(requirements, pythons).await?,
            None => BTreeMap::new(),
        };
        let parts = BundleParts {
            files: self.add(staged.path()).await?,
            manifest: source.manifest,
            environments,
        };
        Ok(self.client.post(routes::JOBS_PACK, &parts).await?)
    }

    /// Adds a part of a bundle. Its CID depends only on names and bytes.
    async fn add(&self, folder: &Path) -> Result<String, Failure> {
        let options = AddOptions {
            walk: WalkOptions {
                recursive: true,
                hidden: true,
                ignore_files: &[],
                dereference: true,
                ..WalkOptions::default()
            },
            pin: false,
            profile: Some("unixfs-v1-2025".into()),
            ..AddOptions::default()
        };

        Ok(self
            .client
            .clone()
            .for_push()
            .add(folder, &options, |_| {})
            .await?
            .cid)
    }

    fn note(&self, text: &str) {
        self.line.note(self.context, &format!("note: {text}"));
    }
}

fn temporary_folder() -> Result<tempfile::TempDir, Failure> {
    tempfile::TempDir::with_prefix("ipfs-kit-")
        .map_err(|error| failure(&std::env::temp_dir(), error))
}

fn failure(path: &Path, reason: impl std::fmt::Display) -> Failure {
    Failure::new(format!("{}: {reason}", path.display()))
}
