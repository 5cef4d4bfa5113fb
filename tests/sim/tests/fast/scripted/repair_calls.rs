//! A whole node makes those calls of repair that a transport may leave out.

use dynamokv::storage::ObjectKey;
use dynamokv_sim::Fault;
use tokio::time::sleep;

use super::{A_WHILE, Cluster, key_where, until};

impl Cluster {
    fn has_counted(&self, what: &str) -> bool {
        self.world
            .counts()
            .get(what)
            .is_some_and(|count| *count > 0)
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_fetches_the_hints_that_cannot_be_sent_to_it() {
    let cluster = Cluster::form(3, &[]).await;
    let key = ObjectKey::new("app", "key").unwrap();
    cluster.kill(2);
    sleep(A_WHILE).await;
    cluster.put(0, &key).await;

    let set_firewall = |is_on| {
        let world = &cluster.world;
        world.network(|network| network.set_firewall(2, is_on));
    };
    set_firewall(true);
    cluster.world.start(2).unwrap();
    sleep(A_WHILE).await;
    assert!(cluster.has_counted("hints fetched"));
    assert!(cluster.record(2, &key).is_some());
    assert_eq!(cluster.node(0).hints().unwrap(), 1);

    set_firewall(false);
    until("it is released", || cluster.node(0).hints().unwrap() == 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_record_is_replaced_by_reads_for_repair() {
    let cluster = Cluster::form(4, &[Fault::DamagedRecord]).await;
    let view = cluster.node(0).view();
    let unowned = key_where(|key| !view.stores(view.me, key.token()));
    cluster.put(1, &unowned).await;

    cluster.plant_record(0, &unowned, b"damaged");
    cluster.restart(0);
    until("it is deleted", || cluster.record(0, &unowned).is_none()).await;
    assert!(cluster.has_counted("reads for the repair of damage"));
}
