//! Named nodes over UDP, on the loopback interface.

use std::time::Duration;

use dynamokv_gossip::{
    Discovery, DiscoveryBuilder, Error, Event, Problem, Refusal, UdpTransport, Update, Updates,
};

pub(crate) const ANY: &str = "127.0.0.1:0";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Limits the latency of a datagram to 1 ms of paused time. That clock jumps to the next timer even
/// if a socket has become readable.
pub(crate) fn advance_in_small_steps() {
    tokio::spawn(async {
        loop {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
}

pub(crate) fn node(cluster: &str, name: &str) -> DiscoveryBuilder {
    Discovery::builder(cluster, name)
        .config(|config| config.with_interval(Duration::from_millis(20)))
}

pub(crate) async fn until(updates: &mut Updates, holds: impl Fn(&Update) -> bool) {
    let found = async { while !holds(&updates.next().await.unwrap()) {} };
    tokio::time::timeout(TIMEOUT, found).await.expect("in time");
}

pub(crate) fn has(value: &str) -> impl Fn(&Update) -> bool {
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

#[tokio::test(start_paused = true)]
async fn a_slow_reader_reaches_the_present_state() {
    advance_in_small_steps();
    let seed = node("c", "seed").bind(ANY).await.unwrap();
    let mut slow = seed.updates();
    let mut fast = seed.updates();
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
    let refused = |update: &Update| matches!(update, Update::Problem(Problem::Refused { .. }));
    until(&mut other.updates(), refused).await;
    assert_eq!(seed.handle().with(|gossip| gossip.members().count()), 2);
}

/// Returns the problems that are reported until the node has run more rounds.
async fn problems_in(rounds: u64, node: &Discovery, updates: &mut Updates) -> Vec<String> {
    let last = node.handle().metrics().rounds + rounds;
    let mut problems = Vec::new();
    let collect = async {
        while node.handle().metrics().rounds < last {
            let next = tokio::time::timeout(Duration::from_millis(5), updates.next()).await;
            if let Ok(Some(Update::Problem(problem))) = next {
                problems.push(problem.to_string());
            }
        }
    };
    tokio::time::timeout(TIMEOUT, collect)
        .await
        .expect("in time");
    problems
}

fn is_up(update: &Update) -> bool {
    matches!(update, Update::Up(_))
}

fn says(text: &str) -> impl Fn(&Update) -> bool {
    move |update| {
        let Update::Problem(problem) = update else {
            return false;
        };
        assert!(problem.to_string().contains(text), "{problem}");
        true
    }
}

#[tokio::test]
async fn an_address_without_a_port_is_refused() {
    for bad in [
        "127.0.0.1",
        "localhost",
        "localhost:",
        "::1",
        "[::1]",
        ":7",
        "localhost:0",
    ] {
        for node in [node("c", "a").seed(bad), node("c", "a").advertise(bad)] {
            let error = node.bind(ANY).await.unwrap_err().to_string();
            assert!(
                error.contains("host:port") && error.contains(bad),
                "{error}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn silent_seeds_are_reported_once_and_again_after_a_peer() {
    advance_in_small_steps();
    let udp = UdpTransport::bind(ANY).await.unwrap();
    let seed = node("c", "seed").start(udp.with_key([1; 32])).unwrap();
    let web = node("c", "web").seed(seed.address());
    let web = web.bind(ANY).await.unwrap();
    let mut updates = web.updates();
    let silence = format!("no seed answers ({})", seed.address());
    until(&mut updates, says(&silence)).await;
    assert_eq!(problems_in(30, &web, &mut updates).await, [""; 0]);
    let db = node("c", "db").seed(web.address());
    let db = db.bind(ANY).await.unwrap();
    until(&mut updates, is_up).await;
    db.stop().await;
    until(&mut updates, says(&silence)).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_its_only_seed_has_no_problem() {
    advance_in_small_steps();
    let udp = UdpTransport::bind(ANY).await.unwrap();
    let seed = node("c", "seed").seed(udp.address().to_string());
    let seed = seed.start(udp).unwrap();
    assert_eq!(problems_in(30, &seed, &mut seed.updates()).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_is_reported_once_until_it_changes() {
    advance_in_small_steps();
    let seed = node("c", "seed").bind(ANY).await.unwrap();
    let other = node("other", "web").seed(seed.address());
    let other = other.bind(ANY).await.unwrap();
    let mut updates = other.updates();
    until(&mut updates, says("another name")).await;
    assert_eq!(problems_in(30, &other, &mut updates).await, [""; 0]);
    let handle = other.handle();
    handle.with(|own| own.refused(&seed.address(), Refusal::BadMessage));
    until(&mut updates, says("could not process")).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_with_all_its_keys_announces_its_stop() {
    advance_in_small_steps();
    for keys in [254, 255, 256] {
        let seed = node("c", "seed").bind(ANY).await.unwrap();
        let web = node("c", "web").seed(seed.address());
        let web = web.bind(ANY).await.unwrap();
        for key in 1..254 {
            web.set(key.to_string(), "v").unwrap();
        }
        web.set("k", "old").unwrap();
        let refused = web.set("more", "v");
        assert!(matches!(refused, Err(Error::TooLong { limit: 254, .. })));
        for key in 254..keys {
            let set = web.handle().with(|own| own.set_kv(key.to_string(), "v"));
            set.unwrap();
        }
        web.set("k", "new").unwrap();
        until(&mut seed.updates(), has("new")).await;
        let id = web.handle().with(|own| own.id());
        let mut events = seed.handle().events();
        web.stop().await;
        let told = async {
            while !seed
                .handle()
                .with(|own| own.member(id).unwrap().is_stopping())
            {
                let _: Event = events.recv().await.unwrap();
            }
        };
        let told = tokio::time::timeout(TIMEOUT, told).await;
        assert!(told.is_ok(), "no announcement with {keys} keys");
    }
}

#[tokio::test(start_paused = true)]
async fn a_restart_after_a_crash_is_no_problem() {
    advance_in_small_steps();
    let node = |name| node("c", name).config(|own| own.with_interval(Duration::from_millis(100)));
    let seed = node("seed").bind(ANY).await.unwrap();
    let mut updates = seed.updates();
    let first = node("web").seed(seed.address()).bind(ANY).await.unwrap();
    let ahead = |own: &mut dynamokv_gossip::Gossip| {
        own.raise_generation(own.local().generation + 5_000_000)
    };
    first.handle().with(ahead).unwrap();
    until(&mut updates, is_up).await;
    let udp = UdpTransport::bind(ANY).await.unwrap();
    drop(first);
    let second = node("web").seed(seed.address()).start(udp).unwrap();
    second.set("k", "2").unwrap();
    let mut own = second.updates();
    let problems = tokio::join!(
        problems_in(45, &seed, &mut updates),
        problems_in(45, &second, &mut own)
    );
    assert_eq!(problems, (vec![], vec![]));
    until(&mut seed.updates(), has("2")).await;
}

#[tokio::test(start_paused = true)]
async fn a_live_duplicate_is_reported_by_name() {
    advance_in_small_steps();
    let seed = node("c", "seed").bind(ANY).await.unwrap();
    let mut updates = seed.updates();
    let web = || node("c", "web").seed(seed.address()).bind(ANY);
    let _first = web().await.unwrap();
    until(&mut updates, is_up).await;
    let second = web().await.unwrap();
    let mut own = second.updates();
    tokio::join!(
        until(&mut updates, says("both named \"web\"")),
        until(&mut own, says("another live node named \"web\""))
    );
    assert_eq!(problems_in(30, &seed, &mut updates).await, [""; 0]);
}
