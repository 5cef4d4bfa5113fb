//! Concurrent requests for one key at one node, in a keyspace with siblings.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dynamokv::api::crdt::{Action, Crdt, Elements, Kind};
use dynamokv::api::{ErrorKind, Failure, Reason, Request, Store, Trusted};
use futures_util::future::{join, join_all, join3};
use tokio::time::{Instant, sleep, timeout};

use super::cluster::{Node, ROUND_TRIP};
use super::strings::Sites;

const READ: Duration = Duration::from_millis(10);

impl Sites {
    async fn with_slow_reads() -> Self {
        let sites = Self::open("").await;
        for delays in [&sites.network.delays, &sites.network.read_delays] {
            let nodes = sites.nodes.iter();
            delays.lock().extend(nodes.map(|node| (node.id(), READ)));
        }
        sites
    }

    /// Sends each line on a connection of its own to one node, so many milliseconds apart.
    async fn at_once(&self, node: &Node, apart_ms: u32, lines: &[String]) -> Vec<String> {
        let send = async |(nth, line): (u32, &String)| {
            let mut redis = self.network.redis(node).await;
            sleep(Duration::from_millis(1) * apart_ms * nth).await;
            redis.say(line).await.remove(0)
        };
        join_all((0..).zip(lines).map(send)).await
    }
}

fn addition(amount: i64) -> Request {
    let name = "".into();
    Request::new(
        "redis",
        "n",
        Crdt::new(Kind::Counter, Action::Add { name, amount }),
    )
}

async fn number(node: &Node, request: Request) -> Result<i64, Failure> {
    let added: Elements = node.service().send(&Trusted, request).await?;
    Ok(added.elements[0].number.unwrap())
}

#[tokio::test(start_paused = true)]
async fn two_commands_get_the_replies_of_redis_in_one_of_their_orders() {
    let mut sites = Sites::with_slow_reads().await;
    let mut keys = 0..;

    // What comes before, the two commands, and their replies with that of `GET` in both orders.
    for (first, commands, orders) in [
        (
            "DEL k",
            "SET k a NX; SET k b NX",
            ["+OK $-1 $1 a", "$-1 +OK $1 b"],
        ),
        ("SET k a", "SET k b XX; DEL k", ["+OK :1 $-1", "$-1 :1 $-1"]),
        (
            "DEL k",
            "SET k 5 NX; INCR k",
            ["+OK :6 $1 6", "$-1 :1 $1 1"],
        ),
        ("INCR k", "SET k 5; INCR k", ["+OK :6 $1 6", "+OK :2 $1 5"]),
        ("INCR k", "DEL k; INCR k", [":1 :1 $1 1", ":1 :2 $-1"]),
        ("INCR k", "DEL k; DEL k", [":1 :0 $-1", ":0 :1 $-1"]),
    ] {
        for (place, apart_ms) in [0, 2, 4].into_iter().zip([0, 5, 12]) {
            let key = keys.next().unwrap().to_string();
            let lines = Vec::from_iter(commands.split("; ").map(|it| it.replace('k', &key)));
            sites.west.say(&first.replace('k', &key)).await;

            let mut replies = sites.at_once(&sites.nodes[place], apart_ms, &lines).await;
            replies.extend(sites.west.say(&format!("GET {key}")).await);
            assert!(
                orders.contains(&&*replies.join(" ")),
                "{commands}: {replies:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_sees_all_fields_of_one_hmset() {
    let sites = Sites::with_slow_reads().await;

    // More fields than a node writes in one round.
    let line = |nth: usize| match nth % 3 {
        0 => (0..70).fold("HMSET h".to_owned(), |line, field| {
            format!("{line} {field} v{nth}")
        }),
        _ => "HVALS h".to_owned(),
    };
    let lines = Vec::from_iter((0..12).map(line));

    for reply in sites.at_once(&sites.nodes[0], 7, &lines).await {
        let values = Vec::from_iter(reply.split(' ').filter(|word| word.starts_with('v')));
        assert!(reply == "+OK" || values == [values[0]; 70], "{reply}");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_that_cannot_change_each_others_replies_do_not_wait() {
    let sites = Sites::with_slow_reads().await;
    for form in [
        "SADD s N",
        "SET k N EX 900",
        "SET k N XX",
        "SET k N XX EX 900",
        "EXPIRE k 90N",
    ] {
        let lines = Vec::from_iter((0..8).map(|nth| form.replace('N', &nth.to_string())));

        let began = Instant::now();
        sites.at_once(&sites.nodes[0], 0, &lines).await;
        assert!(began.elapsed() < READ * 5, "{form}: {:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_logout_ends_the_saves_that_share_a_turn() {
    let mut sites = Sites::with_slow_reads().await;
    for saves in [4, 40] {
        sites.west.check("SET k a EX 900", "+OK").await;
        let mut lines = vec!["SET k b XX EX 900".to_owned(); 2 * saves];
        lines.insert(saves, "DEL k".to_owned());

        let began = Instant::now();
        let mut replies = sites.at_once(&sites.nodes[0], 1, &lines).await;
        assert_eq!(replies.remove(saves), ":1");
        assert!(replies.is_sorted_by_key(|it| it != "+OK"), "{replies:?}");
        assert!(began.elapsed() < READ * 20, "{:?}", began.elapsed());
        sites.agree("GET k", "$-1").await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_save_misses_a_key_that_an_earlier_one_extends_at_its_end() {
    let mut sites = Sites::with_slow_reads().await;
    for early_ms in (80..160).step_by(4) {
        let created = format!("SET {early_ms} a PX 300");
        sites.west.check(&created, "+OK").await;
        sleep(Duration::from_millis(400 - early_ms)).await;

        let lines = vec![format!("SET {early_ms} b XX EX 900"); 2];
        let replies = sites.at_once(&sites.nodes[0], 6, &lines).await;
        assert_eq!(replies[0], replies[1], "{early_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_additions_share_a_write_and_each_gets_its_own_number() {
    let sites = Sites::with_slow_reads().await;
    sites.network.reads.store(0, Relaxed);

    let added = join_all((0..200).map(|_| number(&sites.nodes[0], addition(1)))).await;
    let mut numbers = Vec::from_iter(added.into_iter().map(Result::unwrap));
    numbers.sort_unstable();

    assert!(numbers.into_iter().eq(1..=200));
    assert!(sites.network.reads.load(Relaxed) <= 12);
}

#[tokio::test(start_paused = true)]
async fn an_addition_that_fails_or_is_abandoned_harms_no_other_of_its_batch() {
    let mut sites = Sites::with_slow_reads().await;
    let node = &sites.nodes[0];

    let mut late = addition(100);
    *late.operation.deadline_of_removal().unwrap() = Some(1);
    let mut hasty = addition(1_000);
    hasty.timeout = Some(READ / 2);
    let waiting = [i64::MAX, i64::MAX, i64::MAX, -3].map(addition);
    let waiting = waiting.into_iter().chain([late, hasty]);

    // The caller that leaves has opened the second batch.
    let (first, _, others) = join3(
        number(node, addition(i64::MIN)),
        timeout(READ / 2, number(node, addition(7))),
        join_all(waiting.map(|request| number(node, request))),
    )
    .await;

    assert_eq!(first.unwrap(), i64::MIN);
    let reasons = others
        .iter()
        .filter_map(|it| Some(it.as_ref().err()?.reason));
    assert!(reasons.eq([Reason::OutOfBounds, Reason::TooLate, Reason::TooLate]));
    let sum = i64::MAX - 4;
    sites.west.check("GET n", &format!("$19 {sum}")).await;
}

#[tokio::test(start_paused = true)]
async fn behind_a_stuck_write_a_condition_is_refused_and_other_writes_go_on() {
    let sites = Sites::open("").await;
    let node = &sites.nodes[0];
    sites.cut().await;

    let set = async |must_exist, quorum, timeout_ms| {
        let action = Action::Set {
            bytes: "7".into(),
            expiry: None,
            must_exist,
        };
        let mut request = Request::new("redis", "n", Crdt::new(Kind::Counter, action));
        request.quorum = quorum;
        request.timeout = Some(Duration::from_millis(timeout_ms));
        node.service().send::<Elements>(&Trusted, request).await
    };
    let behind = async {
        sleep(ROUND_TRIP).await;
        let refused = set(Some(true), None, 100).await.unwrap_err();
        assert_eq!(refused.kind, ErrorKind::Overloaded);
        set(None, None, 100).await.unwrap();
    };

    // The other site must answer for this quorum.
    let (stuck, ()) = join(set(Some(false), Some(4), 5_000), behind).await;
    stuck.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn of_two_strings_at_once_the_one_that_stays_has_its_own_expiry() {
    let mut sites = Sites::with_slow_reads().await;
    let expiries = [" EX 3", " EX 3600", ""];

    let pairs = (0..3).flat_map(|one| (0..3).map(move |other| [one, other]));
    for (key, pair) in pairs.enumerate() {
        let lines = pair.map(|nth| format!("SET {key} {nth}{}", expiries[nth]));
        sites.at_once(&sites.nodes[0], 0, &lines).await;

        let found = sites.west.say(&format!("GET {key}; TTL {key}")).await;
        let own = ["$1 0 :3", "$1 1 :3600", "$1 2 :-1"];
        assert!(
            own.contains(&found.join(" ").as_str()),
            "{lines:?}: {found:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_that_is_set_and_deleted_without_a_pause_does_not_run_ahead() {
    let mut sites = Sites::open("").await;
    let began = Instant::now();
    sites.west.check("SET k v; DEL k", "+OK; :1").await;
    assert_eq!(began.elapsed(), Duration::ZERO, "the commands take no time");

    for _ in 0..100 {
        sites.west.check("SET k v; DEL k", "+OK; :1").await;
    }

    let mut left_ms = async |key: &str| {
        let sent = format!("SET {key} v PX 1000; PTTL {key}");
        sites.west.say(&sent).await.remove(1)
    };
    assert_eq!(left_ms("k").await, left_ms("unused").await);
}
