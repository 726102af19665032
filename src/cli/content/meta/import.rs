//! `meta import`: stores the records of a file as this node's own.

use std::{
    fs::File,
    io::{self, BufReader, Read, Seek},
    path::{Path, PathBuf},
};

use clap::{Args, ValueEnum};
use futures::{StreamExt, stream::FuturesOrdered};
use jiff::{Timestamp, tz::TimeZone};

use crate::{
    base::time,
    cli::{Context, Failure, output::printable::printable},
    http::{
        Client,
        client::ClientError,
        model::{MetaImported, MetaRecord, MetaRecords},
    },
    metadata::files::{Import, Options},
};

/// Bytes of records in one request; a request may have 256 KiB.
pub const REQUEST_BYTES: usize = 192 * 1024;
/// Requests at once, which keep both ends busy.
const PARALLEL: usize = 4;

#[derive(Args, Debug)]
pub struct ImportArgs {
    /// The file; - is standard input
    #[arg(default_value = "-")]
    file: PathBuf,
    /// Read a table, whatever the file's name and beginning
    #[arg(long)]
    csv: bool,
    /// How to read 3/4/2026 [default: as the other dates of its column]
    #[arg(long, value_name = "ORDER")]
    dates: Option<DateOrder>,
    /// The decimal mark, for numbers like 1,234 [default: as in the other numbers]
    #[arg(long, value_name = "MARK")]
    decimal: Option<DecimalMark>,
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
        let table = match self
            .file
            .extension()
            .unwrap_or_default()
            .to_ascii_lowercase()
            .to_str()
        {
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

pub async fn run(args: ImportArgs, client: &Client, context: &Context) -> Result<(), Failure> {
    context.note_stdin(std::slice::from_ref(&args.file));
    let in_file = |why: String| format!("{}: {}", args.file.display(), printable(&why));
    let file = seekable(&args.file).map_err(|error| Failure::new(in_file(error.to_string())))?;
    let mut import = Import::open(BufReader::new(file), args.options())
        .map_err(|why| Failure::new(in_file(why)))?;
    let records = import.by_ref().map(|read| {
        read.map(|(cid, record)| MetaRecord::of(cid, record))
            .map_err(in_file)
    });
    let stored = store(records, client).await;
    import
        .notes()
        .iter()
        .for_each(|note| context.note(&format!("note: {}", printable(note))));
    let output = stored?;
    context.show(&output, || format!("{} records imported", output.imported))
}

/// The file, or a temporary copy of a pipe: an import reads its input twice.
fn seekable(path: &Path) -> io::Result<File> {
    let mut pipe: Box<dyn Read> = match path {
        _ if path.as_os_str() == "-" => Box::new(io::stdin()),
        _ if path.is_file() => return File::open(path),
        _ => Box::new(File::open(path)?),
    };
    let no_copy = |error| {
        io::Error::other(format!(
            "no temporary copy can be made ({error}); set TMPDIR, or name a file"
        ))
    };
    let mut copy = tempfile::tempfile().map_err(no_copy)?;
    io::copy(&mut pipe, &mut copy)?;
    copy.rewind()?;
    Ok(copy)
}

async fn send(client: &Client, records: Vec<MetaRecord>) -> Result<MetaImported, ClientError> {
    client
        .post_json("/api/v1/meta/import", &MetaRecords { records })
        .await
}

/// Stores the records before the first error, in requests that fit and may overtake each other.
pub async fn store(
    records: impl Iterator<Item = Result<MetaRecord, String>>,
    client: &Client,
) -> Result<MetaImported, Failure> {
    let mut sent = FuturesOrdered::new();
    let mut total = 0;
    let mut waiting = Vec::new();
    let mut size = 0;
    let mut wrong = None;
    for record in records.map_while(|record| record.map_err(|why| wrong = Some(why)).ok()) {
        let bytes = serde_json::to_vec(&record).map_or(0, |json| json.len());
        if size + bytes > REQUEST_BYTES {
            sent.push_back(send(client, std::mem::take(&mut waiting)));
            size = 0;
        }
        if sent.len() == PARALLEL {
            total += sent
                .next()
                .await
                .transpose()?
                .map_or(0, |part| part.imported);
        }
        size += bytes;
        waiting.push(record);
    }
    if !waiting.is_empty() {
        sent.push_back(send(client, waiting));
    }
    while let Some(stored) = sent.next().await {
        total += stored?.imported;
    }
    match wrong {
        Some(why) => Err(Failure::new(format!(
            "{why}; the {total} records before it are imported"
        ))),
        None => Ok(MetaImported { imported: total }),
    }
}
