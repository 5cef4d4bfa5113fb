//! A cart that is in use on one side of a network partition, or meets a late or plain call.

use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::crdt::{Action, Crdt, Elements, Entry, Kind};
use dynamokv::api::{Failure, KeyspaceSettings, Reason, Request, Store, Trusted, Values, Write};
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
fn a_cart_that_only_fallbacks_extend_is_whole_after_healing() {
    async fn scenario() -> bool {
        let shop = Shop::open().await;
        shop.put(shop.owner, "milk").await;
        shop.extend_on_fallbacks(SWEPT_AFTER).await;
        assert!(shop.fields().await.is_empty());

        shop.heal().await;
        shop.fields().await == ["eggs", "milk"]
    }
    check!(scenario, ExtensionNotAwaited);
    check!(scenario, EarliestExpiryWins);
}

#[test]
fn a_write_that_finds_a_cart_expired_takes_nothing_from_its_extension() {
    async fn scenario() -> bool {
        let shop = Shop::open().await;
        shop.put(shop.owner, "milk").await;
        shop.add(shop.owner, "tea", 6).await;
        shop.extend_on_fallbacks(TTL + A_WHILE).await;
        assert_eq!(shop.add(shop.owner, "tea", 1).await, Some(1));

        shop.heal().await;
        shop.fields().await == ["eggs", "milk", "tea"]
            && shop.add(shop.owner, "tea", 0).await == Some(7)
    }
    check!(scenario, ExpiredTotalsRemoved);
}

#[test]
fn a_number_starts_anew_when_its_cart_has_expired() {
    async fn scenario() -> bool {
        let shop = Shop::open().await;
        shop.add(shop.owner, "tea", 6).await;
        shop.cut_off_fallbacks();
        sleep(TTL + A_WHILE).await;

        shop.add(shop.owner, "tea", 1).await;
        shop.add(shop.owner, "tea", 1).await == Some(2)
    }
    check!(scenario, ExpiredTotalsCounted);
}

#[test]
fn a_write_that_reaches_no_replica_does_not_revive_an_expired_cart() {
    async fn scenario() -> bool {
        let shop = Shop::open().await;
        shop.put(shop.owner, "milk").await;
        shop.cut_off_fallbacks();
        sleep(TTL + A_WHILE).await;
        shop.put(shop.fallbacks[0], "eggs").await;

        shop.heal().await;
        shop.fields().await == ["eggs"]
    }
    check!(scenario, EndedKeyExtended);
}

#[test]
fn a_removal_fails_if_its_degraded_read_has_missed_the_field() {
    async fn scenario() -> bool {
        let shop = Shop::open().await;
        let (alone, near) = (shop.owner, shop.fallbacks[0]);
        let world = &shop.cluster.world;
        world.network(|network| network.isolate(&[alone, near]));
        sleep(A_WHILE).await;
        shop.put(shop.fallbacks[1], "milk").await;

        let removal = Crdt::new(Kind::Map, Action::Remove(vec!["milk".into()]));
        let removed = shop.send(alone, removal).await;
        removed.is_err_and(|failure| failure.reason == Reason::Unreadable)
    }
    check!(scenario, UnseenRemovalSucceeds);
}

#[test]
fn a_plain_put_of_a_cart_fails_at_a_node_that_is_no_replica() {
    async fn scenario() -> bool {
        let shop = Shop::open().await;
        shop.put(shop.owner, "milk").await;
        sleep(A_WHILE).await;

        let written = shop.put_value(KEY, None).await;
        written.is_err_and(|failure| failure.reason == Reason::WrongType)
    }
    check!(scenario, ForwardedPutUnchecked);
}

#[test]
fn a_plain_put_is_refused_after_its_deadline() {
    async fn scenario() -> bool {
        let shop = Shop::open().await;
        let clock_ms = shop.put(shop.owner, "milk").await.clock_ms;
        sleep(A_WHILE).await;

        let written = shop.put_value("note", clock_ms).await;
        written.is_err_and(|failure| failure.reason == Reason::TooLate)
    }
    check!(scenario, LatePutAccepted);
}

#[test]
fn a_removal_that_reads_after_its_deadline_takes_nothing() {
    const TIMEOUT: Duration = Duration::from_millis(100);

    async fn scenario() -> bool {
        let shop = Shop::open().await;
        let world = &shop.cluster.world;
        let clock_ms = shop.put(shop.owner, "eggs").await.clock_ms.unwrap();
        let mut removal = Crdt::new(Kind::Map, Action::Delete { from: Bytes::new() });
        removal.attempt.deadline_ms = Some(clock_ms + TIMEOUT.as_millis() as u64);

        let slow = shop.fallbacks[0];
        let until = world.now() + 2 * TIMEOUT;
        world.network(|network| network.hold(Place::Node(slow), Place::Everybody, until));
        let next_write = async {
            sleep(TIMEOUT).await;
            shop.put(shop.owner, "milk").await
        };
        let _ = tokio::join!(biased; shop.send(slow, removal), next_write);

        shop.fields().await == ["eggs", "milk"]
    }
    check!(scenario, LateReadRemoved);
}

#[test]
fn a_size_counts_a_field_that_one_of_its_owners_has_missed() {
    async fn scenario() -> bool {
        let shop = Shop::open().await;
        let world = &shop.cluster.world;
        shop.put(shop.owner, "milk").await;

        world.network(|network| network.isolate(&[shop.owner]));
        shop.put(shop.fallbacks[0], "eggs").await;
        world.network(|network| network.isolate(&[]));

        let size = Crdt::new(Kind::Map, Action::Size { from: Bytes::new() });
        shop.send(shop.owner, size).await.unwrap().count == 2
    }
    check!(scenario, FirstSumTrusted);
}

/// Five nodes with one cart, which each write extends.
struct Shop {
    cluster: Cluster,
    owner: usize,
    fallbacks: Vec<usize>,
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
        let (owners, fallbacks): (Vec<_>, _) = cluster.world.running().into_iter().partition(owns);
        Self {
            cluster,
            owner: owners[0],
            fallbacks,
        }
    }

    /// Cuts the fallbacks off, and writes `eggs` there again and again.
    async fn extend_on_fallbacks(&self, time: Duration) {
        self.cut_off_fallbacks();

        let world = &self.cluster.world;
        let until = world.now() + time;
        while world.now() < until {
            sleep(A_WHILE).await;
            self.put(self.fallbacks[0], "eggs").await;
        }
    }

    fn cut_off_fallbacks(&self) {
        let world = &self.cluster.world;
        world.network(|network| network.isolate(&self.fallbacks));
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

    /// Returns the number that the field has then.
    async fn add(&self, place: usize, field: &'static str, amount: i64) -> Option<i64> {
        let name = field.into();
        let add = Crdt::new(Kind::Map, Action::Add { name, amount });
        self.send(place, add).await.unwrap().elements[0].number
    }

    /// Writes a plain value through a fallback.
    async fn put_value(
        &self,
        key: &'static str,
        deadline_ms: Option<u64>,
    ) -> Result<Values, Failure> {
        let mut write = Write::default();
        write.value = Some("plain".into());
        write.deadline_ms = deadline_ms;

        let service = self.cluster.node(self.fallbacks[0]).service();
        let request = Request::new(KEYSPACE, key, write);
        service.send(&Trusted, request).await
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
