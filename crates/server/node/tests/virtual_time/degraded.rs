//! What five nodes serve when a key has too few owners left, and how long they wait for them.

use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::{
    DeleteRange, Deleted, Failure, Get, Items, Keys, ListKeys, Operation, QuorumMode, Range,
    Reason, Request, Store, Trusted, Values, Write,
};
use tokio::time::{Instant, sleep};

use super::cluster::{Network, Node, until};
use super::shop;

const FOR_EVER: Duration = Duration::from_secs(600);

/// A cluster that is used for one key.
struct Shop {
    network: Network,
    /// The three owners, then the two fallbacks. The last one takes the requests.
    nodes: [Node; 5],
}

fn request(operation: impl Into<Operation>) -> Request {
    Request::new("shop", "cart", operation)
}

/// A put or delete that reads the key first.
fn replace(value: Option<&'static str>) -> Request {
    let mut write = value.map_or_else(Write::default, Write::put);
    write.replace = true;
    request(write)
}

fn of_item(sort: &'static str, mut request: Request) -> Request {
    request.sort = Some(sort.into());
    request
}

fn strict(mut request: Request) -> Request {
    request.mode = QuorumMode::Strict;
    request
}

fn bodies(read: &Values) -> Vec<&Bytes> {
    let mut bodies: Vec<_> = read.values.iter().map(|value| &value.bytes).collect();
    bodies.sort();
    bodies
}

#[track_caller]
fn assert_unreadable<T: std::fmt::Debug>(outcome: Result<T, Failure>) {
    assert_eq!(outcome.unwrap_err().reason, Reason::Unreadable);
}

impl Shop {
    async fn open() -> Self {
        let shop::Shop { network, nodes } = shop::Shop::open().await;

        // The cluster switches its features on.
        sleep(Duration::from_secs(30)).await;
        Self { network, nodes }
    }

    async fn cut_off(&self, owners: usize) {
        let ids = self.nodes[..owners].iter().map(|node| node.id());
        *self.network.apart.lock() = ids.collect();
        until(async || self.nodes[4].view().live.len() == 5 - owners).await;
    }

    fn delay_reads(&self, of: usize, delay: Duration) {
        let id = self.nodes[of].id();
        self.network.delays.lock().insert(id, delay);
        self.network.read_delays.lock().insert(id, delay);
    }

    async fn send(&self, request: Request) -> Result<Values, Failure> {
        self.nodes[4].service().send(&Trusted, request).await
    }

    async fn get(&self) -> Result<Values, Failure> {
        self.send(request(Get::default())).await
    }

    /// Returns the sort keys of all items, and whether the range is degraded.
    async fn range(&self) -> Result<(Vec<Bytes>, bool), Failure> {
        let service = self.nodes[4].service();
        let page: Items = service.send(&Trusted, request(Range::default())).await?;
        let sorts = page.items.into_iter().map(|item| item.sort);
        Ok((sorts.collect(), page.degraded))
    }
}

#[tokio::test(start_paused = true)]
async fn one_owner_serves_gets_and_puts_but_nothing_that_could_destroy_a_value() {
    let shop = Shop::open().await;
    assert!(!shop.send(replace(Some("tea"))).await.unwrap().degraded);
    shop.cut_off(2).await;

    let read = shop.get().await.unwrap();
    assert!(read.degraded);
    assert_eq!(bodies(&read), ["tea"]);

    let mut keeping = Write::put("milk");
    keeping.keep_ttl = true;

    for refused in [
        request(keeping),
        strict(request(Get::default())),
        strict(request(Range::default())),
        strict(replace(Some("milk"))),
    ] {
        assert_unreadable(shop.send(refused).await);
    }

    let service = shop.nodes[4].service();
    assert_unreadable::<Keys>(service.send(&Trusted, request(ListKeys::default())).await);
    assert_unreadable::<Deleted>(
        service
            .send(&Trusted, request(DeleteRange::default()))
            .await,
    );

    assert!(shop.send(replace(Some("milk"))).await.unwrap().degraded);
    assert_eq!(bodies(&shop.get().await.unwrap()), ["milk"]);
}

#[tokio::test(start_paused = true)]
async fn a_delete_fails_if_its_degraded_read_has_seen_nothing() {
    let shop = Shop::open().await;
    shop.send(of_item("a", replace(Some("v")))).await.unwrap();
    shop.cut_off(2).await;

    let read = shop.get().await.unwrap();
    assert!(read.degraded && read.values.is_empty());
    assert_unreadable(shop.send(replace(None)).await);

    assert!(
        shop.send(of_item("a", replace(None)))
            .await
            .unwrap()
            .degraded
    );
}

#[tokio::test(start_paused = true)]
async fn without_an_owner_a_read_fails_and_a_put_makes_a_sibling() {
    let shop = Shop::open().await;
    shop.send(replace(Some("tea"))).await.unwrap();
    shop.cut_off(3).await;

    assert_unreadable(shop.get().await);
    assert_unreadable(shop.range().await);
    assert_unreadable(shop.send(replace(None)).await);

    assert!(shop.send(replace(Some("milk"))).await.unwrap().degraded);
    assert_eq!(bodies(&shop.get().await.unwrap()), ["milk"]);

    shop.cut_off(0).await;
    until(async || bodies(&shop.get().await.unwrap()) == ["milk", "tea"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_range_has_the_writes_and_deletes_that_fallbacks_hold() {
    let shop = Shop::open().await;
    shop.network
        .keeps_hints
        .store(true, std::sync::atomic::Ordering::Relaxed);
    shop.send(of_item("a", replace(Some("v")))).await.unwrap();
    let written = shop.send(of_item("b", replace(Some("v")))).await.unwrap();
    assert_eq!(
        shop.range().await,
        Ok((vec!["a".into(), "b".into()], false))
    );

    shop.cut_off(3).await;
    let mut delete = Write::default();
    delete.context = written.context;
    shop.send(of_item("b", request(delete))).await.unwrap();
    shop.send(of_item("c", replace(Some("v")))).await.unwrap();
    assert_eq!(shop.range().await, Ok((vec!["c".into()], true)));

    shop.cut_off(2).await;
    assert_eq!(shop.range().await, Ok((vec!["a".into(), "c".into()], true)));
}

#[tokio::test(start_paused = true)]
async fn silent_owners_get_twice_the_time_of_a_hedge_and_those_that_are_down_none() {
    let shop = Shop::open().await;
    shop.delay_reads(0, FOR_EVER);
    shop.delay_reads(1, FOR_EVER);

    for wait_ms in [400, 0] {
        let began = Instant::now();
        let (read, range) = tokio::join!(shop.get(), shop.range());
        assert!(read.unwrap().degraded && range.unwrap().1);
        assert_eq!(began.elapsed().as_millis(), wait_ms);

        shop.cut_off(2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_that_no_owner_answers_leaves_a_put_most_of_its_time() {
    let shop = Shop::open().await;
    (0..3).for_each(|owner| shop.delay_reads(owner, FOR_EVER));

    let began = Instant::now();
    assert!(shop.send(replace(Some("tea"))).await.unwrap().degraded);
    assert!(began.elapsed() < Duration::from_millis(450));
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_is_slow_everywhere_waits_for_its_owners() {
    let shop = Shop::open().await;

    for least_ms in (50..1_200).step_by(50) {
        for (node, percent) in [100, 120, 140, 100].into_iter().enumerate() {
            shop.delay_reads(node, Duration::from_millis(least_ms * percent / 100));
        }
        assert!(!shop.get().await.unwrap().degraded, "{least_ms} ms");
        assert!(!shop.range().await.unwrap().1, "{least_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn the_late_delete_of_a_missing_key_spares_the_next_value() {
    let shop = Shop::open().await;
    let delete = |repeated| {
        let mut write = Write::default();
        write.replace = true;
        write.idempotency_key = "once".into();
        write.repeated = repeated;
        shop.send(request(write))
    };

    delete(true).await.unwrap();
    shop.send(replace(Some("tea"))).await.unwrap();
    delete(false).await.unwrap();
    assert_eq!(bodies(&shop.get().await.unwrap()), ["tea"]);
}
