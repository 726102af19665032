//! `meta`: writes, reads and searches metadata records about CIDs.

use std::{
    collections::{BTreeSet, HashSet, VecDeque},
    fs::File,
    io::{BufRead, BufReader, Read},
    path::{Path, PathBuf},
};

use clap::{Args, Subcommand};
use futures::{StreamExt, stream::FuturesOrdered};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::json;

use super::{
    meta_table::{self, Writer},
    output::{self, Context, Failure, bytes},
    reach::{self, Need},
    schema::json_help,
};
use crate::{
    http::{
        Client,
        client::ClientError,
        model::{MetaFound, MetaImported, MetaLocations, MetaPage, MetaRecord, MetaRecords, MetaStats, MetaSynced},
    },
    metadata::Property,
};

/// Bytes of records in one request; a request may have 256 KiB.
const REQUEST_BYTES: usize = 192 * 1024;
/// The largest table, in bytes.
const MAX_TABLE_BYTES: u64 = 1 << 30;
/// The longest line of JSON, in bytes: the largest record fits with every character escaped.
const MAX_LINE_BYTES: u64 = 128 * 1024;
/// Requests of an import at once.
const PARALLEL: usize = 4;

/// Writes and searches metadata records about CIDs. The members of a cluster share them.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit meta put CID --title \"Annual report\" --tag report
  ipfs-kit meta query 'tag=report time>7d'")]
pub struct MetaArgs {
    #[command(subcommand)]
    command: MetaCommand,
}

#[derive(Subcommand, Debug)]
enum MetaCommand {
    /// Write this node's record about a CID, replacing its earlier one
    #[command(after_help = json_help::<MetaRecord>("Type and size are found out if this node has the content.

Examples:
  ipfs-kit meta put CID --title \"Annual report\" --tag report --tag finance
  ipfs-kit meta put CID --name report.pdf --property pages=12"))]
    Put(Box<PutArgs>),
    /// Show the records of all nodes about a CID
    #[command(after_help = json_help::<MetaRecords>("Examples:
  ipfs-kit meta get CID"))]
    Get {
        /// The content that the records describe
        #[arg(value_name = "CID")]
        cid: String,
    },
    /// Remove this node's records about CIDs
    #[command(after_help = json_help::<RemoveOutput>("Examples:
  ipfs-kit meta rm CID"))]
    Rm {
        /// The content that the records describe
        #[arg(value_name = "CID", required = true)]
        cids: Vec<String>,
    },
    /// Find CIDs by what they are
    #[command(after_help = json_help::<MetaFound>("A condition is FIELD=VALUE, also with != ~ < <= > >=, where ~ finds words; a word alone is looked for in name, title, description, creator and tags.
Fields: name, title, description, creator, type, size, tag, time, author, cid, and properties by their names. A * at the end of a value stands for any rest.
'and' may be left out; 'or', 'not' and parentheses are known.

Examples:
  ipfs-kit meta query report
  ipfs-kit meta query 'type=application/pdf time>7d (tag=report or title~annual)'
  ipfs-kit meta query 'size>10MiB not type=video/*' --order largest --limit 20"))]
    Query {
        /// The conditions; without any, all records match
        #[arg(value_name = "CONDITION")]
        conditions: Vec<String>,
        /// newest, oldest, name or largest first
        #[arg(long, default_value = "newest")]
        order: String,
        /// Most records, at most 10000
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
        /// Say how the records were found
        #[arg(long)]
        explain: bool,
    },
    /// Count the records
    #[command(after_help = json_help::<MetaStats>("Examples:
  ipfs-kit meta stats"))]
    Stats,
    /// Show which nodes have copies of a CID; needs the daemon
    #[command(after_help = json_help::<MetaLocations>("Examples:
  ipfs-kit meta locations CID"))]
    Locations {
        /// The content to find
        #[arg(value_name = "CID")]
        cid: String,
    },
    /// Compare the records with those of other members now, not within the next seconds; needs the daemon
    #[command(after_help = json_help::<MetaSynced>("Examples:
  ipfs-kit meta sync"))]
    Sync,
    /// Write all records to standard output, as a JSON value a line or as a table
    #[command(after_help = "Examples:
  ipfs-kit meta export > records.jsonl
  ipfs-kit meta export --csv > records.csv")]
    Export {
        /// Write a table for spreadsheets, with a column for each property
        #[arg(long)]
        csv: bool,
        /// Write a Parquet file with typed columns; needs a build with the feature 'parquet'
        #[arg(long, conflicts_with = "csv")]
        parquet: bool,
    },
    /// Import records from such a file, as this node's own
    #[command(after_help = json_help::<MetaImported>("Tables may have commas, semicolons or tabs between their cells; the first line names the columns, of which only 'cid' is needed.

Examples:
  ipfs-kit meta export | ipfs-kit --api-url OTHER meta import"))]
    Import {
        /// The file; - is standard input
        #[arg(default_value = "-")]
        file: PathBuf,
        /// Read a table, as files whose names end in .csv or .tsv are anyway
        #[arg(long)]
        csv: bool,
    },
}

#[derive(Args, Debug)]
struct PutArgs {
    /// The content that the record describes
    #[arg(value_name = "CID")]
    cid: String,
    /// Name of the file or folder
    #[arg(long)]
    name: Option<String>,
    /// Title
    #[arg(long)]
    title: Option<String>,
    /// Description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Person, organisation or program that made it
    #[arg(long, value_name = "NAME")]
    creator: Option<String>,
    /// Media type, such as application/pdf
    #[arg(long = "type", value_name = "TYPE")]
    media_type: Option<String>,
    /// Size in bytes
    #[arg(long, value_name = "BYTES")]
    size: Option<u64>,
    /// Tag; may be repeated
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,
    /// The CIDs of its sources; may be repeated
    #[arg(long, value_name = "CID")]
    derived_from: Vec<String>,
    /// Where a copy is, as a peer ID or a URL; may be repeated [default: this node, if it pins the CID]
    #[arg(long = "location", value_name = "WHERE")]
    locations: Vec<String>,
    /// Anything else, such as pages=12; may be repeated
    #[arg(long = "property", value_name = "NAME=VALUE", value_parser = property)]
    properties: Vec<(String, Property)>,
}

#[derive(Serialize, JsonSchema)]
struct RemoveOutput {
    /// CIDs whose records were removed
    removed: Vec<String>,
}

fn property(text: &str) -> Result<(String, Property), String> {
    let (name, value) = text.split_once('=').ok_or("write it as NAME=VALUE")?;
    let value = meta_table::property(value);
    Ok((name.to_owned(), value))
}

/// Adds the name, title, size and tags of each record to this node's record about its CID.
pub async fn extend(client: &Client, additions: Vec<MetaRecord>) -> Result<(), Failure> {
    let (me, mut records) = (Some(client.id().await?.id), Vec::new());
    for MetaRecord { cid, name, title, size, tags, .. } in additions {
        let known: MetaRecords = client.get_json("/api/v1/meta", &[("arg", &cid)]).await?;
        let mut own = known.records.into_iter().find(|record| record.author == me).unwrap_or_default();
        own.tags.extend(tags);
        records.push(MetaRecord { cid, name: own.name.or(name), title: title.or(own.title), size, ..own });
    }
    store(Box::new(records.into_iter().map(Ok)), client).await.map(drop)
}

/// Removes this node's records, in requests that fit. Each request removes all of its records or none.
async fn remove(client: &Client, cids: &[String]) -> Result<(), Failure> {
    let longest = cids.iter().map(|cid| cid.len() + "\"\",".len()).max().unwrap_or(1);
    let at_once = (REQUEST_BYTES / longest).max(1);
    for (number, part) in cids.chunks(at_once).enumerate() {
        match client.post_json::<serde_json::Value>("/api/v1/meta/rm", &json!({"cids": part})).await {
            Err(error) if number > 0 => {
                return Err(Failure::new(format!("{error}; the first {} records are removed", number * at_once)));
            }
            removed => drop(removed?),
        }
    }
    Ok(())
}

/// Converts the CIDs of records to the multibase of `--cid-base`.
fn rebase(records: &mut [MetaRecord], context: &Context) -> Result<(), Failure> {
    let mut cids =
        records.iter_mut().flat_map(|record| std::iter::once(&mut record.cid).chain(&mut record.derived_from));
    cids.try_for_each(|cid| context.rebase(cid))
}

/// A record on one line.
fn line(record: &MetaRecord) -> String {
    let mut out = record.cid.clone();
    for text in record.name.iter().chain(&record.title) {
        out.push_str(&format!("  {text}"));
    }
    let size = record.size.map(bytes);
    let about: Vec<_> = record.media_type.iter().chain(&size).map(String::as_str).collect();
    if !about.is_empty() {
        out.push_str(&format!("  ({})", about.join(", ")));
    }
    if !record.tags.is_empty() {
        let tags: Vec<_> = record.tags.iter().map(String::as_str).collect();
        out.push_str(&format!("  [{}]", tags.join(", ")));
    }
    out
}

/// A record with everything in it.
fn whole(record: &MetaRecord) -> String {
    let mut out = line(record);
    let properties: Vec<_> = record.properties.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let said = record.author.iter().zip(&record.time).map(|(author, time)| format!("{author} at {time}"));
    let said: Vec<_> = said.collect();
    for (name, text) in [
        ("", record.description.clone().unwrap_or_default()),
        ("", properties.join(", ")),
        ("created by ", record.creator.clone().unwrap_or_default()),
        ("made from ", record.derived_from.join(", ")),
        ("copies at ", Vec::from_iter(record.locations.iter().map(String::as_str)).join(", ")),
        ("said by ", said.join("")),
    ] {
        if !text.is_empty() {
            out.push_str(&format!("\n  {name}{text}"));
        }
    }
    out
}

fn lines(records: &[MetaRecord], text: fn(&MetaRecord) -> String) -> String {
    records.iter().map(text).collect::<Vec<_>>().join("\n")
}

pub async fn run(args: MetaArgs, context: &Context) -> Result<(), Failure> {
    let online = matches!(args.command, MetaCommand::Locations { .. } | MetaCommand::Sync);
    let node = reach::node(context, if online { Need::Daemon } else { Need::Repo }).await?;
    let done = run_on(args.command, node.client(), context).await;
    node.close().await;
    done
}

async fn run_on(command: MetaCommand, client: &Client, context: &Context) -> Result<(), Failure> {
    match command {
        MetaCommand::Put(args) => {
            let PutArgs {
                cid,
                name,
                title,
                description,
                creator,
                media_type,
                size,
                tags,
                derived_from,
                locations,
                properties,
            } = *args;
            let (tags, properties) = (tags.into_iter().collect(), properties.into_iter().collect());
            let (author, time) = (None, None);
            let record = MetaRecord {
                cid,
                name,
                title,
                description,
                creator,
                media_type,
                size,
                tags,
                derived_from,
                locations: locations.into_iter().collect(),
                properties,
                author,
                time,
            };
            let mut stored: MetaRecords =
                client.post_json("/api/v1/meta", &MetaRecords { records: vec![record] }).await?;
            rebase(&mut stored.records, context)?;
            let output = stored.records.pop().unwrap_or_default();
            context.show(&output, || whole(&output))
        }
        MetaCommand::Get { cid } => {
            let mut output: MetaRecords = client.get_json("/api/v1/meta", &[("arg", &cid)]).await?;
            rebase(&mut output.records, context)?;
            if output.records.is_empty() {
                return Err(Failure::new(format!(
                    "this node has no record about {cid}; 'ipfs-kit meta put' writes one"
                )));
            }
            context.show(&output, || lines(&output.records, whole))
        }
        MetaCommand::Rm { cids } => {
            remove(client, &cids).await?;
            let output = RemoveOutput { removed: cids };
            context.show(&output, || {
                output.removed.iter().map(|cid| format!("removed {cid}")).collect::<Vec<_>>().join("\n")
            })
        }
        MetaCommand::Query { conditions, order, limit, explain } => {
            let (text, limit) = (conditions.join(" "), limit.to_string());
            let query = [("q", text.as_str()), ("order", &order), ("limit", &limit)];
            let mut output: MetaFound = client.get_json("/api/v1/meta/query", &query).await?;
            rebase(&mut output.records, context)?;
            if explain {
                context.note(&format!("index: {}; {} records compared", output.index, output.compared));
            }
            context.show(&output, || {
                lines(&output.records, if context.common.quiet { |record| record.cid.clone() } else { line })
            })
        }
        MetaCommand::Stats => {
            let output: MetaStats = client.get_json("/api/v1/meta/stats", &[]).await?;
            context.show(&output, || {
                format!("{} records, {} removed; digest {}", output.records, output.removed, output.digest)
            })
        }
        MetaCommand::Locations { cid } => {
            let output: MetaLocations = client.get_json("/api/v1/meta/locations", &[("arg", &cid)]).await?;
            if output.locations.is_empty() {
                return Err(Failure::new(format!("no node is known that has a copy of {cid}")));
            }
            let lines = || output.locations.iter().map(|at| format!("{} ({})", at.peer, at.source));
            context.show(&output, || lines().collect::<Vec<_>>().join("\n"))
        }
        MetaCommand::Sync => {
            // The reply arrives only when all records have.
            let client = client.clone().with_timeout(context.timeout_or(None));
            let output: MetaSynced = client.post_json("/api/v1/meta/sync", &json!({})).await?;
            context
                .show(&output, || format!("{} new records, by comparing with {} members", output.new, output.members))
        }
        #[cfg(feature = "parquet")]
        MetaCommand::Export { parquet: true, .. } => super::meta_parquet::export(client).await,
        #[cfg(not(feature = "parquet"))]
        MetaCommand::Export { parquet: true, .. } => Err(Failure::new(
            "this build writes no Parquet; install with 'cargo install --features parquet', or use --csv",
        )),
        MetaCommand::Export { csv: true, .. } => export_table(client).await,
        MetaCommand::Export { .. } => export(client).await,
        MetaCommand::Import { file, csv } => {
            context.note_stdin(std::slice::from_ref(&file));
            let output = store(records(&file, csv)?, client).await?;
            context.show(&output, || format!("{} records imported", output.imported))
        }
    }
}

/// Calls `each` for every page of all records.
pub async fn pages(
    client: &Client,
    mut each: impl FnMut(Vec<MetaRecord>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut after = None::<String>;
    loop {
        let query = after.iter().map(|after| ("after", after.as_str())).collect::<Vec<_>>();
        let page: MetaPage = client.get_json("/api/v1/meta/all", &query).await?;
        each(page.records)?;
        match page.next {
            Some(next) => after = Some(next),
            None => return Ok(()),
        }
    }
}

async fn export(client: &Client) -> Result<(), Failure> {
    let lines = |records: Vec<MetaRecord>| {
        let mut out = Vec::new();
        for record in &records {
            serde_json::to_writer(&mut out, record).expect("plain data becomes JSON");
            out.push(b'\n');
        }
        output::write(&out)
    };
    pages(client, lines).await
}

async fn export_table(client: &Client) -> Result<(), Failure> {
    let mut properties = BTreeSet::new();
    let names = |records: Vec<MetaRecord>| {
        properties.extend(records.into_iter().flat_map(|record| record.properties.into_keys()));
        Ok(())
    };
    pages(client, names).await?;
    let (writer, header) = Writer::new(properties);
    output::write(&header)?;
    pages(client, |records| output::write(&records.iter().flat_map(|record| writer.line(record)).collect::<Vec<_>>()))
        .await
}

/// A record, or what is wrong with its line.
type Records = Box<dyn Iterator<Item = Result<MetaRecord, String>>>;

/// The records of a file, as lines of JSON or as a table.
fn records(file: &Path, csv: bool) -> Result<Records, Failure> {
    let failed = |e: std::io::Error| Failure::new(format!("{}: {e}", file.display()));
    let mut input: Box<dyn BufRead> = match file.as_os_str() == "-" {
        true => Box::new(BufReader::new(std::io::stdin())),
        false => Box::new(BufReader::new(File::open(file).map_err(failed)?)),
    };
    let named =
        file.extension().is_some_and(|name| name.eq_ignore_ascii_case("csv") || name.eq_ignore_ascii_case("tsv"));
    if csv || named {
        let mut bytes = Vec::new();
        input.take(MAX_TABLE_BYTES + 1).read_to_end(&mut bytes).map_err(failed)?;
        if bytes.len() as u64 > MAX_TABLE_BYTES {
            let why = "it has more than 1 GiB; split the table, or use lines of JSON, which have no limit";
            return Err(Failure::new(format!("{}: {why}", file.display())));
        }
        let refused = |why| Failure::new(format!("{}: {why}", file.display()));
        let records = meta_table::read(&bytes).map_err(refused)?;
        for record in &records {
            record.check().map_err(|why| refused(format!("the row of {}: {why}", record.cid)))?;
        }
        return Ok(Box::new(records.into_iter().map(Ok)));
    }
    let lines = std::iter::from_fn(move || {
        let mut line = Vec::new();
        match input.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line).map(|bytes| bytes as u64) {
            Ok(0) => None,
            Ok(MAX_LINE_BYTES) => Some(Err("it has 128 KiB or more; write one record a line".to_owned())),
            Ok(_) => {
                Some(String::from_utf8(line).map_err(|_| "it is not UTF-8; save the file in that encoding".into()))
            }
            Err(error) => Some(Err(error.to_string())),
        }
    });
    let name = file.display().to_string();
    let record = move |(number, line): (usize, Result<String, String>)| {
        let record = line.and_then(|line| match line.trim_start_matches('\u{feff}').trim() {
            "" => Ok(None),
            text => {
                let record: MetaRecord = serde_json::from_str(text).map_err(|error| error.to_string())?;
                record.check().map(|()| Some(record))
            }
        });
        record.map_err(|why| format!("{name}, line {}: {why}", number + 1)).transpose()
    };
    Ok(Box::new(lines.enumerate().filter_map(record)))
}

/// Has the node take over some records.
async fn take_over(client: &Client, records: Vec<MetaRecord>) -> Result<MetaImported, ClientError> {
    client.post_json("/api/v1/meta/import", &MetaRecords { records }).await
}

/// Stores the records before the first error, in requests that fit.
async fn store(records: Records, client: &Client) -> Result<MetaImported, Failure> {
    // Several requests at once keep both ends busy.
    let (mut sent, mut total) = (FuturesOrdered::new(), 0);
    let (mut waiting, mut size, mut wrong) = (Vec::new(), 0, None);
    // The CIDs of the latest requests, the one being filled last.
    let mut cids = VecDeque::from([HashSet::new()]);
    for record in records {
        let record = match record {
            Ok(record) => record,
            Err(why) => {
                wrong = Some(why);
                break;
            }
        };
        let bytes = serde_json::to_vec(&record).map_or(0, |json| json.len());
        if size + bytes > REQUEST_BYTES {
            sent.push_back(take_over(client, std::mem::take(&mut waiting)));
            size = 0;
            cids.push_back(HashSet::new());
        }
        // The last line about a CID wins, so an earlier request with it has to end first.
        while sent.len() == PARALLEL || cids.iter().take(sent.len()).any(|earlier| earlier.contains(&record.cid)) {
            total += sent.next().await.transpose()?.map_or(0, |part| part.imported);
            cids.pop_front();
        }
        cids[sent.len()].insert(record.cid.clone());
        size += bytes;
        waiting.push(record);
    }
    if !waiting.is_empty() {
        sent.push_back(take_over(client, waiting));
    }
    while let Some(stored) = sent.next().await {
        total += stored?.imported;
    }
    match wrong {
        Some(why) => Err(Failure::new(format!("{why}; the {total} records before it are imported"))),
        None => Ok(MetaImported { imported: total }),
    }
}
