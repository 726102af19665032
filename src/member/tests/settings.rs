//! Masters change the cluster's settings together, revoke join tokens, and tell of problems.

use ipfs_kit_cluster::state::settings::VoteResult;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_are_changed_voted_on_and_rolled_back() {
    let first = Node::founder_with(STEADY).await;
    // The only master is a majority.
    assert_eq!(
        first
            .cluster
            .set_setting("pins.min_copies", "2")
            .await
            .unwrap()
            .value,
        2
    );

    let second = Node::joined(&first, Role::Master).await;
    let alert = async |node: &Node, open: bool| {
        let alerts = node.cluster.alerts().await.ok()?;
        (alerts.iter().any(|alert| alert.name == "two-masters") == open).then_some(())
    };
    poll("an alert about two masters", async || {
        alert(&first, true).await
    })
    .await;

    let third = Node::joined(&first, Role::Master).await;
    poll("the alert is over", async || alert(&second, false).await).await;
    let resources = poll("all have reported", async || {
        third
            .cluster
            .resources()
            .await
            .ok()
            .filter(|r| r.len() == 3)
    })
    .await;
    assert!(
        resources
            .iter()
            .all(|member| member.resources.disk_total > 0 && member.resources.cores > 0)
    );

    let refused = second
        .cluster
        .set_setting("pins.min_copies", "1")
        .await
        .unwrap_err();
    assert!(
        refused
            .to_string()
            .contains("cluster config propose pins.min_copies 1"),
        "{refused}"
    );

    // None of three changes at the same time is lost.
    let (a, b, c) = tokio::join!(
        first.cluster.set_setting("pins.repair_delay", "7"),
        second.cluster.set_setting("pins.max_copies", "9"),
        third.cluster.set_setting("pins.target_copies", "3"),
    );
    let mut revisions = [a, b, c].map(|setting| setting.unwrap().revision.unwrap());
    revisions.sort_unstable();
    assert_eq!(revisions, [2, 3, 4]);

    let (proposal, verdict) = third
        .cluster
        .propose_setting("pins.min_copies", "3")
        .await
        .unwrap();
    assert_eq!(verdict, VoteResult::Open);
    assert_eq!(
        second.cluster.all_settings().await.unwrap().proposals,
        std::slice::from_ref(&proposal)
    );

    assert_eq!(
        second
            .cluster
            .vote_on_setting(proposal.id, true)
            .await
            .unwrap()
            .1,
        VoteResult::Accepted
    );
    assert_eq!(
        first
            .cluster
            .vote_on_setting(proposal.id, true)
            .await
            .unwrap_err()
            .kind(),
        Kind::NotFound
    );

    let value = async |name: &str| {
        let all = third.cluster.all_settings().await.unwrap();
        let setting = all.settings.iter().find(|setting| setting.name == name);
        (setting.unwrap().value, all.revision)
    };
    assert_eq!(value("pins.min_copies").await, (3, 5));

    assert_eq!(
        first
            .cluster
            .roll_back_settings(1)
            .await
            .unwrap_err()
            .kind(),
        Kind::Denied,
        "that is guarded too"
    );

    assert_eq!(
        first
            .cluster
            .set_setting("pins.repair_delay", "8")
            .await
            .unwrap()
            .revision,
        Some(6)
    );
    assert_eq!(second.cluster.roll_back_settings(5).await.unwrap(), 7);
    assert_eq!(value("pins.repair_delay").await, (7, 7));
    assert_eq!(
        first
            .cluster
            .roll_back_settings(99)
            .await
            .unwrap_err()
            .kind(),
        Kind::NotFound
    );
    stop_all([first, second, third]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoked_tokens_admit_no_more() {
    let master = Node::founder().await;
    let token = master
        .cluster
        .token_create(Role::Worker, TIMEOUT)
        .await
        .unwrap();
    let kept = Node::joined(&master, Role::Worker).await;
    let worker = Node::start().await;
    let late = Node::start().await;
    worker.join_with(&master, &token, Role::Worker).await;

    let listed = master.cluster.tokens().await.unwrap();
    assert_eq!(
        (listed.len(), listed[0].role, listed[0].revoked),
        (2, Role::Worker, false)
    );
    assert!(
        master
            .cluster
            .token_revoke(&listed[0].id)
            .await
            .unwrap()
            .revoked
    );

    let refused = late
        .cluster
        .join(master.addrs(), &token, Role::Worker)
        .await
        .unwrap_err();
    assert!(
        refused.kind() == Kind::Denied && refused.to_string().contains("revoked"),
        "{refused}"
    );
    let status = master.cluster.status().await.unwrap();
    assert_eq!(status.members.len(), 3, "those that joined with it stay");

    // A token without a record, as an older build makes it, is revoked by its text.
    let key = member_file::load_key(master.repo.dir()).unwrap().unwrap();
    let unlisted = Token::create(&key, [7; 16], Role::Leecher, u64::MAX);
    let unknown = master
        .cluster
        .token_revoke("07070707070707070707070707070707")
        .await
        .unwrap_err();
    assert_eq!(unknown.kind(), Kind::NotFound);
    master
        .cluster
        .token_revoke(&unlisted.to_string())
        .await
        .unwrap();
    assert_eq!(
        late.cluster
            .join(master.addrs(), &unlisted, Role::Leecher)
            .await
            .unwrap_err()
            .kind(),
        Kind::Denied
    );

    assert!(matches!(
        worker.cluster.tokens().await,
        Err(ClusterError::NeedsMaster { .. })
    ));
    stop_all([kept, worker, late, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_proposal_ends_after_a_week() {
    let first = Node::founder().await;
    let second = Node::joined(&first, Role::Master).await;
    let (proposal, _) = first
        .cluster
        .propose_setting("pins.min_copies", "2")
        .await
        .unwrap();
    assert_eq!(
        second.cluster.all_settings().await.unwrap().proposals.len(),
        1
    );

    for master in [&first, &second] {
        master.cluster.set_time_skipped(8 * 24 * 3_600_000);
    }
    poll("it is not listed", async || {
        second
            .cluster
            .all_settings()
            .await
            .ok()?
            .proposals
            .is_empty()
            .then_some(())
    })
    .await;

    assert_eq!(
        second
            .cluster
            .vote_on_setting(proposal.id, true)
            .await
            .unwrap_err()
            .kind(),
        Kind::NotFound
    );
    stop_all([second, first]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_has_just_joined_changes_no_guarded_setting_alone() {
    let first = Node::founder().await;
    let second = Node::joined(&first, Role::Master).await;
    assert_eq!(
        second
            .cluster
            .set_setting("pins.min_copies", "2")
            .await
            .unwrap_err()
            .kind(),
        Kind::Denied
    );
    stop_all([second, first]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_master_that_has_just_joined_knows_the_pins_and_the_revoked_tokens() {
    let first = Node::start().await;
    let late = Node::start().await;
    first.cluster.init().await.unwrap();
    let pin = ipfs_kit_base::cid::parse("bafkqaatcga").unwrap();
    first.cluster.pin_add(vec![pin]).await.unwrap();
    let token = first
        .cluster
        .token_create(Role::Worker, TIMEOUT)
        .await
        .unwrap();
    first
        .cluster
        .token_revoke(&token.to_string())
        .await
        .unwrap();

    let second = Node::joined(&first, Role::Master).await;
    let (page, joined) = tokio::join!(
        second.cluster.pins(None),
        late.cluster.join(second.addrs(), &token, Role::Worker)
    );
    assert_eq!(
        (
            page.unwrap().pins.len(),
            joined.map_err(|error| error.kind())
        ),
        (1, Err(Kind::Denied))
    );
    stop_all([late, second, first]).await;
}
