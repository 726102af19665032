//! Slow and returning readers, and who gets a master's feed.

use ipfs_kit_base::Role;
use ipfs_kit_cluster::{ClusterOptions, NoData, Timing};
use ipfs_kit_net::{MemoryDhtStore, NetOptions};
use ipfs_kit_store::{Repo, StoreOptions};

use super::{backlog::RING_CAPACITY, event::Details, *};

const HEARTBEAT: Duration = Duration::from_secs(15);

fn hub() -> Events {
    let tasks = Tasks::new();
    let events = Events::new(&tasks);
    let hub = events.clone();
    tasks.spawn("sources", async move {
        loop {
            let sources = async {
                hub.mark_sources_ready();
                std::future::pending().await
            };
            hub.run_on_demand(sources).await;
        }
    });
    events
}

fn publish(events: &Events, topic: Topic, kind: impl ToString) {
    events.publish(Notice::new(topic, &kind.to_string(), Details::default()));
}

async fn next(reader: &mut Reader) -> Event {
    serde_json::from_str(&reader.next().await.unwrap().json).unwrap()
}

async fn subscribe(events: &Events, topics: &[Topic], after: Option<u64>) -> Reader {
    let mut reader = events.subscribe(topics, after, HEARTBEAT).await.unwrap();
    assert_eq!(next(&mut reader).await.kind, "heartbeat");
    reader
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_is_told_what_it_missed_and_others_miss_nothing() {
    let events = hub();
    let mut slow = subscribe(&events, &[], None).await;
    let mut fast = subscribe(&events, &[Topic::Tasks], None).await;

    publish(&events, Topic::Alerts, "rare");
    for number in 0..RING_CAPACITY + 7 {
        publish(&events, Topic::Tasks, number);
        assert_eq!(next(&mut fast).await.kind, number.to_string());
    }

    let missed = next(&mut slow).await;
    assert_eq!(
        (&*missed.kind, missed.data.topic, missed.data.count),
        ("missed", Some(Topic::Tasks), Some(7))
    );
    assert_eq!(next(&mut slow).await.kind, "rare");
    for number in 7..RING_CAPACITY + 7 {
        assert_eq!(next(&mut slow).await.kind, number.to_string());
    }

    assert!(
        tokio::time::timeout(HEARTBEAT / 2, slow.next())
            .await
            .is_err()
    );
    assert_eq!(next(&mut slow).await.kind, "heartbeat");

    events.0.tasks.stop();
    assert!(slow.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_reader_resumes_or_is_told_that_it_cannot() {
    let events = hub();
    let id = next(&mut subscribe(&events, &[], None).await).await.id;
    publish(&events, Topic::Pins, "meanwhile");
    tokio::time::sleep(LINGER_TIMEOUT / 2).await;
    let resumed = next(&mut subscribe(&events, &[], Some(id)).await).await;
    assert_eq!(resumed.kind, "meanwhile");

    tokio::time::sleep(LINGER_TIMEOUT * 2).await;
    assert!(
        !events.0.demand.borrow().sources_ready,
        "the sources have stopped"
    );
    for after in [resumed.id, 0, u64::MAX] {
        let missed = next(&mut subscribe(&events, &[Topic::Pins], Some(after)).await).await;
        assert_eq!(
            (&*missed.kind, missed.data.count),
            ("missed", None),
            "{after}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn readers_are_limited() {
    let events = hub();
    let mut readers: Vec<_> = (0..MAX_READERS)
        .map(|_| Reader::new(events.clone(), &[], None, HEARTBEAT))
        .collect();
    assert!(events.subscribe(&[], None, HEARTBEAT).await.is_err());

    readers.pop();
    assert!(events.subscribe(&[], None, HEARTBEAT).await.is_ok());
}

struct Node {
    net: Net,
    cluster: Cluster,
}

async fn start(folder: &tempfile::TempDir, tasks: &Tasks) -> Node {
    let repo = Repo::open(folder.path(), StoreOptions::default()).unwrap();
    let net = Net::start(
        NetOptions::new(repo.keypair().clone()),
        Arc::new(MemoryDhtStore::default()),
        tasks,
    )
    .await
    .unwrap();

    let options = ClusterOptions {
        repo,
        net: net.clone(),
        data: Arc::new(NoData),
        timing: Timing::default(),
        founding_privacy: ipfs_kit_net::Privacy::Topics,
    };
    let cluster = Cluster::start(options, tasks).await.unwrap();
    tasks.spawn("feed", feed::serve(net.clone(), cluster.clone()));
    Node { net, cluster }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_feeds_members_only_and_only_until_they_leave() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let tasks = Tasks::new();
    let master = &start(&folders[0], &tasks).await;
    let member = &start(&folders[1], &tasks).await;

    master.cluster.init().await.unwrap();
    let token = master
        .cluster
        .token_create(Role::Worker, LINGER_TIMEOUT * 10)
        .await
        .unwrap();
    member
        .cluster
        .join(master.net.peers().listen_addrs(), &token, Role::Worker)
        .await
        .unwrap();
    let [of_master, own] =
        [master, member].map(|node| node.cluster.membership().unwrap().certificate);

    let mut stream = feed::request(&member.net, of_master.peer, &own)
        .await
        .unwrap();
    assert!(
        feed::request(&member.net, of_master.peer, &of_master)
            .await
            .is_none()
    );

    member.cluster.leave(true).await.unwrap();
    tokio::time::timeout(LINGER_TIMEOUT, async {
        while feed::receive(&mut stream).await.is_some() {}
    })
    .await
    .unwrap();
    assert!(
        feed::request(&member.net, of_master.peer, &own)
            .await
            .is_none()
    );
    tasks.shutdown(LINGER_TIMEOUT).await;
}
