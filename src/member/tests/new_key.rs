//! Who gets a cluster's new key.

use serde_bytes::ByteArray;

use ipfs_kit_cluster::{
    membership::rekey::{self, Answer, Question},
    model::Subject,
};

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_that_the_old_key_has_signed_gains_nothing() {
    let master = Node::founder().await;
    let worker = Node::joined(&master, Role::Worker).await;
    let stranger = Node::start().await;
    let old_link = master.cluster.link().unwrap();
    let old_key = &old_link.master.as_ref().unwrap().key;
    let worker_node = worker.cluster.link().unwrap().node;

    let rekeyed = master.cluster.rekey().await.unwrap();
    assert_eq!(worker.cluster.ids(), [old_key.id(), rekeyed.cluster]);

    let link = master.cluster.link().unwrap();
    let ask = async |caller: &Node, repo_of: &Node, role, node| {
        let subject = Subject {
            peer_key: caller.repo.keypair().public(),
            node,
            role,
            epoch: state::FIRST_EPOCH,
        };
        let question = Question {
            certificate: old_key.certify(subject, time::unix_ms()),
            storage_id: ByteArray::new(repo_of.repo.storage_id()),
        };
        let own = link.master.as_ref().unwrap();
        let answering = rekey::answer(&link, own, caller.net.local_peer(), &question);
        answering.await.unwrap()
    };

    for (caller, repo_of, role, node) in [
        (&stranger, &master, Role::Master, link.node),
        (&stranger, &worker, Role::Worker, worker_node),
        (&stranger, &stranger, Role::Master, None),
        (&stranger, &stranger, Role::Leecher, None),
        (&worker, &worker, Role::Master, worker_node),
        (&worker, &stranger, Role::Worker, worker_node),
    ] {
        let answer = ask(caller, repo_of, role, node).await;
        assert!(matches!(answer, Answer::Removed), "{role} {node:?}");
    }

    let answer = ask(&worker, &worker, Role::Worker, worker_node).await;
    assert!(matches!(answer, Answer::Replaced(new) if new.admission.cluster_key.is_none()));

    let newcomer = stranger.join(&master, Role::Leecher).await;
    assert_eq!(newcomer.cluster.ids(), worker.cluster.ids());

    drop((link, old_link));
    stop_all([newcomer, worker, master]).await;
}
