//! The local files of a job: its job file, its inputs and its results.

use std::{collections::HashMap, io::Read, path::Path};

use crate::{
    cli::{Failure, output::printable::printable, tasks::task::need},
    content::WalkOptions,
    http::{Client, client::AddOptions},
    jobs::Job,
    names::ContentPath,
};

const MAX_FILE_BYTES: u64 = 1 << 20;

fn is_local(input: &str) -> bool {
    !input.is_empty()
        && !input.starts_with("/ipfs/")
        && !input.starts_with("/ipns/")
        && ContentPath::parse(input).is_err()
}

/// Reads a job file in YAML or JSON. Its paths are relative to its folder.
pub fn read(path: &Path) -> Result<Job, Failure> {
    let failure = |why: String| Failure::new(format!("{}: {why}", path.display()));
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
    if read.map_err(|error| failure(error.to_string()))? as u64 > MAX_FILE_BYTES {
        return Err(failure("a job file has at most 1 MiB".into()));
    }
    let (text, _, malformed) = encoding_rs::UTF_8.decode(&bytes);
    if malformed || text.contains('\0') {
        return Err(failure("it is no text in UTF-8".into()));
    }
    let mut job: Job = serde_saphyr::from_str(&text).map_err(|error| {
        failure(printable(error.to_string().lines().next().unwrap_or_default().trim_start_matches("error: ")))
    })?;
    for text in job.stages.iter_mut().flat_map(|stage| &mut stage.needs) {
        *text = need(text).map_err(failure)?;
    }
    let folder = Path::new(".").join(path.parent().unwrap_or(path));
    for input in job.inputs().into_iter().filter(|input| is_local(input)) {
        *input = folder.join(&*input).components().collect::<std::path::PathBuf>().display().to_string();
    }
    Ok(job)
}

/// Adds the inputs that are local files or folders, as `add -r` does, and names them by their CIDs. Those of a
/// detached job get no pin here, which would outlast the job.
pub async fn add(client: &Client, job: &mut Job, is_detached: bool) -> Result<(), Failure> {
    let mut local = job.inputs();
    local.retain(|input| is_local(input));
    for input in &local {
        std::fs::metadata(input.as_str()).map_err(|error| {
            Failure::new(format!("'{}' is neither a CID nor a file or folder: {error}", printable(input)))
        })?;
    }
    let walk = WalkOptions { recursive: true, ..WalkOptions::default() };
    let options = AddOptions { walk, dereference_args: true, pin: !is_detached, ..AddOptions::default() };
    let client = if is_detached { client.clone().for_push() } else { client.clone() };

    let mut added = HashMap::new();
    for input in local {
        if !added.contains_key(input.as_str()) {
            added.insert(input.clone(), client.add(Path::new(input), &options, |_| {}).await?.cid);
        }
        *input = added[input.as_str()].clone();
    }
    Ok(())
}

/// Fails before the work if its results cannot go there.
pub fn check_output(folder: Option<&Path>) -> Result<(), Failure> {
    match folder.filter(|folder| folder.exists() && !folder.is_dir()) {
        Some(file) => Err(Failure::new(format!("{} is no folder; -o names one for the results", file.display()))),
        None => Ok(()),
    }
}

/// Writes the results into a folder, as `get` does.
pub async fn write(client: &Client, cid: &str, folder: Option<&Path>) -> Result<(), Failure> {
    let Some(folder) = folder else { return Ok(()) };
    let failure = |why: String| Failure::new(format!("{why}; 'ipfs-kit get {cid}' has the results"));
    std::fs::create_dir_all(folder).map_err(|error| failure(format!("{}: {error}", folder.display())))?;
    client.get(cid, folder, |_| {}).await.map(drop).map_err(|error| failure(error.to_string()))
}
