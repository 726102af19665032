//! The local files of a job: its job file and its inputs.

use std::{
    collections::HashMap,
    io::Read,
    path::{Path, PathBuf},
};

use ipfs_kit_client::{AddOptions, Client, incremental::Incremental, survey::ignored_note};
use ipfs_kit_datasets::is_reference;
use ipfs_kit_ipfs::{content::local::Scan, names::ContentPath};
use ipfs_kit_jobs::{Job, shell_option};

use super::program::ProgramArgs;
use crate::cli::{
    Failure,
    output::printable::printable,
    tasks::task::need,
    upload::{self, walk_options},
};

const MAX_FILE_BYTES: u64 = 1 << 20;

/// Whether an input is a local path rather than a CID, an IPFS path or a reference.
fn is_local(input: &str) -> bool {
    !input.is_empty()
        && !input.starts_with("/ipfs/")
        && !input.starts_with("/ipns/")
        && !is_reference(input)
        && ContentPath::parse(input).is_err()
}

/// Reads a job file in YAML or JSON. Its paths are relative to its folder.
pub(super) fn read(path: &Path) -> Result<Job, Failure> {
    let failure = |reason: String| Failure::new(format!("{}: {reason}", path.display()));

    let mut bytes = Vec::new();
    let read = std::fs::File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
    if read.map_err(|error| failure(error.to_string()))? as u64 > MAX_FILE_BYTES {
        return Err(failure("the job file is larger than 1 MiB".into()));
    }

    let (text, _, malformed) = encoding_rs::UTF_8.decode(&bytes);
    if malformed || text.contains('\0') {
        return Err(failure("the job file is not UTF-8 text".into()));
    }

    // Templates put numbers and booleans in quotes.
    let options = serde_saphyr::options! { coerce_quoted_scalars: true };
    let mut job: Job = serde_saphyr::from_str_with_options(&text, options).map_err(|error| {
        let message = error.to_string();
        let first_line = message.lines().next().unwrap_or_default();
        failure(printable(first_line.trim_start_matches("error: ")))
    })?;

    for text in job.stages.iter_mut().flat_map(|stage| &mut stage.needs) {
        *text = need(text).map_err(failure)?;
    }

    let folder = Path::new(".").join(path.parent().unwrap_or(path));
    for input in job.inputs().into_iter().filter(|input| is_local(input)) {
        *input = folder
            .join(&*input)
            .components()
            .collect::<PathBuf>()
            .display()
            .to_string();
    }

    Ok(job)
}

/// The local files that a job reads.
#[derive(Default)]
pub(super) struct LocalInputs {
    /// The canonical paths of all inputs, and of the targets of their links.
    pub all: Vec<PathBuf>,
    /// The paths in `all` that belong to `--over`.
    pub over: Vec<PathBuf>,
    /// Notes about skipped files.
    pub notes: Vec<String>,
    /// The files of each input.
    pub scans: HashMap<String, Scan>,
}

/// Scans the inputs that are local files or folders, before anything is added.
pub(super) async fn survey(job: &mut Job, with_hidden: bool) -> Result<LocalInputs, Failure> {
    let programs = job
        .stages
        .iter()
        .map(|stage| &stage.program)
        .chain([&job.program]);
    let mut folders: Vec<String> = programs
        .flatten()
        .filter(|program| Path::new(program).is_dir())
        .cloned()
        .collect();

    let over = job.over.clone();
    let mut local = LocalInputs::default();
    for input in job.inputs().into_iter().filter(|input| is_local(input)) {
        std::fs::metadata(input.as_str()).map_err(|error| {
            Failure::new(format!(
                "`{}` is neither a CID nor a file or folder: {error}",
                printable(input)
            ))
        })?;

        // A program's folder is not scanned: packing it reports its skipped files.
        if let Some(index) = folders.iter().position(|folder| folder == input) {
            local
                .all
                .extend(std::fs::canonicalize(folders.swap_remove(index)));
            continue;
        }

        let survey = upload::survey(Path::new(input), with_hidden).await?;
        for note in survey
            .warning()
            .into_iter()
            .chain(ignored_note(&survey.ignored))
        {
            local.notes.push(format!("{}: {note}", printable(input)));
        }
        if *input == over {
            local.over.clone_from(&survey.roots);
        }
        local.all.extend(survey.roots);
        local.scans.insert(input.clone(), survey.scan);
    }

    Ok(local)
}

/// The program of each stage that has settings of its own, or else that of the job.
fn programs(job: &Job) -> Vec<Option<&String>> {
    if job.stages.is_empty() {
        return vec![job.program.as_ref()];
    }
    Vec::from_iter(job.stages.iter().map(|stage| stage.program.as_ref()))
}

/// For each stage with a local program, the options of `job run` that send it. `first` belongs to
/// the job's first program.
pub(super) fn program_options(job: &Job, first: &ProgramArgs) -> Vec<Option<String>> {
    let mut further = first.to_words();
    let options = |program: Option<&String>| {
        let path = program?;
        let mut words = std::mem::take(&mut further);
        words.insert(0, shell_option("program", path));
        is_local(path).then(|| words.join(" "))
    };
    programs(job).into_iter().map(options).collect()
}

/// Adds the local inputs, replaces their paths in `job` by CIDs, and returns each CID with its
/// path. They are not pinned, because a pin would outlast the job.
pub(super) async fn add(
    client: &Client,
    job: &mut Job,
    mut scans: HashMap<String, Scan>,
    with_hidden: bool,
    incremental: &Incremental,
) -> Result<Vec<(String, String)>, Failure> {
    let options = AddOptions {
        walk: walk_options(with_hidden),
        pin: false,
        ..AddOptions::default()
    };
    let client = client.clone().for_push();

    let stages = job.stages.iter_mut().map(|stage| &mut stage.program);
    for program in stages.chain([&mut job.program]).flatten() {
        if is_local(program) {
            *program = add_script(&client, Path::new(program), &options, incremental).await?;
        }
    }

    let mut added = HashMap::new();
    for input in job.inputs().into_iter().filter(|input| is_local(input)) {
        if !added.contains_key(input.as_str()) {
            let paths = [PathBuf::from(input.as_str())];
            let uploaded = client
                .add_incremental(
                    &paths,
                    &options,
                    incremental,
                    scans.remove(input.as_str()),
                    |_| {},
                )
                .await?;
            added.insert(input.clone(), uploaded.added.cid);
        }
        *input = added[input.as_str()].clone();
    }
    Ok(Vec::from_iter(
        added.into_iter().map(|(path, cid)| (cid, path)),
    ))
}

/// Adds a script in a folder, and returns its path there, from which the job takes its name.
async fn add_script(
    client: &Client,
    script: &Path,
    options: &AddOptions,
    incremental: &Incremental,
) -> Result<String, Failure> {
    let options = AddOptions {
        wrap: true,
        ..options.clone()
    };
    let paths = [script.to_owned()];
    let adding = client.add_incremental(&paths, &options, incremental, None, |_| {});
    let folder = adding.await?.added.cid;

    let name = script.file_name().unwrap_or_default().to_string_lossy();
    Ok(format!("{folder}/{name}"))
}
