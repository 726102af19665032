//! Pins content by name and kind, updates a pin, and removes one.
//!
//! Run it with `cargo run --example 02_pins`.

use ipfs_kit::{
    Node,
    content::{AddOptions, PinFilter},
    store::PinKind,
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let node = Node::builder()
        .repo(folder.path())
        .offline()
        .start()
        .await?;
    let content = node.content();

    // Added content is pinned by default.
    let named = AddOptions {
        pin_name: Some("notes".into()),
        ..AddOptions::default()
    };
    let notes = content.add_bytes("keep me\n", named).await?.cid;

    let unpinned = AddOptions {
        pin: false,
        ..AddOptions::default()
    };
    let draft = content
        .add_bytes("only for now\n", unpinned.clone())
        .await?
        .cid;
    println!("the draft is pinned: {}", content.pinned(&draft)?.is_some());

    content.pin(&draft, PinKind::Direct, None).await?;
    for pin in content.list_pins(PinFilter::Roots).await? {
        println!(
            "{} pin {} named {}",
            pin.kind.as_str(),
            pin.cid,
            pin.name.as_deref().unwrap_or("nothing")
        );
    }

    // A newer version takes over the pin. Blocks that both share are not walked again.
    let newer = content.add_bytes("keep me, revised\n", unpinned).await?.cid;
    content.update_pin(&notes, &newer, true).await?;
    println!(
        "after the update the old one is pinned: {}",
        content.pinned(&notes)?.is_some()
    );

    content.unpin(&draft, None).await?;
    match content.unpin(&draft, None).await {
        Ok(()) => println!("it was pinned twice?"),
        Err(error) => println!("unpinning again: {error}"),
    }
    println!(
        "{} pin is left",
        content.list_pins(PinFilter::Roots).await?.len()
    );

    node.stop().await;
    Ok(())
}
