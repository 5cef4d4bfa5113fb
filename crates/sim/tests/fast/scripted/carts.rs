//! A cart that is in use on one side of a network partition, or meets a removal that reads late.

use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::crdt::{Action, Crdt, Elements, Entry, Kind};
use dynamokv::api::{Failure, KeyspaceSettings, Request, Store, Trusted};
use dynamokv::storage::ObjectKey;
use dynamokv_sim::network::Place;
use tokio::time::sleep;

use super::{A_WHILE, Cluster, run};

const KEYSPACE: &str = "carts";
const KEY: &str = "ann";
const TTL: Duration = Duration::from_secs(30);
/// Longer than the ttl, and the wait of the removal in the background.
const SWEPT_AFTER: Duration = Duration::from_secs(110);

#[test]
fn a_cart_that_only_stand_ins_extend_is_whole_after_healing() {
    async fn scenario() -> bool {
        let shop = Shop::open().await;
        shop.put(shop.owner, "milk").await;
        shop.extend_on_stand_ins(SWEPT_AFTER).await;
        assert!(shop.fields().await.is_empty());

        shop.heal().await;
        shop.fields().await == ["eggs", "milk"]
    }
    check!(scenario, ExtensionNotAwaited);
    check!(scenario, EarliestExpiryWins);
}

#[test]
fn what_a_write_has_found_expired_does_not_return_with_an_extension() {
    async fn scenario() -> bool {
        let shop = Shop::open().await;
        shop.put(shop.owner, "milk").await;
        shop.extend_on_stand_ins(TTL + A_WHILE).await;
        shop.put(shop.owner, "tea").await;

        shop.heal().await;
        shop.fields().await == ["eggs", "tea"]
    }
    check!(scenario, ExpiredKeyKept);
}

#[test]
fn a_removal_that_reads_after_its_deadline_takes_nothing() {
    const PATIENCE: Duration = Duration::from_millis(100);

    async fn scenario() -> bool {
        let shop = Shop::open().await;
        let world = &shop.cluster.world;
        let clock_ms = shop.put(shop.owner, "eggs").await.clock_ms.unwrap();
        let mut removal = Crdt::new(Kind::Map, Action::Delete { from: Bytes::new() });
        removal.attempt.deadline_ms = Some(clock_ms + PATIENCE.as_millis() as u64);

        let slow = shop.stand_ins[0];
        let until = world.now() + 2 * PATIENCE;
        world.network(|network| network.hold(Place::Node(slow), Place::Everybody, until));
        let next_write = async {
            sleep(PATIENCE).await;
            shop.put(shop.owner, "milk").await
        };
        let _ = tokio::join!(biased; shop.send(slow, removal), next_write);

        shop.fields().await == ["eggs", "milk"]
    }
    check!(scenario, LateReadRemoved);
}

/// Five nodes with one cart, which each write extends.
struct Shop {
    cluster: Cluster,
    owner: usize,
    stand_ins: Vec<usize>,
}

impl Shop {
    async fn open() -> Self {
        let cluster = Cluster::form(5, &[]).await;
        let settings = format!("create crdt-ttl-s={}", TTL.as_secs());
        cluster
            .set(&KeyspaceSettings::name_of(KEYSPACE), &settings)
            .await;
        cluster.rest().await;

        let view = cluster.node(0).view();
        let token = ObjectKey::new(KEYSPACE, KEY).unwrap().token();
        let owns = |place: &usize| {
            view.current
                .owners(token)
                .contains(&cluster.node(*place).id())
        };
        let (owners, stand_ins): (Vec<_>, _) = cluster.world.running().into_iter().partition(owns);
        Self {
            cluster,
            owner: owners[0],
            stand_ins,
        }
    }

    /// Cuts the stand-ins off, and writes `eggs` there again and again.
    async fn extend_on_stand_ins(&self, time: Duration) {
        let world = &self.cluster.world;
        world.network(|network| network.isolate(&self.stand_ins));

        let until = world.now() + time;
        while world.now() < until {
            sleep(A_WHILE).await;
            self.put(self.stand_ins[0], "eggs").await;
        }
    }

    async fn heal(&self) {
        self.cluster.world.network(|network| network.isolate(&[]));
        self.cluster.rest().await;
    }

    async fn put(&self, place: usize, field: &'static str) -> Elements {
        let entries = vec![Entry::field(field, "some")];
        let put = Crdt::new(Kind::Map, Action::Put { entries, ttl: None });
        self.send(place, put).await.unwrap()
    }

    async fn fields(&self) -> Vec<Bytes> {
        let list = Action::List {
            from: Bytes::new(),
            limit: None,
        };
        let page = self
            .send(self.owner, Crdt::new(Kind::Map, list))
            .await
            .unwrap();
        page.elements.into_iter().map(|field| field.name).collect()
    }

    async fn send(&self, place: usize, crdt: Crdt) -> Result<Elements, Failure> {
        let service = self.cluster.node(place).service();
        service
            .send(&Trusted, Request::new(KEYSPACE, KEY, crdt))
            .await
    }
}
