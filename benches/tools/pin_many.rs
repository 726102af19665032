//! Measures sequential `pin/add` calls over one connection, to any node with Kubo's RPC API.
//!
//! `pin_many HOST:PORT` reads CIDs from standard input, one per line, and prints the seconds until
//! the last response. Driven by `benches/content.sh`.

use std::{
    io::{self, BufRead},
    time::Instant,
};

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper::{Request, header::HOST};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use crate::Fail;

#[tokio::main(flavor = "current_thread")]
pub async fn run(arguments: &[&str]) -> Result<(), Fail> {
    let [address] = arguments else {
        return Err("usage: pin_many HOST:PORT < CIDS".into());
    };
    let cids: Vec<String> = io::stdin().lock().lines().collect::<Result<_, _>>()?;

    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);

    let begin = Instant::now();
    for cid in &cids {
        let request = Request::post(format!("/api/v0/pin/add?arg={cid}"))
            .header(HOST, *address)
            .body(Empty::<Bytes>::new())?;
        sender.ready().await?;
        let response = sender.send_request(request).await?;

        let status = response.status();
        let body = response.into_body().collect().await?.to_bytes();
        if !status.is_success() {
            return Err(format!("{cid}: {status}: {}", String::from_utf8_lossy(&body)).into());
        }
    }

    println!("{:.3}", begin.elapsed().as_secs_f64());
    Ok(())
}
