//! Publishes this member's specs, many in one message when they queue up.

use std::{sync::Arc, time::Duration};

use futures::future::OptionFuture;

use ipfs_kit_base::{PeerId, backoff::Backoff, random};
use ipfs_kit_cluster::{
    link::Link,
    model::{ClusterError, TaskSpec, batch::Batch},
    state::tasks::Audience,
};
use ipfs_kit_net::NetError;

use super::{
    Submitter,
    board::{News, Watch},
    coalesce::{Batches, Outgoing},
    leader::{LeaderMsg, Source, Submission},
    topics::{Payload, batches_topic, pack_batch, tasks_topic},
};

/// The backoff between publications of the same spec.
const REPUBLISH_BACKOFF: Backoff = Backoff {
    base: Duration::from_secs(1),
    max: Duration::from_secs(15),
};

/// How a spec is published.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reach {
    /// To the masters alone, if this member is connected to the one that it takes for the leader.
    Leader,
    /// To the masters alone only if it is connected to all of them.
    AllMasters,
}

/// The wait after a number of publications of one spec, with a quarter of the usual jitter.
pub(super) fn republish_delay(publications: u32) -> Duration {
    REPUBLISH_BACKOFF.wait(publications, random::fraction() / 4.0)
}

/// Queues specs to be published.
pub(super) fn enqueue(author: &Submitter, specs: Vec<Outgoing<Reach>>) {
    for rejected in author.publications.push(specs) {
        rejected.address.send(News::Unsent);
    }
}

/// Publishes queued specs until the membership ends.
pub(super) async fn run(author: Arc<Submitter>, mut queue: Batches<Reach>) {
    let mut last = None::<Watch>;
    loop {
        let answered = OptionFuture::from(last.as_ref().map(|watch| watch.inbox.next()));
        let Some(batches) = queue.next(|reach| *reach, answered).await else {
            return;
        };

        last = batches
            .last()
            .map(|batch| author.board.watch(vec![batch[0].task]));
        for batch in batches {
            let sent = publish_batch(&author, &batch).await;
            if let Err(error) = &sent {
                debug!("failed to publish tasks: {error}");
            }
            if !matches!(sent, Ok(true)) {
                batch.iter().for_each(|it| it.address.send(News::Unsent));
            }
        }
    }
}

/// Publishes specs on the masters' topic, or else on that of all members, which forward them and
/// their receipts. Returns whether a peer has received them.
async fn publish_batch(
    author: &Submitter,
    batch: &[Outgoing<Reach>],
) -> Result<bool, ClusterError> {
    let link = &author.link;
    let leader = link.leader().filter(|_| batch[0].way == Reach::Leader);
    let specs = Vec::from_iter(batch.iter().map(|it| TaskSpec::clone(&it.spec)));

    let (audience, topic, payloads) = if reaches(link, leader).await {
        let signed = Batch::sign(specs, link.certificate(), link.repo.keypair())?;
        let payload = pack_batch(&signed, random::u64());
        (
            Audience::BatchAuthor,
            batches_topic(&link.cluster),
            vec![payload],
        )
    } else {
        let sign = |spec: TaskSpec| spec.sign(link.certificate(), link.repo.keypair());
        let signed = specs.into_iter().map(sign).collect::<Result<_, _>>()?;
        let payloads = Payload::pack(signed, random::u64);
        (Audience::Everyone, tasks_topic(&link.cluster), payloads)
    };

    // Gossipsub does not deliver to the sender.
    if let Some(server) = &author.server {
        let submission = Submission {
            specs: Vec::from_iter(batch.iter().map(|it| (it.task, TaskSpec::clone(&it.spec)))),
            source: Source::Published(audience, Box::new(link.certificate())),
        };
        let handed_over = server.leader_task.send(LeaderMsg::Submit(submission)).await;
        handed_over.map_err(|_| ClusterError::Stopped)?;
    }
    Ok(publish(link, &topic, payloads).await? || author.server.is_some())
}

/// Whether the masters' topic reaches `master` directly; with `None`, whether it reaches all
/// masters.
async fn reaches(link: &Link, master: Option<PeerId>) -> bool {
    let topic = batches_topic(&link.cluster);
    let subscribers = link.net.gossip().subscribers(&topic).await;
    let is_subscribed = |master| master == link.peer || subscribers.contains(&master);

    match master {
        Some(master) => is_subscribed(master),
        None => link.masters().iter().all(|it| is_subscribed(it.peer)),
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
