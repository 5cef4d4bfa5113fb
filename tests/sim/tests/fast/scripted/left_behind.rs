//! Membership changes that go on without a member, and what it may do afterwards.

use std::collections::BTreeSet;

use dynamokv::gossip::Stage;
use dynamokv::ring::WriteRings;
use dynamokv::storage::ObjectKey;
use dynamokv_sim::network::Place;
use futures_util::future::join_all;
use tokio::time::sleep;

use super::{A_WHILE, Cluster, key_where, moment_when, run, until};

impl Cluster {
    /// Brings the member at place 1 back after the one at 3 has died. Checks that the keys stay
    /// readable, and that the dead one is removed without force.
    async fn return_beside_a_lost_disk(&self, keys: &[ObjectKey]) {
        let lost = self.node(3).id();
        self.kill(3);
        self.world.host(3, |host| host.vacate());
        self.world.start(1).unwrap();
        sleep(A_WHILE).await;
        self.assert_values(1, keys).await;

        let node = self.node(0);
        node.gossip()
            .with(|gossip| gossip.request_removal(lost))
            .unwrap();
        self.rest().await;
        self.assert_values(1, keys).await;
    }

    async fn assert_values(&self, place: usize, keys: &[ObjectKey]) {
        for key in keys {
            assert_eq!(self.get(place, key).await.values.len(), 1, "{key}");
        }
    }

    async fn finish_weight(&self, place: usize) {
        let before = self.fence(place).number;
        self.raise_weight(place).await;
        until("the change has finished", || {
            self.fence(place).number > before
        })
        .await;
    }
}

#[test]
fn a_member_that_returns_counts_only_in_the_partitions_that_it_has_owned_all_the_time() {
    async fn scenario() -> bool {
        let cluster = Cluster::form(5, &[]).await;
        let keys = cluster.put_keys(0, "app").await;
        let mut views = vec![cluster.node(0).view()];
        let absent = cluster.node(1).id();

        // The member loses partitions, and then gains them and others.
        cluster.world.network(|network| network.isolate(&[1]));
        cluster.finish_weight(2).await;
        views.push(cluster.node(2).view());
        cluster.leave(2).await;
        views.push(cluster.node(0).view());

        let owned = |key: &ObjectKey| [0, 1, 2].map(|at| views[at].stores(absent, key.token()));
        let regained = key_where(|key| owned(key) == [true, false, true]);
        let fence = cluster.fence(0);
        assert!(cluster.read_copy(1, &regained, fence).await.is_err());

        cluster.world.network(|network| network.isolate(&[]));
        moment_when(|| cluster.fence(1) == fence).await;

        let mut is_right = true;
        for key in &keys {
            let counts = cluster.read_copy(1, key, fence).await.is_ok();
            is_right &= counts == (owned(key) == [true; 3]);
        }
        cluster.rest().await;
        is_right && cluster.read_copy(1, &regained, fence).await.is_ok()
    }
    check!(scenario, MissedGainsCounted);
}

#[test]
fn a_member_that_still_reads_from_the_old_ring_is_refused() {
    async fn scenario() -> bool {
        let cluster = Cluster::form(5, &[]).await;
        cluster.raise_weight(0).await;
        moment_when(|| cluster.node(1).view().writes == WriteRings::Both).await;
        cluster.world.network(|network| network.isolate(&[1]));
        until("the change has finished", || {
            cluster.node(0).view().next.is_none()
        })
        .await;

        let view = cluster.node(0).view();
        let key = key_where(|key| view.answers(key.token()));
        cluster.read_copy(0, &key, cluster.fence(1)).await.is_err()
    }
    check!(scenario, LagNotTold);
}

#[test]
fn the_two_sides_of_a_partition_do_not_open_two_changes() {
    async fn scenario() -> bool {
        let cluster = Cluster::form(5, &[]).await;
        let [lowest, other, _, _, _] = cluster.by_id();
        let before = cluster.fence(other).number;

        cluster.world.network(|network| network.isolate(&[lowest]));
        cluster.raise_weight(lowest).await;
        cluster.finish_weight(other).await;
        let has_rival = cluster.node(lowest).view().next.is_some();

        cluster.world.network(|network| network.isolate(&[]));
        until("both have finished", || {
            cluster.fence(lowest).number == before + 2
        })
        .await;
        !has_rival
    }
    check!(scenario, ChangeNotVotedOn);
}

#[test]
fn a_node_that_leaves_gives_the_copies_for_an_absent_owner_to_fallbacks() {
    async fn scenario() -> bool {
        let cluster = Cluster::form(5, &[]).await;
        let keys = cluster.put_keys(0, "app").await;
        cluster.world.network(|network| network.isolate(&[1]));
        cluster.leave(2).await;

        let places = cluster.world.running();
        keys.iter().all(|key| {
            let copies = places
                .iter()
                .filter_map(|place| cluster.record(*place, key));
            copies.count() >= 3
        })
    }
    check!(scenario, AbsentOwnerForgotten);
}

#[tokio::test(start_paused = true)]
async fn registers_move_although_all_others_have_restarted_since_a_member_died() {
    let cluster = Cluster::form(5, &[]).await;
    cluster.create_registers().await;

    cluster.kill(1);
    for place in [0, 2, 3, 4] {
        cluster.restart(place);
    }
    sleep(A_WHILE).await;

    cluster.leave(2).await;
    cluster.put_keys(0, "locks").await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_once_refilled_counts_in_the_partitions_that_it_streams() {
    let cluster = Cluster::form(5, &[]).await;
    cluster.plant_meta(0, "cluster/forgotten", b"all");
    cluster.restart(0);
    cluster.rest().await;

    cluster.kill(1);
    cluster.finish_weight(0).await;

    let view = cluster.node(0).view();
    assert!(
        view.forgotten
            .iter()
            .all(|id| !view.current.owns(view.me, *id))
    );
}

#[tokio::test(start_paused = true)]
async fn a_member_that_only_gossips_stops_no_change_even_as_the_proposer() {
    let cluster = Cluster::form(5, &[]).await;
    let [sick, others @ ..] = cluster.by_id::<5>();
    cluster.world.network(|network| {
        for other in others.map(Place::Node) {
            network.block_calls(Place::Node(sick), other);
            network.block_calls(other, Place::Node(sick));
        }
    });
    cluster.finish_weight(others[0]).await;

    cluster.world.network(|network| network.unblock_calls());
    cluster.rest().await;
}

/// The others may have gone on without the member, and refuse its requests until it announces.
#[tokio::test(start_paused = true)]
async fn a_member_announces_a_change_without_waiting_for_a_silent_node() {
    let cluster = Cluster::form(4, &[]).await;
    let [proposer, member, silent, _] = cluster.by_id();
    let before = cluster.fence(member).change();

    cluster.cut(member, silent);
    cluster.raise_weight(proposer).await;
    moment_when(|| cluster.node(member).view().next.is_some()).await;

    sleep(A_WHILE / 100).await;
    assert!(cluster.fence(member).change() > before);
}

#[tokio::test(start_paused = true)]
async fn a_member_gives_up_its_vote_when_the_others_have_opened_a_change() {
    let cluster = Cluster::form(5, &[]).await;
    let [late, others @ ..] = cluster.by_id::<5>();
    let before = cluster.fence(late).change();

    // Each of the others waits for lost writes, so it routes by `Double` without gossiping that.
    cluster.world.network(|network| network.isolate(&[late]));
    let key = |number: u32| ObjectKey::new("app", number.to_string()).unwrap();
    let keys = Vec::from_iter((0..100).map(key));
    let puts = others
        .iter()
        .flat_map(|place| keys.iter().map(|key| cluster.put(*place, key)));
    join_all(puts).await;
    cluster.raise_weight(others[0]).await;
    moment_when(|| cluster.node(others[0]).view().writes == WriteRings::Both).await;

    cluster.raise_weight(late).await;
    sleep(A_WHILE / 100).await;
    cluster.world.network(|network| network.isolate(&[]));
    moment_when(|| cluster.node(late).view().next.is_some()).await;

    sleep(A_WHILE / 100).await;
    assert!(cluster.fence(late).change() > before);
    for place in others {
        let mark = cluster
            .node(place)
            .gossip()
            .with(|it| it.local().stage_mark());
        assert_eq!(mark.unwrap().stage, Stage::Announced, "the situation");
    }
}

#[tokio::test(start_paused = true)]
async fn a_proposer_announces_its_change_without_waiting_for_a_silent_node() {
    let cluster = Cluster::form(4, &[]).await;
    let [proposer, member, silent, _] = cluster.by_id();
    let before = cluster.fence(proposer).change();

    cluster.cut(proposer, silent);
    cluster.raise_weight(proposer).await;
    moment_when(|| cluster.fence(member).change() > before).await;

    sleep(A_WHILE / 20).await;
    assert!(cluster.fence(proposer).change() > before);
}

#[tokio::test(start_paused = true)]
async fn a_member_follows_missed_changes_without_waiting_for_a_silent_node() {
    // The member asks only the nodes that it takes for live, which depends on the turns of gossip.
    for silent in [0, 2, 3, 4] {
        let cluster = Cluster::form(5, &[]).await;
        cluster.world.network(|network| network.isolate(&[1]));
        cluster.finish_weight(2).await;
        cluster.finish_weight(3).await;
        let ring = cluster.fence(3).number;

        sleep(A_WHILE / 30 * silent as u32).await;
        cluster.cut(1, silent);
        cluster.world.network(|network| network.isolate(&[]));
        let node = cluster.node(1);
        let known = || {
            node.gossip()
                .with(|it| Some(it.ring_state()?.current.number))
        };
        moment_when(|| known() == Some(ring)).await;

        sleep(A_WHILE / 100).await;
        assert_eq!(cluster.fence(1).number, ring);
    }
}

#[tokio::test(start_paused = true)]
async fn with_two_owners_down_the_other_partitions_are_copied_and_the_two_are_named() {
    let cluster = Cluster::form(5, &[]).await;
    let keys = cluster.put_keys(0, "app").await;
    let down = BTreeSet::from([1, 2].map(|place| cluster.node(place).id()));
    cluster.kill(1);
    cluster.kill(2);
    cluster.raise_weight(0).await;
    sleep(A_WHILE * 3).await;

    let view = cluster.node(0).view();
    let can_be_copied = |key: &&ObjectKey| {
        let owners = view.current.owners(key.token());
        let is_gained = view.stores(view.me, key.token()) && !owners.contains(&view.me);
        is_gained && !down.iter().all(|id| owners.contains(id))
    };
    let gained: Vec<_> = keys.iter().filter(can_be_copied).collect();
    assert!(!gained.is_empty() && gained.iter().all(|key| cluster.record(0, key).is_some()));
    for place in [0, 3, 4] {
        let awaited = cluster
            .node(place)
            .gossip()
            .with(|gossip| gossip.change_waits_for());
        assert!(awaited.is_superset(&down));
    }

    cluster.world.start(1).unwrap();
    until("the change has finished", || {
        cluster.node(0).view().next.is_none()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_dies_while_it_leaves_is_waited_for_until_it_is_removed() {
    let cluster = Cluster::form(5, &[]).await;
    let leaver = cluster.node(1);
    let id = leaver.id();
    leaver.service().leave(Default::default()).await.unwrap();
    moment_when(|| leaver.view().writes == WriteRings::Both).await;
    drop(leaver);
    cluster.kill(1);
    sleep(A_WHILE).await;

    let node = cluster.node(0);
    assert!(
        node.gossip()
            .with(|gossip| gossip.change_waits_for())
            .contains(&id)
    );
    node.gossip()
        .with(|gossip| gossip.request_removal(id))
        .unwrap();
    until("it is in no ring", || !node.view().has_member(id)).await;
}

#[tokio::test(start_paused = true)]
async fn registers_outlive_a_lost_disk_beside_a_member_that_has_missed_a_change() {
    let cluster = Cluster::form(5, &[]).await;
    let keys = cluster.create_registers().await;
    cluster.kill(1);
    cluster.leave(2).await;
    cluster.return_beside_a_lost_disk(&keys).await;
}

#[tokio::test(start_paused = true)]
async fn registers_outlive_a_lost_disk_beside_a_member_that_has_missed_their_creation() {
    let cluster = Cluster::form(5, &[]).await;
    cluster.kill(1);
    sleep(A_WHILE).await;
    let keys = cluster.create_registers().await;
    cluster.return_beside_a_lost_disk(&keys).await;
}
