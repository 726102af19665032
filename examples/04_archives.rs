//! Archives (CAR): carries a DAG from one repo to another in one file.
//!
//! Run it with `cargo run --example 04_archives`.

use futures::TryStreamExt;
use ipfs_kit::{
    Node,
    content::{AddOptions, ExportOptions},
};
use tokio::{fs::File, io::AsyncWriteExt};
use tokio_util::io::ReaderStream;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let source = Node::builder()
        .repo(folder.path().join("here"))
        .offline()
        .start()
        .await?;
    let target = Node::builder()
        .repo(folder.path().join("there"))
        .offline()
        .start()
        .await?;
    let added = source
        .content()
        .add_bytes(vec![7; 1_000_000], AddOptions::default())
        .await?;

    // The archive is streamed, so memory use does not grow with its size.
    let car = folder.path().join("million.car");
    let mut file = File::create(&car).await?;
    let mut archive = source.content().export(added.cid, ExportOptions::default());
    while let Some(piece) = archive.try_next().await? {
        file.write_all(&piece).await?;
    }
    file.sync_all().await?;
    println!(
        "exported {} as {} bytes",
        added.cid,
        file.metadata().await?.len()
    );

    // Each block is hashed before it is stored. One that does not match its CID ends the import.
    let mut import = target.content().import();
    import
        .archive(ReaderStream::new(File::open(&car).await?))
        .await?;
    println!("imported {} blocks", import.stats().blocks);

    // The guard protects the blocks from garbage collection until the roots are pinned.
    let (roots, _guard) = import.finish().await?;
    for root in roots {
        target.content().pin_local(&root).await?;
        println!(
            "pinned {root}, of {} bytes",
            target.content().stat(&root.into()).await?.size
        );
    }

    source.stop().await;
    target.stop().await;
    Ok(())
}
