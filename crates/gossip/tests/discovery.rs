//! Named nodes over UDP, on the loopback interface.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::time::Duration;

use dynamokv_gossip::{Discovery, DiscoveryBuilder, Event, UdpTransport, Update, Updates};

const ANY: &str = "127.0.0.1:0";

fn node(cluster: &str, name: &str) -> DiscoveryBuilder {
    Discovery::builder(cluster, name)
        .config(|config| config.with_interval(Duration::from_millis(20)))
}

async fn until(updates: &mut Updates, holds: impl Fn(&Update) -> bool) {
    let found = async { while !holds(&updates.next().await.unwrap()) {} };
    let limit = Duration::from_secs(20);
    tokio::time::timeout(limit, found).await.expect("in time");
}

fn has(value: &str) -> impl Fn(&Update) -> bool {
    move |update| matches!(update, Update::Up(peer) | Update::Changed(peer) if peer.value("k") == Some(value))
}

#[tokio::test]
async fn a_node_restarts_under_its_name_at_the_same_address_and_at_another() {
    let seed = node("c", "seed").bind(ANY).await.unwrap();
    let mut updates = seed.updates();
    let again = || node("c", "web").seed(seed.address());
    let first = again().bind(ANY).await.unwrap();
    first.set("k", "1").unwrap();
    until(&mut updates, has("1")).await;
    let address = first.address();
    first.stop().await;
    let second = again().bind(&address).await.unwrap();
    second.set("k", "2").unwrap();
    until(&mut updates, has("2")).await;
    let ahead = u64::MAX >> 12;
    let raised = second.handle().with(|own| own.raise_generation(ahead));
    raised.unwrap();
    second.set("k", "from a clock that is ahead").unwrap();
    until(&mut updates, has("from a clock that is ahead")).await;
    drop(second);
    let third = again().bind(ANY).await.unwrap();
    third.set("k", "3").unwrap();
    until(&mut updates, has("3")).await;
    drop(seed);
    // The stream ends with its node.
    futures_util::StreamExt::count(updates).await;
}

#[tokio::test]
async fn a_slow_reader_reaches_the_present_state() {
    let seed = node("c", "seed").bind(ANY).await.unwrap();
    let (mut slow, mut fast) = (seed.updates(), seed.updates());
    let web = node("c", "web").seed(seed.address());
    let web = web.bind(ANY).await.unwrap();
    for value in (0..=1_100).map(|value| value.to_string()) {
        web.set("k", &value).unwrap();
        until(&mut fast, has(&value)).await;
    }
    assert!(has("1100")(&slow.next().await.unwrap()));
}

#[tokio::test]
async fn only_nodes_with_the_key_meet_and_a_refusal_is_reported() {
    let start = async |node: DiscoveryBuilder, key| {
        let udp = UdpTransport::bind(ANY).await.unwrap();
        node.start(udp.with_key([key; 32])).unwrap()
    };
    let seed = start(node("c", "seed"), 1).await;
    let plain = node("c", "plain").seed(seed.address());
    let _plain = plain.bind(ANY).await.unwrap();
    let _wrong = start(node("c", "wrong").seed(seed.address()), 2).await;
    let right = start(node("c", "right").seed(seed.address()), 1).await;
    right.set("k", "v").unwrap();
    until(&mut seed.updates(), has("v")).await;
    let other = start(node("other", "other").seed(seed.address()), 1).await;
    let refused = |update: &Update| matches!(update, Update::Problem(Event::Refused { .. }));
    until(&mut other.updates(), refused).await;
    assert_eq!(seed.handle().with(|gossip| gossip.members().count()), 2);
}
