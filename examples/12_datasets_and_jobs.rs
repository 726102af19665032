//! Pushes a dataset, runs a detached job over it on a cluster of one node, and pulls the results.
//!
//! Run it with `cargo run --example 12_datasets_and_jobs`. A `Client` has the same `datasets()` and
//! `jobs()`.

use std::fs;

use ipfs_kit::{
    Node,
    api::{JobState, PushOptions},
    node::Job,
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let node = Node::builder()
        .repo(folder.path().join("repo"))
        .swarm(vec!["/ip4/127.0.0.1/tcp/0".parse()?])
        .start()
        .await?;
    // Detached jobs need a cluster. Datasets also work without one.
    node.online()?.cluster.init().await?;

    let poems = folder.path().join("poems");
    fs::create_dir(&poems)?;
    fs::write(poems.join("rose.txt"), "a rose is a rose\n")?;

    let datasets = node.datasets();
    let options = PushOptions::default().message("one poem").alias("reviewed");
    let version = datasets.push("poems", &poems, options).await?;
    println!("pushed {}", version.reference);

    // The job's results become a version of another dataset.
    let mut job = Job::new("word-count", "dataset:poems@reviewed");
    job.push = Some("dataset:counts".into());
    let jobs = node.jobs();
    let id = jobs.submit(&job).await?;

    // Another program could wait for this ID, on any member of the cluster.
    let status = jobs.wait(&id).await?;
    if status.state != JobState::Completed {
        return Err(format!("the job did not complete: {status:?}").into());
    }

    let out = folder.path().join("counts");
    let counts = datasets.pull("counts", &out).await?;
    println!(
        "pulled {}, made from {}",
        counts.reference,
        counts.sources.join(", ")
    );
    println!("{}", fs::read_to_string(out.join("rose.txt"))?);

    node.stop().await;
    Ok(())
}
