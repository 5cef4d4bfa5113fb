//! Membership changes that are cancelled, or lose their joiners.

use std::ops::Range;
use std::time::Duration;

use dynamokv::AdminError;
use dynamokv::ring::{NodeId, ReadRing, WriteRings};
use dynamokv::rpc::operator::cancel_call;
use dynamokv::rpc::pb::RemoveRequest;
use dynamokv::rpc::pb::cancel_request::Scope;
use dynamokv::storage::ObjectKey;
use dynamokv_sim::migration::stop_without_catalog;
use dynamokv_sim::{EngineKind, Fault, Plan};
use tokio::time::sleep;

use super::{A_WHILE, Cluster, moment_when, run, until};

/// A plan with free places after those of the members.
fn growing(nodes: usize, faults: &[Fault]) -> Plan {
    let mut plan = Cluster::plan(nodes).with(faults);
    plan.spare = 4;
    plan
}

impl Cluster {
    fn add(&self, place: usize, replaces: Option<NodeId>) -> NodeId {
        let seed = self.world.host(0, |host| host.address().to_owned());
        self.world
            .host(place, |host| host.replace_disk(vec![seed], replaces));
        self.world.start(place).unwrap();
        self.node(place).id()
    }

    /// Starts nodes that will be the only owners of some partitions.
    async fn add_heavy(&self, places: Range<usize>) -> Vec<NodeId> {
        // They meet the members at one moment, so that one change has them all.
        self.isolate(&Vec::from_iter(places.clone()));
        let mut ids = Vec::new();
        for place in places.clone() {
            ids.push(self.add(place, None));
            self.raise_weight(place).await;
        }

        self.isolate(&[]);
        places.for_each(|place| self.restart(place));
        ids
    }

    fn isolate(&self, places: &[usize]) {
        self.world.network(|network| network.isolate(places));
    }

    fn destroy(&self, place: usize) {
        self.kill(place);
        self.world.host(place, |host| host.vacate());
    }

    async fn await_double(&self, places: &[usize]) {
        let is_there = |place: &usize| self.node(*place).view().writes == WriteRings::Both;
        moment_when(|| places.iter().all(is_there)).await;
    }

    async fn cancel(&self) -> Result<(), AdminError> {
        let call = cancel_call(Scope::All(true), false);
        self.node(0).service().control(call).await.map(drop)
    }

    async fn remove(&self, id: NodeId, without_majority: bool) {
        let request = RemoveRequest {
            node: id.to_string(),
            without_majority,
        };
        self.node(0).service().remove(request).await.unwrap();
    }

    /// Returns whether the ring has so many members after a while, and no change is open.
    async fn ends_with(&self, members: usize) -> bool {
        sleep(A_WHILE).await;
        let view = self.node(0).view();
        view.next.is_none() && view.current.members().len() == members
    }

    async fn count_writable(&self, keys: &[ObjectKey]) -> usize {
        let mut count = 0;
        for key in keys {
            count += usize::from(self.try_put(0, key).await.is_ok());
        }
        count
    }

    async fn count_present(&self, keys: &[ObjectKey]) -> usize {
        let mut count = 0;
        for key in keys {
            let read = self.get(0, key).await;
            count += usize::from(!read.values.is_empty());
        }
        count
    }
}

#[test]
fn no_node_reads_from_a_joiner_that_has_its_data_but_cannot_be_called() {
    async fn scenario() -> bool {
        let cluster = Cluster::start(growing(3, &[])).await;
        cluster.add(3, None);
        cluster.await_double(&[3]).await;
        cluster
            .world
            .network(|network| network.set_firewall(3, true));

        let view = || cluster.node(0).view();
        moment_when(|| view().reads == ReadRing::Next || view().next.is_none()).await;
        view().read_ring().members().len() == 3 && cluster.ends_with(3).await
    }
    check!(scenario, CommitNotAwaited);
}

#[test]
fn a_cancel_is_too_late_once_reads_have_moved() {
    async fn scenario() -> bool {
        let cluster = Cluster::form(5, &[]).await;
        cluster.raise_weight(0).await;
        moment_when(|| cluster.node(0).view().reads == ReadRing::Next).await;
        cluster.isolate(&[1]);

        let answer = cluster.cancel().await;
        answer.is_err_and(|error| error.to_string().contains("is committed"))
    }
    check!(scenario, CommitOverruled);
}

#[test]
fn the_members_abort_alone_if_most_of_the_next_ring_is_dead() {
    async fn scenario() -> bool {
        let cluster = Cluster::start(growing(3, &[])).await;
        let keys = cluster.create_registers().await;
        let joiners = cluster.add_heavy(3..7).await;
        cluster.await_double(&[3, 4, 5, 6]).await;
        (3..7).for_each(|place| cluster.destroy(place));
        if !cluster.ends_with(3).await {
            return false;
        }

        assert_eq!(cluster.count_present(&keys).await, keys.len());
        assert_eq!(cluster.count_writable(&keys).await, keys.len());
        for id in joiners {
            cluster.remove(id, false).await;
        }
        cluster.rest().await;
        true
    }
    check!(scenario, OutcomeNeedsJoiners);
}

#[test]
fn a_joiner_that_is_down_becomes_a_member_only_after_its_return() {
    async fn scenario() -> bool {
        let cluster = Cluster::start(growing(3, &[])).await;
        cluster.add(3, None);
        cluster.await_double(&[3]).await;
        cluster.kill(3);
        let stays_out = cluster.ends_with(3).await;

        cluster.world.start(3).unwrap();
        stays_out && cluster.ends_with(4).await
    }
    check!(scenario, LostJoinerAdmitted);
}

#[test]
fn a_member_and_a_joiner_are_no_write_quorum() {
    async fn scenario() -> bool {
        let cluster = Cluster::start(growing(3, &[])).await;
        let keys = cluster.put_keys(0, "app").await;
        cluster.add(3, None);
        cluster.await_double(&[0, 3]).await;
        cluster.isolate(&[0, 3]);
        sleep(A_WHILE).await;

        cluster.count_writable(&keys).await == 0
    }
    check!(scenario, JoinerIsFallback);
}

#[test]
fn a_member_and_a_leaver_take_every_write() {
    async fn scenario() -> bool {
        let cluster = Cluster::form(5, &[]).await;
        let keys = cluster.put_keys(0, "app").await;
        cluster
            .node(1)
            .service()
            .leave(Default::default())
            .await
            .unwrap();
        cluster.await_double(&[0, 1]).await;
        cluster.isolate(&[0, 1]);
        sleep(A_WHILE).await;

        cluster.count_writable(&keys).await == keys.len()
    }
    check!(scenario, FallbacksShared);
}

#[test]
fn a_member_that_has_missed_an_abort_does_not_count_in_what_it_had_copied() {
    async fn scenario() -> bool {
        let cluster = Cluster::form(5, &[]).await;
        let keys = cluster.put_keys(0, "app").await;
        let before = cluster.node(1).view();
        cluster.raise_weight(1).await;
        moment_when(|| cluster.node(1).view().next_complete).await;
        cluster.isolate(&[1]);
        cluster.cancel().await.unwrap();

        // The member gains some of these partitions again.
        cluster.leave(2).await;
        let fence = cluster.fence(0);
        cluster.isolate(&[]);
        moment_when(|| cluster.fence(1) == fence).await;

        let now = cluster.node(1).view();
        let mut is_right = true;
        for key in keys.iter().filter(|key| now.answers(key.token())) {
            is_right &=
                cluster.read_copy(1, key, fence).await.is_ok() == before.answers(key.token());
        }
        is_right
    }
    check!(scenario, AbortedGainsKept);
}

#[test]
fn a_joiner_that_returns_after_the_grace_time_brings_no_deleted_key_back() {
    async fn scenario() -> bool {
        let mut plan = growing(3, &[]);
        plan.grace = Some(Duration::from_secs(15));
        let cluster = Cluster::start(plan).await;
        let keys = cluster.put_keys(0, "app").await;
        cluster.add(3, None);
        moment_when(|| cluster.node(3).view().next_complete).await;
        cluster.kill(3);
        assert!(cluster.ends_with(3).await);

        for key in &keys {
            let seen = cluster.get(0, key).await.context;
            cluster.write(0, key, None, seen).await.unwrap();
        }
        let is_forgotten = |key| (0..3).all(|place| cluster.record(place, key).is_none());
        until("the tombstones are collected", || {
            keys.iter().all(is_forgotten)
        })
        .await;

        cluster.world.start(3).unwrap();
        cluster.ends_with(4).await && cluster.count_present(&keys).await == 0
    }
    check!(scenario, OldCopiesHandedOver);
}

#[test]
fn a_leave_that_is_cancelled_on_full_disks_stays_cancelled() {
    async fn scenario() -> bool {
        let mut plan = growing(4, &[Fault::OverfullChange]);
        plan.engine = EngineKind::Log;
        let cluster = Cluster::start(plan).await;
        cluster.put_keys(0, "app").await;
        cluster
            .node(3)
            .service()
            .leave(Default::default())
            .await
            .unwrap();
        for place in 0..4 {
            cluster
                .world
                .host(place, |host| host.disk().fill_into_reserve());
        }
        sleep(A_WHILE).await;

        cluster.cancel().await.unwrap();
        let has_ended = cluster.ends_with(4).await;
        for place in 0..4 {
            cluster
                .world
                .host(place, |host| host.disk().leave_space(None));
            cluster.restart(place);
        }
        has_ended && cluster.ends_with(4).await
    }
    check!(scenario, WithdrawalIgnored);
}

#[test]
fn a_committed_change_does_not_wait_for_a_full_member_that_returns() {
    async fn scenario() -> bool {
        let mut plan = growing(5, &[Fault::OverfullChange]);
        plan.engine = EngineKind::Log;
        let cluster = Cluster::start(plan).await;
        let keys = cluster.put_keys(0, "app").await;
        cluster
            .world
            .host(4, |host| host.disk().fill_into_reserve());
        cluster.raise_weight(4).await;
        sleep(A_WHILE).await;

        // The others commit without it, and lose their power before any has saved the next stage.
        cluster.isolate(&[4]);
        moment_when(|| (0..4).any(|place| cluster.node(place).view().reads == ReadRing::Next))
            .await;
        for place in 0..4 {
            cluster.world.crash(place, 0);
        }

        cluster.isolate(&[]);
        for place in 0..4 {
            cluster.world.start(place).unwrap();
        }
        sleep(A_WHILE).await;
        cluster.ends_with(5).await && cluster.count_present(&keys).await == keys.len()
    }
    check!(scenario, FullReceiverAwaited);
}

#[tokio::test(start_paused = true)]
async fn a_save_that_has_waited_for_room_brings_no_cancelled_leave_back() {
    // Once there is room, the retry of the save races with the withdrawal.
    for delay in [0, 500].map(Duration::from_millis) {
        let cluster = Cluster::form(4, &[]).await;
        let set_full = |full| cluster.world.host(3, |host| host.disk().set_full(full));
        cluster
            .node(3)
            .service()
            .leave(Default::default())
            .await
            .unwrap();
        set_full(true);
        sleep(A_WHILE).await;
        cluster.cancel().await.unwrap();

        sleep(A_WHILE + delay).await;
        set_full(false);
        assert!(cluster.ends_with(4).await);

        cluster.restart(3);
        assert!(cluster.ends_with(4).await, "{delay:?}");
    }
}

#[test]
fn a_dead_member_whose_replacement_has_failed_waits_for_its_removal() {
    async fn scenario() -> bool {
        let cluster = Cluster::form(5, &[]).await;
        let dead = cluster.node(4).id();
        cluster.destroy(4);
        cluster.add(4, Some(dead));
        cluster.await_double(&[4]).await;
        cluster.destroy(4);
        if !cluster.ends_with(5).await {
            return false;
        }

        cluster.remove(dead, false).await;
        cluster.ends_with(4).await
    }
    check!(scenario, VacancyIgnored);
}

#[test]
fn registers_outlive_a_change_that_only_goes_forward_into_dead_joiners() {
    async fn scenario() -> bool {
        let cluster = Cluster::start(growing(3, &[])).await;
        let keys = cluster.create_registers().await;

        // A change from before the catalog has no terms, and so cannot be aborted.
        let dead = cluster.add_heavy(3..6).await;
        cluster.await_double(&[3, 4, 5]).await;
        (3..6).for_each(|place| cluster.destroy(place));
        for place in 0..3 {
            let record = "5 0000000000000001\nkeyspace/locks=linearizable";
            stop_without_catalog(&cluster.world, place, record).unwrap();
        }
        sleep(A_WHILE).await;
        (0..3).for_each(|place| cluster.world.start(place).unwrap());

        cluster.add_heavy(3..6).await;
        sleep(A_WHILE).await;
        for id in dead {
            cluster.remove(id, true).await;
        }

        cluster.rest().await;
        cluster.count_present(&keys).await == keys.len()
    }
    check!(scenario, LastCopyReleased);
    check!(scenario, KeptCopiesIgnored);
}
