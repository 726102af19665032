//! Maintains a repo: lists links, collects garbage, verifies blocks, and exports a backup.
//!
//! Run it with `cargo run --example 09_keeping`.

use futures::TryStreamExt;
use ipfs_kit::{
    Node,
    base::{Codec, Hash},
    content::{
        BlockFormat, RefsOptions, Repair, VerifyEvent,
        repo_transfer::{ExportPiece, ExportWriter},
    },
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let node = Node::builder()
        .repo(folder.path().join("repo"))
        .offline()
        .start()
        .await?;
    let content = node.content();

    // Three blocks: a pinned one, one that it links to, and an unpinned one.
    let part = content
        .block_put("kept by what links to it", BlockFormat::default(), false)
        .await?;
    let whole = format!(r#"{{"part": {{"/": "{part}"}}}}"#).into_bytes();
    let whole = content
        .dag_put(
            vec![whole],
            Codec::DagJson,
            Codec::DagCbor,
            Hash::Sha2_256,
            true,
        )
        .await?;
    let loose = content
        .block_put("kept by nothing", BlockFormat::default(), false)
        .await?;
    println!("the part has {} bytes", content.block_stat(&part).await?);

    let mut refs = content.refs(whole, RefsOptions::default());
    while let Some(link) = refs.try_next().await? {
        println!("the pinned block links to the part: {}", link.to == part);
    }

    let blocks = || node.repo().blocks().stat().blocks;
    println!("{} blocks are stored", blocks());
    let mut removed = content.collect();
    while let Some(cid) = removed.try_next().await? {
        println!("removed the loose one: {}", cid == loose);
    }
    println!("{} blocks are left", blocks());

    // Every block is hashed again. Damaged ones are reported, and can be fetched again.
    let mut check = content.verify(Repair::Nothing);
    let mut sound = 0;
    while let Some(event) = check.try_next().await? {
        match event {
            VerifyEvent::Blocks(hashed) => sound = hashed,
            VerifyEvent::Fault(fault) => println!("damaged: {fault:?}"),
        }
    }
    println!("{sound} blocks are sound");

    // `ipfs-kit repo import` reads this folder. It appears once the export is complete.
    let backup = folder.path().join("backup");
    let mut writer = ExportWriter::begin(&backup)?;
    let mut export = content.export_repo();
    while let Some(piece) = export.try_next().await? {
        match piece {
            ExportPiece::Car(bytes) => writer.car(&bytes)?,
            ExportPiece::Pins(rows) => writer.pins(&rows)?,
            ExportPiece::Again => writer.again()?,
            ExportPiece::Done(done) => {
                let manifest = writer.finish(&node.peer_id(), &done)?;
                println!(
                    "the backup holds {} blocks and {} pin",
                    manifest.blocks, manifest.pins
                );
                break;
            }
        }
    }

    node.stop().await;
    Ok(())
}
