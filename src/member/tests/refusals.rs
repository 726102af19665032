//! A submitter learns why its task is not accepted, and is not told of a refusal when the task may
//! have been accepted.

use ipfs_kit_cluster::model::SignedSpec;

use super::*;

/// Starts a master, and a leecher that has reached its quota of unfinished tasks.
async fn at_quota() -> (Node, Node) {
    let master = Node::founder().await;
    master.data.gate.send_replace(false);
    master
        .cluster
        .set_setting("tasks.per_author", "1")
        .await
        .unwrap();

    let leecher = Node::joined(&master, Role::Leecher).await;
    let submit = async || {
        leecher
            .cluster
            .submit("noop", None, [].into(), Via::Direct, Duration::from_secs(1))
            .await
    };
    poll("a refusal", async || {
        submit()
            .await
            .err()
            .filter(|error| error.kind() == Kind::Busy)
    })
    .await;
    (master, leecher)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_submission_by_gossip_names_the_quota_that_refuses_it() {
    let (master, leecher) = at_quota().await;
    poll("the reason", async || {
        let submitting =
            leecher
                .cluster
                .submit("noop", None, [].into(), Via::Gossip, Duration::from_secs(1));
        let error = submitting.await.unwrap_err();
        assert!(matches!(error, ClusterError::Timeout { .. }), "{error}");
        error.to_string().contains("tasks.per_author").then_some(())
    })
    .await;
    stop_all([leecher, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn explain_names_the_quota_that_has_refused_a_published_task() {
    let (master, leecher) = at_quota().await;
    let signed = signed_noop(&leecher.cluster.link().unwrap(), TIMEOUT);

    poll("the reason", async || {
        leecher
            .cluster
            .submit_spec(
                signed.spec.clone(),
                OrderOptions::new(Via::Gossip, Duration::from_secs(1)),
            )
            .await
            .unwrap_err();
        let error = master
            .cluster
            .explain_task(signed.spec.id())
            .await
            .unwrap_err();
        error.to_string().contains("tasks.per_author").then_some(())
    })
    .await;
    stop_all([leecher, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_submission_without_an_answer_names_its_task_and_no_earlier_refusal() {
    let (master, leecher) = at_quota().await;
    let signed = signed_noop(&leecher.cluster.link().unwrap(), TIMEOUT);
    let task = signed.spec.id();

    let calls = || master.cluster.inner.parts.metrics.calls("batch");
    let before = calls();
    let cut = async {
        poll("it was refused", async || {
            (calls() > before + 1).then_some(())
        })
        .await;
        master.net.peers().block(leecher.net.local_peer());
    };
    let (sent, ()) = tokio::join!(
        leecher.cluster.submit_spec(
            signed.spec.clone(),
            OrderOptions::new(Via::Direct, Duration::from_secs(6))
        ),
        cut
    );

    let error = sent.unwrap_err();
    assert!(
        error.kind() == Kind::Offline && error.to_string().contains(&format!("task status {task}")),
        "{error}"
    );
    stop_all([leecher, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn refusals_reach_their_author_at_a_limited_rate() {
    use ipfs_kit_tasks::topics::{Payload, tasks_topic};
    let (master, leecher) = at_quota().await;
    let author = leecher.cluster.services().unwrap().submitter.clone();
    let sign = |life| signed_noop(&author.link, life);
    let topic = tasks_topic(&author.link.cluster);
    let publish = async |specs| {
        author
            .link
            .net
            .gossip()
            .publish(&topic, Payload::pack(specs, random::u64).remove(0))
            .await
    };
    let refusal = async |signed: SignedSpec| {
        let refused = async || {
            publish(vec![signed.clone()])
                .await
                .ok()
                .and(author.board.refusal(&signed.spec.id()))
        };
        poll("the refusal", refused).await.kind
    };

    assert_eq!(refusal(sign(TIMEOUT)).await, Kind::Busy);
    assert_eq!(
        refusal(SignedSpec {
            signature: Vec::new(),
            ..sign(TIMEOUT)
        })
        .await,
        Kind::Denied
    );

    let many = [(); 64].map(|()| sign(TIMEOUT));
    let began = time::now();
    publish(many.to_vec()).await.unwrap();
    let late = TaskSpec {
        not_after_ms: author.link.log_ms() - 60_000,
        ..sign(TIMEOUT).spec
    };
    assert_eq!(
        refusal(
            late.sign(author.link.certificate(), author.link.repo.keypair())
                .unwrap()
        )
        .await,
        Kind::Timeout
    );

    let refused = many
        .iter()
        .filter_map(|signed| author.board.refusal(&signed.spec.id()))
        .count() as u128;
    assert!(
        refused <= 41 + began.elapsed().as_millis() / 100,
        "{refused}"
    );

    drop(author);
    stop_all([leecher, master]).await;
}
