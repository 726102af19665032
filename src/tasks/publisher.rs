//! Publishes this member's specs, many in one message when they queue up.

use std::{sync::Arc, time::Duration};

use tokio::sync::oneshot;

use ipfs_kit_base::{PeerId, random};
use ipfs_kit_cluster::{
    link::Link,
    model::{
        ClusterError, SignedSpec, TaskId, TaskSpec,
        batch::{self, Batch, Item},
    },
};
use ipfs_kit_net::NetError;

use super::{
    Submitter,
    coalesce::Batches,
    leader::LeaderMsg,
    topics::{Payload, batches_topic, pack_batch, submissions_topic, tasks_topic},
};

/// How long specs are collected for the next message, under load. Each message costs every master
/// two signature checks.
pub(super) const LINGER_DELAY: Duration = Duration::from_millis(4);

/// A spec to publish.
#[derive(Clone)]
pub enum Publication {
    /// A spec that is already signed. It is published unchanged, and its receipts are signed
    /// individually.
    Signed(Arc<SignedSpec>),
    /// A spec of this member, which is signed with its batch.
    Own(Arc<TaskSpec>),
}

impl Publication {
    pub fn spec(&self) -> &TaskSpec {
        match self {
            Publication::Signed(signed) => &signed.spec,
            Publication::Own(spec) => spec,
        }
    }

    /// The spec with a signature of its own.
    fn signed(&self, link: &Link) -> Result<SignedSpec, ClusterError> {
        match self {
            Publication::Signed(signed) => Ok(SignedSpec::clone(signed)),
            Publication::Own(spec) => {
                Ok(TaskSpec::clone(spec).sign(link.certificate(), link.repo.keypair())?)
            }
        }
    }
}

/// Receives whether a queued spec has reached a peer.
pub type Sent = oneshot::Receiver<bool>;

/// Queues specs of this member, which go to the masters alone if possible.
pub fn enqueue(author: &Submitter, specs: impl IntoIterator<Item = Publication>) -> Vec<Sent> {
    author.specs.push(specs)
}

/// Publishes one spec; false if no peer received it.
pub(super) async fn publish_one(
    author: &Submitter,
    spec: &Publication,
    masters_only: bool,
) -> Result<bool, ClusterError> {
    // The receipts of another author's spec would not come to this member.
    if masters_only && spec.spec().author == author.link.peer {
        return Ok(enqueue(author, [spec.clone()]).remove(0).await == Ok(true));
    }
    publish_signed(author, vec![spec.signed(&author.link)?], false).await
}

/// Publishes queued specs until the membership ends.
pub(super) async fn run(author: Arc<Submitter>, mut queue: Batches<Publication, bool>) {
    while let Some(due) = queue.next().await {
        for group in batch::divide(due, |(spec, _)| spec.spec().max_bytes()) {
            let (specs, answers): (Vec<_>, Vec<_>) = group.into_iter().unzip();
            let sent = publish_group(&author, specs).await.unwrap_or(false);
            for answer in answers {
                let _ = answer.send(sent);
            }
        }
    }
}

async fn publish_group(author: &Submitter, specs: Vec<Publication>) -> Result<bool, ClusterError> {
    let takes_batches = masters_take_batches(&author.link).await;
    let mut batched = Vec::new();
    let mut signed = Vec::new();
    for spec in specs {
        match spec {
            Publication::Own(spec) if takes_batches => batched.push(Arc::unwrap_or_clone(spec)),
            spec => signed.push(spec.signed(&author.link)?),
        }
    }

    let batch_sent = batched.is_empty() || publish_batch(author, batched).await?;
    let others_sent = signed.is_empty() || publish_signed(author, signed, true).await?;
    Ok(batch_sent && others_sent)
}

async fn publish_batch(author: &Submitter, specs: Vec<TaskSpec>) -> Result<bool, ClusterError> {
    let link = &author.link;
    let batch = Batch::sign(specs, link.certificate(), link.repo.keypair())?;
    let payload = pack_batch(&batch, random::u64());

    if author.server.is_some() {
        for (task, signed) in batch.into_specs(&link.cluster, link.log_ms())? {
            hand_over(author, task, signed, true).await?;
        }
    }

    let is_received = publish(link, &batches_topic(&link.cluster), vec![payload]).await?;
    Ok(is_received || author.server.is_some())
}

async fn publish_signed(
    author: &Submitter,
    specs: Vec<SignedSpec>,
    masters_only: bool,
) -> Result<bool, ClusterError> {
    let link = &author.link;
    if author.server.is_some() {
        for signed in &specs {
            hand_over(author, signed.spec.id(), signed.clone(), masters_only).await?;
        }
    }

    let topic = if masters_only {
        preferred_topic(link).await
    } else {
        tasks_topic(&link.cluster)
    };
    let is_received = publish(link, &topic, Payload::pack(specs, random::u64)).await?;
    Ok(is_received || author.server.is_some())
}

/// Hands a spec to this master's own leader task, because gossipsub does not deliver to the sender.
async fn hand_over(
    author: &Submitter,
    task: TaskId,
    signed: SignedSpec,
    masters_only: bool,
) -> Result<(), ClusterError> {
    let Some(server) = &author.server else {
        return Ok(());
    };

    let message = LeaderMsg::Spec {
        task,
        signed: Box::new(signed),
        masters_only,
    };
    server
        .leader_task
        .send(message)
        .await
        .map_err(|_| ClusterError::Stopped)
}

/// Whether the leader and all other connected masters subscribe to batches, which those of earlier
/// releases do not.
async fn masters_take_batches(link: &Link) -> bool {
    let subscribers = link
        .net
        .gossip()
        .subscribers(&batches_topic(&link.cluster))
        .await;
    let leader = link.leader();

    let is_subscribed = |master| master == link.peer || subscribers.contains(&master);
    let is_absent = |master| {
        leader.is_some_and(|leader| leader != master) && !link.net.peers().is_connected(&master)
    };
    link.masters()
        .iter()
        .all(|master| is_subscribed(master.peer) || is_absent(master.peer))
}

/// The masters' topic if it reaches the leader directly, since no member forwards the leader's
/// receipts; otherwise the topic of all members.
async fn preferred_topic(link: &Link) -> String {
    if reaches(link, link.leader()).await {
        submissions_topic(&link.cluster)
    } else {
        tasks_topic(&link.cluster)
    }
}

/// Whether the masters' topic reaches `master` directly; with `None`, whether it reaches all
/// masters.
pub(crate) async fn reaches(link: &Link, master: Option<PeerId>) -> bool {
    let subscribers = link
        .net
        .gossip()
        .subscribers(&submissions_topic(&link.cluster))
        .await;
    let is_subscribed = |master| master == link.peer || subscribers.contains(&master);

    match master {
        Some(master) => is_subscribed(master),
        None => link
            .masters()
            .iter()
            .all(|master| is_subscribed(master.peer)),
    }
}

/// Publishes messages; false if no peer received any.
pub async fn publish(
    link: &Link,
    topic: &str,
    payloads: Vec<Vec<u8>>,
) -> Result<bool, ClusterError> {
    let mut received = false;
    for payload in payloads {
        match link.net.gossip().publish(topic, payload).await {
            Ok(()) => received = true,
            Err(NetError::NoPeers { .. } | NetError::Busy { .. }) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Ok(received)
}
