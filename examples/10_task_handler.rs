//! Registers a custom kind of task, which reverses files, and runs it on a cluster of one node.
//!
//! Run it with `cargo run --example 10_task_handler`.

use std::{collections::BTreeMap, time::Duration};

use ipfs_kit::{
    Node,
    cluster::{BoxFuture, ReceiptBody, Via},
    content::AddOptions,
    work::{TaskContext, TaskHandler, TaskResult, WorkError},
};

struct Reverse;

impl TaskHandler for Reverse {
    fn run(&self, context: TaskContext) -> BoxFuture<'static, Result<TaskResult, WorkError>> {
        Box::pin(async move {
            let mut bytes = context
                .content
                .cat_all(context.input()?, 1 << 20)
                .await?
                .to_vec();
            bytes.reverse();

            // `ipfs-kit task logs` shows this line.
            context
                .print(format!("{} bytes are reversed", bytes.len()))
                .await;
            context.output(bytes).await
        })
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let swarm = vec!["/ip4/127.0.0.1/tcp/0".parse()?];
    let node = Node::builder()
        .repo(folder.path())
        .swarm(swarm)
        .task_handler("reverse", Reverse)
        .start()
        .await?;
    let cluster = &node.online()?.cluster;
    cluster.init().await?;

    let added = node
        .content()
        .add_bytes("stressed", AddOptions::default())
        .await?;
    let timeout = Duration::from_secs(30);
    let task = cluster
        .submit(
            "reverse",
            Some(added.cid),
            BTreeMap::new(),
            Via::Direct,
            timeout,
        )
        .await?;

    let receipt = cluster.wait_outcome(task.id, timeout).await?;
    if let ReceiptBody::Outcome {
        state,
        result: Some(cid),
        ..
    } = &receipt.body
    {
        let bytes = node.content().cat_all(*cid, 1 << 20).await?;
        println!("the task is {state}: {}", String::from_utf8_lossy(&bytes));
    }

    let printed = cluster
        .task_output(task.id, None, 0, Duration::ZERO)
        .await?;
    println!("it printed: {}", String::from_utf8_lossy(&printed.data));

    node.stop().await;
    Ok(())
}
