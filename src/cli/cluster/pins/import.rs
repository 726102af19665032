//! `cluster pin import`. The whole file is checked before the first pin is made.

use std::{
    collections::BTreeSet,
    error::Error,
    fs::File,
    io::{BufRead, BufReader, BufWriter, Seek, Write},
    path::{Path, PathBuf},
};

use futures::{StreamExt, TryStreamExt, stream};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::time;
use ipfs_kit_client::{Client, routes};
use ipfs_kit_cluster::state::group::MAX_POOLS;
use ipfs_kit_server::http::{
    model::ClusterPinsReply, rest::pin_changes::ImportRequest, route::BODY_LIMIT_BYTES,
};

use super::pin_set;
use crate::cli::{Context, Failure, output::printable::printable, tasks::task::with_waiting_line};

const CONCURRENT_REQUESTS: usize = 4;
const FORMATS: &str = "expected one CID per line, or the output of `cluster pin ls --format json` \
    or `ipfs-cluster-service state export`";

#[derive(Default, Serialize, JsonSchema)]
pub(super) struct ImportOutput {
    /// Pins that were created or updated
    imported: u64,
    /// Imported pins that were direct, and are now recursive
    direct: u64,
    /// Imported pins that asked for a copy on every peer (now the cluster's default) or for more
    /// than 16 (now 16)
    fewer_copies: u64,
    /// Imported pins that had an owner or followed a name, and are now plain pins of their CIDs
    owned: u64,
    /// Pins that were left out because they have expired
    expired: u64,
    /// Shards that were left out because the pin of their root covers them
    shards: u64,
}

impl ImportOutput {
    fn text(&self) -> String {
        let remarks = [
            (self.direct, "direct, now recursive"),
            (
                self.fewer_copies,
                "for every peer or more than 16, now with pins.target_copies or 16 copies",
            ),
            (
                self.owned,
                "had an owner or followed a name, now your own pins of their CIDs",
            ),
            (self.expired, "expired, left out"),
            (self.shards, "shards, covered by the pins of their roots"),
        ];

        let remarks = remarks
            .iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, what)| format!("\n  {count} {what}"));
        format!(
            "pins imported: {}{}",
            self.imported,
            remarks.collect::<String>()
        )
    }
}

pub(super) async fn run(file: PathBuf, client: &Client, context: &Context) -> Result<(), Failure> {
    context.note_stdin(std::slice::from_ref(&file));
    let unreadable = |error| {
        Failure::new(printable(&format!(
            "nothing was imported from {}: {error}",
            file.display()
        )))
    };
    let (output, requests) = prepare(&file).map_err(unreadable)?;

    let post = |line: std::io::Result<String>| async move {
        let body: ImportRequest = line
            .and_then(|line| Ok(serde_json::from_str(&line)?))
            .map_err(|error| error.to_string())?;
        let reply: ClusterPinsReply = client
            .post(routes::CLUSTER_PINS_IMPORT, &body)
            .await
            .map_err(|error| error.to_string())?;
        for note in &reply.notes {
            context.note(&printable(note));
        }
        Ok::<_, String>(())
    };
    let posts = stream::iter(BufReader::new(requests).lines())
        .map(post)
        .buffered(CONCURRENT_REQUESTS);

    let stopped = |error| {
        Failure::new(format!(
            "{error}; the import is incomplete, and can be run again"
        ))
    };
    with_waiting_line(context, "the cluster's log", posts.try_collect::<()>())
        .await
        .map_err(stopped)?;
    context.show(&output, || output.text())
}

/// Checks and counts the pins. Returns a temporary file with the body of a request in each line.
fn prepare(file: &Path) -> Result<(ImportOutput, File), Box<dyn Error>> {
    let input: Box<dyn BufRead> = if file == Path::new("-") {
        Box::new(std::io::stdin().lock())
    } else {
        Box::new(BufReader::new(File::open(file)?))
    };

    let mut output = ImportOutput::default();
    let mut pools = BTreeSet::new();
    let mut batch = String::new();
    let mut requests = BufWriter::new(tempfile::tempfile()?);
    let mut write =
        |batch: String| writeln!(requests, r#"{{"pins":[{}]}}"#, batch.trim_end_matches(','));

    for (number, pin) in (1u64..).zip(pin_set::read(input)?) {
        let pin = pin.map_err(|error| format!("{error}; {FORMATS}"))?;
        let is_shard = pin.is_shard();
        let is_direct = pin.is_direct();
        let has_too_many = pin.has_too_many_copies();
        let is_owned = pin.is_owned();
        let pin = pin
            .converted()
            .map_err(|why| format!("pin {number}: {why}"))?;

        if is_shard {
            output.shards += 1;
        } else if pin.expires_ms.is_some_and(|at| at <= time::unix_ms()) {
            output.expired += 1;
        } else {
            let (pool, ..) = pin
                .checked()
                .map_err(|why| format!("pin {number}: {why}"))?;
            pools.extend(pool.own_target().map(|_| pool));
            output.imported += 1;
            output.owned += u64::from(is_owned);
            output.direct += u64::from(is_direct);
            output.fewer_copies += u64::from(has_too_many);
            batch.extend([&serde_json::to_string(&pin)?, ","]);
        }

        if batch.len() > BODY_LIMIT_BYTES / 2 {
            write(std::mem::take(&mut batch))?;
        }
    }

    if output.imported + output.expired + output.shards == 0 {
        return Err(format!("the file has no pins; {FORMATS}").into());
    }
    if pools.len() > MAX_POOLS {
        return Err(format!(
            "the file has {} pairs of replication factors, but a cluster supports {MAX_POOLS}",
            pools.len()
        )
        .into());
    }

    write(batch)?;
    let mut requests = requests.into_inner()?;
    requests.rewind()?;
    Ok((output, requests))
}
