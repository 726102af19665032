//! Polls the data that `top` shows. The node and the cluster are polled separately, so that traffic
//! stays live while there is no leader.

use std::time::Duration;

use serde::{Deserialize, de::DeserializeOwned};
use tokio::sync::mpsc;

use ipfs_kit_base::Tasks;
use ipfs_kit_client::{
    Client, ClientError,
    route::{Json, Query, Route},
    routes,
};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) enum Sample {
    Node(Result<(Node, Traffic), ClientError>),
    Cluster(Result<Cluster, ClientError>),
}

#[derive(Default, Deserialize)]
pub(super) struct Node {
    pub role: Option<String>,
    pub uptime: f64,
    pub peers: u64,
    pub block_bytes: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Traffic {
    pub rate_in: f64,
    pub rate_out: f64,
    pub total_in: u64,
    pub total_out: u64,
}

#[derive(Default, Deserialize)]
pub(super) struct Cluster {
    pub leader: Option<String>,
    pub warnings: Vec<String>,
    pub members: Vec<Member>,
    #[serde(skip)]
    pub resources: Vec<Resources>,
    /// The first page of the running tasks, then that of the pending ones.
    #[serde(skip)]
    pub tasks: Vec<Task>,
}

#[derive(Deserialize)]
pub(super) struct Member {
    pub peer: String,
    pub name: Option<String>,
    pub role: String,
    pub state: String,
}

#[derive(Deserialize)]
pub(super) struct Resources {
    pub peer: String,
    pub tasks: u64,
    pub load: f64,
    pub cores: u64,
    pub memory_free: u64,
    pub disk_free: u64,
}

#[derive(Deserialize)]
pub(super) struct Task {
    pub id: String,
    pub state: String,
    pub kind: Option<String>,
    pub worker: Option<String>,
    pub attempts: Option<u64>,
}

pub(super) fn follow(client: Client, tasks: &Tasks) -> mpsc::Receiver<Sample> {
    let (sender, samples) = mpsc::channel(2);

    let node_client = client.clone();
    let node_sender = sender.clone();
    tasks.spawn("node samples", async move {
        while node_sender
            .send(Sample::Node(node(&node_client).await))
            .await
            .is_ok()
        {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    });

    tasks.spawn("cluster samples", async move {
        while sender
            .send(Sample::Cluster(cluster(&client).await))
            .await
            .is_ok()
        {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    });
    samples
}

async fn node(client: &Client) -> Result<(Node, Traffic), ClientError> {
    let node = client.call(routes::STATUS.read_as(), &[]).await?;
    let traffic = client.call(routes::STATS_BW.read_as(), &[]).await?;
    Ok((node, traffic))
}

async fn cluster(client: &Client) -> Result<Cluster, ClientError> {
    let mut cluster: Cluster = client.call(routes::CLUSTER_STATUS.read_as(), &[]).await?;
    if cluster.leader.is_some() {
        cluster.resources = list(client, routes::CLUSTER_RESOURCES.read_as(), &[]).await?;
        for state in ["running", "pending"] {
            cluster
                .tasks
                .extend(list(client, routes::TASKS.read_as(), &[("state", state)]).await?);
        }
    }
    Ok(cluster)
}

async fn list<T: DeserializeOwned>(
    client: &Client,
    route: Route<Query, Json<List<T>>>,
    query: &[(&'static str, &str)],
) -> Result<Vec<T>, ClientError> {
    Ok(client.call(route, query).await?.items)
}

#[derive(Deserialize)]
struct List<T> {
    #[serde(alias = "members", alias = "tasks")]
    items: Vec<T>,
}
