//! Simulates thousands of workers for a real leader: `workers ADDRESS TOKEN`. Driven by
//! `benches/leader.py`.
//!
//! Each line of standard input is `grow WORKERS`, `restart WORKERS`, `pause`, `resume` or `count`.
//! The reply is a line of JSON with the [counts](crate::fleet::Counts).

use tokio::io::{AsyncBufReadExt, BufReader};

use crate::{
    Fail,
    fleet::{Fleet, Options},
};

#[tokio::main(flavor = "current_thread")]
pub async fn run(arguments: &[&str]) -> Result<(), Fail> {
    let [address, token] = *arguments else {
        return Err("usage: workers ADDRESS TOKEN".into());
    };
    let fleet = Fleet::new(Options::default());

    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        match Vec::from_iter(line.split_whitespace())[..] {
            ["grow", count] => fleet.grow(address, token, count.parse()?).await?,
            ["restart", count] => fleet.restart(count.parse()?),
            ["pause"] => _ = fleet.is_paused.send_replace(true),
            ["resume"] => _ = fleet.is_paused.send_replace(false),
            ["count"] => {}
            _ => return Err(format!("unknown command '{line}'").into()),
        }
        println!("{}", serde_json::to_string(&*fleet.counts())?);
    }
    Ok(())
}
