//! `meta export`: writes all records to standard output.

use std::collections::BTreeSet;

use clap::Args;

use ipfs_kit_client::{Client, routes};
use ipfs_kit_metadata::files::TableWriter;
use ipfs_kit_server::http::model::{MetaPage, MetaRecord};

use crate::cli::{Failure, output};

#[derive(Args, Debug)]
pub(super) struct ExportArgs {
    /// Write a table for spreadsheets, with a column for each property
    #[arg(long)]
    csv: bool,
    /// Write a Parquet file with typed columns; a build from source needs the feature `parquet`
    #[arg(long, conflicts_with = "csv")]
    parquet: bool,
}

pub(super) async fn run(args: ExportArgs, client: &Client) -> Result<(), Failure> {
    match args {
        #[cfg(feature = "parquet")]
        ExportArgs { parquet: true, .. } => super::parquet_file::export(client).await,
        #[cfg(not(feature = "parquet"))]
        ExportArgs { parquet: true, .. } => Err(Failure::new(
            "this build does not support Parquet; use `--csv`, or reinstall with \
             `cargo install --features parquet`",
        )),
        ExportArgs { csv: true, .. } => table(client).await,
        ExportArgs { .. } => json_lines(client).await,
    }
}

/// Reads all records page by page, and calls `each` with every page.
pub(super) async fn pages(
    client: &Client,
    mut each: impl FnMut(Vec<MetaRecord>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut after = None::<String>;
    loop {
        let query = after
            .iter()
            .map(|after| ("after", after.as_str()))
            .collect::<Vec<_>>();
        let page: MetaPage = client.call(routes::META_ALL, &query).await?;
        each(page.records)?;

        match page.next {
            Some(next) => after = Some(next),
            None => return Ok(()),
        }
    }
}

async fn json_lines(client: &Client) -> Result<(), Failure> {
    let write_lines = |records: Vec<MetaRecord>| {
        let mut out = Vec::new();
        for record in &records {
            serde_json::to_writer(&mut out, record).expect("plain data becomes JSON");
            out.push(b'\n');
        }
        output::write(&out)
    };
    pages(client, write_lines).await
}

async fn table(client: &Client) -> Result<(), Failure> {
    // The header needs the names of all properties, so the records are read twice.
    let mut properties = BTreeSet::new();
    let collect_names = |records: Vec<MetaRecord>| {
        properties.extend(
            records
                .into_iter()
                .flat_map(|record| record.properties.into_keys()),
        );
        Ok(())
    };
    pages(client, collect_names).await?;

    let writer = TableWriter::new(properties);
    output::write(&writer.header())?;

    let write_lines = |records: Vec<MetaRecord>| {
        let mut out = Vec::new();
        for mut record in records {
            let author = record.author.take().unwrap_or_default();
            let time = record.time.take().unwrap_or_default();
            let (cid, record) = record
                .read()
                .map_err(|error| Failure::new(error.to_string()))?;
            out.extend(writer.line(&cid, &record, &author, &time));
        }
        output::write(&out)
    };
    pages(client, write_lines).await
}
