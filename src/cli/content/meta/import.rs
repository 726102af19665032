//! `meta import`: stores the records of a file as this node's own.

use std::{
    fs::File,
    io::{self, BufReader, Read, Seek},
    path::{Path, PathBuf},
};

use clap::{Args, ValueEnum};
use futures::{StreamExt, stream::FuturesOrdered};
use jiff::{Timestamp, tz::TimeZone};

use ipfs_kit_base::{time, units::plural};
use ipfs_kit_client::{Client, routes};
use ipfs_kit_metadata::files::{Import, Options};
use ipfs_kit_server::http::{
    model::{MetaImported, MetaRecord},
    rest::metadata::MetaWrite,
};

use crate::cli::{Context, Failure, output::printable::printable};

/// Maximum size of the records in one request, below the API's limit of 256 KiB per request.
pub(super) const REQUEST_BYTES: usize = 192 * 1024;
/// Number of concurrent requests, enough to keep both the client and the node busy.
const CONCURRENT_REQUESTS: usize = 4;

#[derive(Args, Debug)]
pub(super) struct ImportArgs {
    /// The file; - is standard input
    #[arg(default_value = "-")]
    file: PathBuf,
    /// Read the file as a table, regardless of its name and first bytes
    #[arg(long)]
    csv: bool,
    /// How to read a date such as 3/4/2026 [default: inferred from its column]
    #[arg(long, value_name = "ORDER")]
    dates: Option<DateOrder>,
    /// The decimal mark, for numbers such as 1,234 [default: inferred from the other numbers]
    #[arg(long, value_name = "MARK")]
    decimal: Option<DecimalMark>,
    /// Replace whole records, and so remove the fields that a row lacks or leaves empty
    #[arg(long)]
    replace: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum DateOrder {
    DayFirst,
    MonthFirst,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum DecimalMark {
    Point,
    Comma,
}

impl ImportArgs {
    fn options(&self) -> Options {
        let extension = self.file.extension().unwrap_or_default();
        let table = match extension.to_ascii_lowercase().to_str() {
            _ if self.csv => Some(true),
            Some("csv" | "tsv") => Some(true),
            Some("json" | "jsonl" | "ndjson") => Some(false),
            _ => None,
        };

        let now = Timestamp::from_millisecond(time::unix_ms().cast_signed()).unwrap_or_default();
        Options {
            table,
            month_first: self.dates.map(|order| order == DateOrder::MonthFirst),
            decimal_comma: self.decimal.map(|mark| mark == DecimalMark::Comma),
            year: TimeZone::UTC.to_datetime(now).year(),
        }
    }
}

pub(super) async fn run(
    args: ImportArgs,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    context.note_stdin(std::slice::from_ref(&args.file));
    let in_file = |reason: String| format!("{}: {}", args.file.display(), printable(&reason));
    let file = seekable(&args.file).map_err(|error| Failure::new(in_file(error.to_string())))?;
    let mut import = Import::open(BufReader::new(file), args.options())
        .map_err(|reason| Failure::new(in_file(reason)))?;

    let records = import.by_ref().map(|read| {
        read.map(|(cid, record)| MetaRecord::of(cid, record))
            .map_err(in_file)
    });
    let stored = store(records, args.replace, client).await;
    for note in import.notes().iter() {
        context.note(&format!("note: {}", printable(note)));
    }

    let output = stored?;
    context.show(&output, || format!("{} records imported", output.imported))
}

/// The file, or a temporary copy of a pipe: an import reads its input twice.
fn seekable(path: &Path) -> io::Result<File> {
    let mut pipe: Box<dyn Read> = if path.as_os_str() == "-" {
        Box::new(io::stdin())
    } else if path.is_file() {
        return File::open(path);
    } else {
        Box::new(File::open(path)?)
    };

    let no_copy = |error| {
        io::Error::other(format!(
            "failed to create a temporary copy: {error}; set TMPDIR, or pass a regular file"
        ))
    };
    let mut copy = tempfile::tempfile().map_err(no_copy)?;
    io::copy(&mut pipe, &mut copy)?;
    copy.rewind()?;
    Ok(copy)
}

/// Stores the records up to the first invalid one. They are sent in concurrent batches, which may
/// be applied in any order.
pub(super) async fn store(
    records: impl Iterator<Item = Result<MetaRecord, String>>,
    replace: bool,
    client: &Client,
) -> Result<MetaImported, Failure> {
    let send = |records| async move {
        let request = MetaWrite { records, replace };
        let sending = client.post(routes::META_IMPORT, &request);
        sending.await
    };

    let mut in_flight = FuturesOrdered::new();
    let mut total = MetaImported::default();
    let mut batch = Vec::new();
    let mut batch_bytes = 0;
    let mut read_error = None;

    for record in records {
        let record = match record {
            Ok(record) => record,
            Err(reason) => {
                read_error = Some(reason);
                break;
            }
        };

        let bytes = serde_json::to_vec(&record).map_or(0, |json| json.len());
        if batch_bytes + bytes > REQUEST_BYTES {
            in_flight.push_back(send(std::mem::take(&mut batch)));
            batch_bytes = 0;
        }
        if in_flight.len() == CONCURRENT_REQUESTS
            && let Some(stored) = in_flight.next().await
        {
            total.imported += stored?.imported;
        }
        batch_bytes += bytes;
        batch.push(record);
    }

    if !batch.is_empty() {
        in_flight.push_back(send(batch));
    }
    while let Some(stored) = in_flight.next().await {
        total.imported += stored?.imported;
    }

    match read_error {
        Some(reason) => Err(Failure::new(format!(
            "{reason}; imported the {} before it",
            plural(total.imported, "record")
        ))),
        None => Ok(total),
    }
}
