//! Replicas that refuse writes, and go on answering reads.

use dynamokv::api::Get;
use dynamokv::storage::ObjectKey;
use tokio::time::sleep;

use super::{A_WHILE, Cluster, key_where, request_for, run};

impl Cluster {
    /// Fills the disks at the first places. Returns a key whose owners are at the places 0, 1 and 2.
    async fn fill_disks(&self, count: usize) -> ObjectKey {
        for place in 0..count {
            self.world.host(place, |host| host.disk().set_full(true));
        }
        sleep(A_WHILE).await;

        let view = self.node(0).view();
        key_where(|key| (0..3).all(|place| view.stores(self.node(place).id(), key.token())))
    }

    /// Returns whether a read says for certain that the key has no value.
    async fn denies(&self, place: usize, key: &ObjectKey) -> bool {
        let read = self.read(place, request_for(key, Get::default())).await;
        read.is_some_and(|read| read.values.is_empty())
    }
}

#[test]
fn two_full_replicas_hide_no_write_while_the_third_is_silent_or_dead() {
    async fn scenario() -> bool {
        let cluster = Cluster::form(4, &[]).await;
        let key = cluster.fill_disks(2).await;
        cluster.put(2, &key).await;

        cluster.world.host(2, |host| host.suspend(A_WHILE));
        let while_silent = cluster.denies(0, &key).await;
        cluster.kill(2);
        sleep(A_WHILE).await;
        !while_silent && !cluster.denies(0, &key).await
    }
    check!(scenario, FullReplicaCounted);
}

#[test]
fn a_write_that_all_replicas_refuse_is_not_acknowledged() {
    async fn scenario() -> bool {
        let cluster = Cluster::form(5, &[]).await;
        let key = cluster.fill_disks(3).await;

        let is_acknowledged = cluster.try_put(4, &key).await.is_ok();
        assert!(cluster.denies(0, &key).await, "the replicas serve reads");
        !is_acknowledged
    }
    check!(scenario, FullOwnersBypassed);
}
