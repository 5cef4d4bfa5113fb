//! Keyspaces that must be empty are created while members are away.

use std::time::Duration;

use dynamokv::AdminError;
use dynamokv::ring::NodeId;
use dynamokv::rpc::pb::{LeaveRequest, ReadRecordsRequest, StatusRequest};
use dynamokv::storage::ObjectKey;
use dynamokv_api::{ErrorKind, Failure, Outcome, Reason, Request, Store, Trusted, Values, Write};
use dynamokv_testkit::by_tier;
use tokio::time::sleep;

use super::cluster::{
    Network, Node, keyspace, members, order, put, request_for, start, until, upgraded_members,
};

/// Longer than both passes that delete an ended incarnation.
const PURGE: Duration = Duration::from_secs(90);

fn key_count() -> usize {
    by_tier(30, 100)
}

async fn cut_off(network: &Network, nodes: &[Node], away: NodeId) {
    network.apart.lock().insert(away);
    let has_noticed = |node: &Node| {
        let expected = if node.id() == away {
            1
        } else {
            nodes.len() - 1
        };
        node.view().live.len() == expected
    };
    until(async || nodes.iter().all(has_noticed)).await;
}

async fn await_open(node: &Node, name: &str, settings: &str) {
    until(async || keyspace(node, name).await.as_deref() == Some(settings)).await;
}

async fn create(through: &Node, name: &str, settings: &str) {
    order(through, name, &format!("create {settings}"))
        .await
        .unwrap();
    await_open(through, name, settings).await;
}

async fn take_lock(through: &Node, key: usize) -> Outcome {
    let mut take = Write::put("holder");
    take.if_version = Some(0);
    let request = Request::new("locks", key.to_string(), take);
    through.service().send(&Trusted, request).await
}

async fn take_all_locks(through: &Node) {
    for key in 0..key_count() {
        take_lock(through, key).await.unwrap();
    }
}

async fn check_all_locks_held(through: &Node) {
    for key in 0..key_count() {
        let refusal = take_lock(through, key).await.unwrap_err();
        assert_eq!(refusal.reason, Reason::VersionDiffers, "{refusal:?}");
    }
}

fn keys(keyspace: &str) -> impl Iterator<Item = ObjectKey> {
    (0..key_count()).map(move |key| ObjectKey::new(keyspace, key.to_string()).unwrap())
}

async fn write_alone(through: &Node, keyspace: &str) {
    for key in keys(keyspace) {
        let mut request = request_for(&key, Write::put("late"));
        request.quorum = Some(1);
        let _: Values = through.service().send(&Trusted, request).await.unwrap();
    }
}

async fn exported(through: &Node, name: &str) -> Result<usize, Failure> {
    let mut request = ReadRecordsRequest {
        keyspaces: vec![name.to_owned()],
        ..ReadRecordsRequest::default()
    };
    let mut count = 0;
    loop {
        let page = through
            .service()
            .read_records(&Trusted, request.clone())
            .await?;
        count += page.records.len();
        if page.next.is_empty() {
            return Ok(count);
        }
        request.cursor = page.next;
    }
}

async fn reports(node: &Node, kind: &str) -> bool {
    let status = node
        .service()
        .status(StatusRequest::default())
        .await
        .unwrap();
    status.problems.iter().any(|problem| problem.kind == kind)
}

#[tokio::test(start_paused = true)]
async fn the_first_linearizable_keyspace_opens_without_a_member() {
    for earlier in [&[][..], &["drop"], &["create linearizable", "drop"]] {
        let network = Network::with_majorities();
        let nodes: [_; 3] = members(3, &network).await;
        for command in earlier {
            order(&nodes[1], "locks", command).await.unwrap();
        }

        cut_off(&network, &nodes, NodeId(1)).await;
        create(&nodes[1], "locks", "linearizable").await;
        take_all_locks(&nodes[1]).await;

        network.apart.lock().clear();
        await_open(&nodes[0], "locks", "linearizable").await;
        until(async || nodes[0].partitions_without_vote() == 0).await;
        cut_off(&network, &nodes, NodeId(2)).await;
        check_all_locks_held(&nodes[0]).await;
        assert!(!reports(&nodes[0], "late-keys").await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_has_just_frozen_or_is_half_cut_off_is_skipped() {
    let others = [NodeId(2), NodeId(3)];
    let inwards = others.map(|other| (other, NodeId(1))).to_vec();
    let outwards = others.map(|other| (NodeId(1), other)).to_vec();

    for links in [[&inwards[..], &outwards].concat(), inwards, outwards] {
        let network = Network::with_majorities();
        let nodes: [_; 3] = members(3, &network).await;
        network.mute_links.lock().extend(links);

        create(&nodes[1], "locks", "linearizable").await;
        await_open(&nodes[2], "locks", "linearizable").await;
        take_all_locks(&nodes[1]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_creation_neither_awaits_nor_promotes_a_learner() {
    let network = Network::with_majorities();
    let nodes: [_; 3] = members(3, &network).await;
    cut_off(&network, &nodes, NodeId(1)).await;
    create(&nodes[1], "locks", "linearizable").await;

    network.apart.lock().clear();
    cut_off(&network, &nodes, NodeId(3)).await;
    create(&nodes[0], "counters", "linearizable").await;
    assert_eq!(nodes[0].partitions_without_vote(), 64);
}

#[tokio::test(start_paused = true)]
async fn a_keyspace_opens_at_any_moment_of_a_join() {
    for &delay_ms in by_tier(&[6][..], &[0, 3, 6, 10, 20, 50, 1_000]) {
        let network = Network::with_majorities();
        let nodes: [_; 4] = members(3, &network).await;
        let joiner = start(5, 3, &network).await;
        while nodes[0].view().next.is_none() {
            sleep(Duration::from_millis(1)).await;
        }
        sleep(Duration::from_millis(delay_ms)).await;

        network.apart.lock().insert(NodeId(4));
        create(&nodes[0], "locks", "linearizable").await;
        take_all_locks(&nodes[0]).await;

        network.apart.lock().clear();
        until(async || joiner.view().current.contains(joiner.id())).await;
        check_all_locks_held(&joiner).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_votes_in_partitions_that_it_gains_after_its_part_of_a_creation() {
    let network = Network::with_required_catch_up();
    let nodes: [_; 5] = members(3, &network).await;
    let leaver = &nodes[3];
    cut_off(&network, &nodes, NodeId(5)).await;

    // The other members become voters, and the keyspace waits for the leaver alone.
    network.failing_scans.lock().insert(leaver.id());
    order(&nodes[0], "locks", "create linearizable")
        .await
        .unwrap();
    sleep(Duration::from_secs(10)).await;

    leaver.service().leave(LeaveRequest {}).await.unwrap();
    until(async || !nodes[0].view().current.contains(leaver.id())).await;

    await_open(&nodes[0], "locks", "linearizable").await;
    take_all_locks(&nodes[0]).await;
}

#[tokio::test(start_paused = true)]
async fn late_keys_outlast_their_member_until_an_operator_deletes_them() {
    let cases = [("linearizable", "discard"), ("ttl-max-s=60", "clear")];
    for &(settings, deletion) in &cases[..by_tier(1, 2)] {
        let network = Network::with_majorities();
        let nodes: [_; 4] = upgraded_members(3, &network).await;
        let [first, .., away] = &nodes;
        cut_off(&network, &nodes, away.id()).await;
        create(first, "k", settings).await;
        write_alone(away, "k").await;
        order(first, "k", "update keys-max=9").await.unwrap();

        network.apart.lock().clear();
        until(async || reports(first, "late-keys").await).await;
        sleep(PURGE).await;
        away.service().leave(LeaveRequest {}).await.unwrap();
        away.ended().await;
        assert_eq!(exported(first, "late-keys/k").await.unwrap(), key_count());
        assert_eq!(exported(first, "k").await.unwrap(), 0);

        let new = ObjectKey::new("k", "new").unwrap();
        put(first, &new, "v").await;
        order(first, "k", deletion).await.unwrap();
        for node in &nodes[..3] {
            until(async || keys("k").all(|key| node.store().get(&key).unwrap().is_none())).await;
            assert!(!reports(node, "late-keys").await);
        }
        assert!(exported(first, "late-keys/k").await.is_err());
        assert_eq!(
            exported(first, "k").await.unwrap(),
            usize::from(deletion == "discard")
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_with_keys_is_refused_without_a_member_too() {
    let network = Network::with_majorities();
    let nodes: [_; 3] = upgraded_members(3, &network).await;
    let key = ObjectKey::new("locks", "key").unwrap();
    put(&nodes[2], &key, "v").await;
    cut_off(&network, &nodes, NodeId(3)).await;

    let refused = order(&nodes[0], "locks", "create linearizable").await;
    assert!(
        matches!(refused, Err(AdminError::Precondition(_))),
        "{refused:?}"
    );
    assert_eq!(exported(&nodes[0], "locks").await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_creation_waits_while_w_members_are_away_and_is_a_problem() {
    let network = Network::with_majorities();
    let nodes: [_; 5] = members(3, &network).await;
    network.apart.lock().extend([NodeId(4), NodeId(5)]);
    until(async || nodes[0].view().live.len() == 3).await;

    let waited = order(&nodes[0], "locks", "create linearizable")
        .await
        .unwrap_err();
    assert!(
        waited.to_string().contains(&NodeId(5).to_string()),
        "{waited}"
    );
    until(async || reports(&nodes[0], "creation").await).await;

    network.apart.lock().remove(&NodeId(4));
    await_open(&nodes[0], "locks", "linearizable").await;
    assert!(!reports(&nodes[0], "creation").await);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_cut_off_calls_no_condition_invalid() {
    let network = Network::with_majorities();
    let nodes: [_; 3] = members(3, &network).await;
    let refusal = async || take_lock(&nodes[2], 0).await.unwrap_err().kind;
    assert_eq!(refusal().await, ErrorKind::Precondition);

    cut_off(&network, &nodes, NodeId(3)).await;
    assert_eq!(refusal().await, ErrorKind::NotApplied);

    network.apart.lock().clear();
    until(async || refusal().await == ErrorKind::Precondition).await;
}
