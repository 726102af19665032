//! Publishes two editions of a page under one IPNS name, and reads the page at the node's gateway.
//!
//! Run it with `cargo run --example 11_names_and_gateway`. A `Client` has the same `names()` and
//! `gateway()`.

use ipfs_kit::{
    Node,
    api::{GatewayOptions, PublishOptions},
    content::AddOptions,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let node = Node::builder()
        .repo(folder.path())
        .swarm(vec!["/ip4/127.0.0.1/tcp/0".parse()?])
        .start()
        .await?;

    // Each key has one name, which stays the same when the content changes.
    let names = node.names();
    let key = names.create_key("news").await?;
    for text in ["first edition", "second edition"] {
        let page = node
            .content()
            .add_bytes(text, AddOptions::default())
            .await?;
        let options = PublishOptions::default().key("news");
        let published = names.publish(&page.cid.to_string(), options).await?;
        println!("{} points to {}", published.name, published.path);
    }

    let path = names.resolve(&key.id).await?;
    println!("the name resolves to {path}");

    // Port 0 chooses a free port.
    let options = GatewayOptions::new("127.0.0.1:0".parse()?).local_only(true);
    let url = node.start_gateway(options).await?;
    println!("the page is at {}", node.gateway().link(&path, None).await?);
    println!("{}", http_get(&url, &format!("/ipns/{}", key.id)).await?);

    node.stop().await;
    Ok(())
}

/// Stands in for a browser: returns the response with its headers.
async fn http_get(url: &str, path: &str) -> std::io::Result<String> {
    let host = url.trim_start_matches("http://");
    let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    let mut stream = TcpStream::connect(host).await?;
    stream.write_all(request.as_bytes()).await?;

    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}
