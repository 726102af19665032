//! Job requests over pubsub, for programs without a daemon. `proto/job.cddl` defines the messages.
//!
//! Gossipsub's signature identifies a message's author, and the enclosed certificate proves
//! membership. Masters relay calls to each other, and the leader replies on the author's own topic.

use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Kind, PeerId, Role, cbor, random, time};
use ipfs_kit_cluster::Certificate;
use ipfs_kit_member::Cluster;
use ipfs_kit_net::{Incoming, Net};

use super::{Error, Request, calls::Response, from_json, to_json};

const MAX_MESSAGE_BYTES: usize = 60 * 1024;
/// The maximum number of calls in progress, and also of queued ones. Further calls are dropped.
const MAX_CALLS: usize = 256;
const MAX_CALLS_PER_AUTHOR: usize = 16;
/// The maximum difference between a call's timestamp and this node's clock. It limits replays.
const MAX_AGE_MS: u64 = 60_000;

#[derive(Deserialize)]
struct Call {
    certificate: Certificate,
    id: u64,
    time_ms: u64,
    request: String,
}

#[derive(Serialize)]
struct Reply {
    certificate: Certificate,
    id: u64,
    salt: u64,
    response: String,
}

/// Serves calls whenever this node is a master.
pub(crate) async fn serve(cluster: Cluster, net: Net) {
    let mut roles = cluster.watch_role();
    while roles
        .wait_for(|role| *role == Some(Role::Master))
        .await
        .is_ok()
    {
        ipfs_kit_base::alongside(
            roles.changed().map(drop),
            Some(accept(&cluster, &net).map(drop)),
        )
        .await;
    }
}

/// Subscribes to the jobs topic, and answers its calls concurrently.
async fn accept(cluster: &Cluster, net: &Net) -> Option<()> {
    let topic = &format!("ipfs-kit/{}/jobs", cluster.membership()?.cluster);
    let subscribed = net.gossip().subscribe(topic, MAX_CALLS).await;
    let mut incoming = subscribed
        .inspect_err(|error| warn!(topic, %error, "failed to subscribe to the topic"))
        .ok()?;

    let mut calls = FuturesUnordered::new();
    let mut authors = Vec::<PeerId>::new();
    loop {
        tokio::select! {
            message = incoming.recv(), if calls.len() < MAX_CALLS => {
                let message = message?;
                let author = message.author;
                if authors.iter().filter(|other| **other == author).count() < MAX_CALLS_PER_AUTHOR {
                    authors.push(author);
                    calls.push(answer(cluster, net, topic, message).map(move |_| author));
                } else {
                    message.ignore();
                }
            }
            Some(author) = calls.next() => {
                authors.swap_remove(authors.iter().position(|other| *other == author)?);
            }
        }
    }
}

/// Validates a message for gossipsub, and replies if this node is the leader.
async fn answer(cluster: &Cluster, net: &Net, topic: &str, message: Incoming) -> Option<()> {
    let author = message.author;
    let call = cbor::from_slice::<Call>(&message.data, MAX_MESSAGE_BYTES);
    let call = match call {
        Ok(call)
            if cluster
                .verify_member(author, &call.certificate)
                .await
                .is_ok() =>
        {
            call
        }
        _ => {
            debug!(%author, "rejected a job request: malformed, or not from a member");
            message.reject();
            return None;
        }
    };
    message.accept();

    cluster.job_leader()?;
    let refusal = |reason: &str| to_json(&Response::from(Error::refused(Kind::Invalid, reason)));
    let mut response = if call.time_ms.abs_diff(time::unix_ms()) > MAX_AGE_MS {
        refusal("the call's `time_ms` differs from the leader's clock by more than a minute")
    } else if matches!(from_json(&call.request), Ok(Request::RememberJoined(_))) {
        // Any client that may publish through a master's API can call in the master's name.
        refusal("results cannot be cached over pubsub without their tasks")
    } else {
        // After an error no reply is sent, and the author retries.
        cluster
            .answer_jobs(&call.certificate, call.request)
            .await
            .ok()?
    };
    if response.len() > MAX_MESSAGE_BYTES {
        response = refusal("the response is too large for a message; use a smaller `limit`");
    }

    let reply = Reply {
        certificate: cluster.membership()?.certificate,
        id: call.id,
        salt: random::u64(),
        response,
    };
    net.gossip()
        .publish(&format!("{topic}/{author}"), cbor::to_vec(&reply))
        .await
        .ok()
}
