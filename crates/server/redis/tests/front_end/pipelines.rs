//! Commands of one connection that run together.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::ErrorKind;
use dynamokv_redis::Config;
use dynamokv_testkit::Redis;
use tokio::io::DuplexStream;
use tokio::time::{Instant, advance, sleep};

use super::{Memory, NOT_APPLIED, SECOND, UNKNOWN, codes, connect_with, send};

const ROUND_TRIP: Duration = Duration::from_millis(20);

fn overlapping() -> Config {
    let mut config = Config::default();
    config.overlaps_writes = true;
    config
}

/// Returns a pipeline with these commands for each of so many keys, in place of `#`.
fn for_keys(commands: &str, count: usize) -> String {
    let each = (0..count).map(|key| commands.replace('#', &format!("k{key}")));
    Vec::from_iter(each).join(";")
}

/// Returns a connection whose window has grown by so many reads.
async fn warm(config: Config, reads: usize) -> (Redis<DuplexStream>, Arc<Memory>) {
    let (mut redis, store) = connect_with(config);
    redis.say(&for_keys("GET #", reads)).await;
    store.requests.lock().clear();
    *store.delay.lock() = ROUND_TRIP / 2;
    (redis, store)
}

fn number(reply: &str) -> u64 {
    let digits = reply.rsplit([' ', ':']).next().unwrap();
    digits.replace("$-1", "0").parse().unwrap()
}

/// Returns a digit of a number in a base.
fn digit(number: u32, base: u32, place: u32) -> u32 {
    number / base.pow(place) % base
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_takes_few_round_trips() {
    let mut limited = overlapping();
    limited.in_flight_max = 36;
    for (config, sent, round_trips, requests) in [
        (Config::default(), for_keys("GET #", 100), 2, 199),
        (Config::default(), for_keys("GET #", 2), 2, 2),
        (Config::default(), for_keys("INCR #", 100), 100, 100),
        (overlapping(), for_keys("INCR #", 100), 1, 100),
        (overlapping(), for_keys("INCR #; GET #", 50), 3, 149),
        (overlapping(), for_keys("INCR #; EXISTS a b", 5), 10, 15),
        (limited, for_keys("INCR #", 100), 10, 100),
    ] {
        let (mut redis, store) = warm(config, 50).await;
        for _ in 0..20 {
            let began = Instant::now();
            redis.say(&sent).await;
            assert_eq!(began.elapsed(), ROUND_TRIP * round_trips, "{sent}");
            assert_eq!(store.requests.lock().drain(..).count(), requests, "{sent}");
        }
    }
}

/// Returns a connection that has read a snapshot of so many keys with `value`, and that `MGET`.
async fn with_snapshots(keys: usize, value: &str) -> (Redis<DuplexStream>, Arc<Memory>, String) {
    let (mut redis, store) = connect_with(Config::default());
    *store.is_atomic.lock() = true;
    redis.say(&for_keys(&format!("SET # {value}"), keys)).await;

    let mget = format!("MGET {}", for_keys("#", keys).replace(';', " "));
    redis.say(&mget).await;
    (redis, store, mget)
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_takes_two_round_trips_unless_its_values_are_large() {
    let large = "x".repeat(40_000);
    for (keys, value, round_trips) in [(10, "1", 2), (100, "1", 2), (24, large.as_str(), 6)] {
        let (mut redis, store, mget) = with_snapshots(keys, value).await;
        *store.delay.lock() = ROUND_TRIP / 2;

        let began = Instant::now();
        redis.say(&mget).await;
        assert_eq!(began.elapsed(), ROUND_TRIP * round_trips, "{keys} keys");
    }
}

#[tokio::test(start_paused = true)]
async fn a_wide_snapshot_sees_one_moment_also_if_its_batch_is_cut() {
    for moment in 0..40 {
        let (mut redis, store, mget) = with_snapshots(20, "1").await;
        let mut rival = vec![vec![]; 40];
        rival[moment] = vec!["k0", "k9"];
        *store.rival.lock() = rival.into();
        let mut plan = [None; 3];
        plan[moment % 2] = Some(ErrorKind::Overloaded);
        store.plan("k3", &plan);

        let reply = redis.say(&mget).await.remove(0);
        let values = Vec::from_iter(reply.split(" $1 ").skip(1));
        assert_eq!((values.len(), values[0]), (20, values[9]), "{reply}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_read_sees_an_earlier_state_than_the_one_before_it() {
    // The rival keeps a <= b <= c. Its keys are absent at first.
    let turns = [vec![], vec!["c", "b"], vec!["c", "b", "a"]];
    for lags in [
        [0, 1, 2],
        [0, 2, 1],
        [1, 0, 2],
        [1, 2, 0],
        [2, 0, 1],
        [2, 1, 0],
    ] {
        for moments in 0..3_u32.pow(4) {
            let (mut redis, store) = warm(Config::default(), 1).await;
            *store.lags_ms.lock() = lags.repeat(4).into();
            let turn = |place| turns[digit(moments, 3, place) as usize].clone();
            *store.rival.lock() = [3, 0, 1, 2, 3, 0, 1, 2].map(turn).into();

            let replies = redis.say("GET a; GET b; GET c").await;
            let is_in_order = replies.iter().map(|reply| number(reply)).is_sorted();
            assert!(is_in_order, "{lags:?} {moments}: {replies:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_behind_a_changed_key_is_validated_again() {
    let (mut redis, store) = warm(Config::default(), 1).await;
    let mut rival = vec![vec![]; 6];
    rival[3] = vec!["flag"];
    rival[5] = vec!["data", "flag"];
    *store.rival.lock() = rival.into();
    redis
        .check("GET a; GET flag; GET data", "$-1; $1 2; $1 1")
        .await;
}

#[tokio::test(start_paused = true)]
async fn commands_on_one_key_keep_their_order_in_every_pipeline() {
    for config in [Config::default(), overlapping()] {
        let (mut redis, store) = warm(config, 1).await;
        let mut counts = [0; 2];
        for pipeline in 0..4_u32.pow(5) {
            let mut sent = Vec::new();
            let mut expected = Vec::new();
            for choice in (0..5).map(|place| digit(pipeline, 4, place) as usize) {
                sent.push(["GET a", "GET b", "INCR a", "INCR b"][choice]);
                counts[choice % 2] += choice as u64 / 2;
                expected.push(counts[choice % 2]);
            }

            *store.lags_ms.lock() = (0..9).rev().collect();
            let replies = redis.say(&sent.join(";")).await;
            let numbers: Vec<_> = replies.iter().map(|reply| number(reply)).collect();
            assert_eq!(numbers, expected, "{sent:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn hot_keys_and_earlier_nodes_cost_few_further_requests() {
    for lacks_stamps in [false, true] {
        let (mut redis, store) = warm(Config::default(), 1).await;
        *store.lacks_stamps.lock() = lacks_stamps;
        *store.rival.lock() = vec![vec!["a", "b"]; 2_000].into();
        *store.lags_ms.lock() = [2, 1, 0].repeat(500).into();

        let replies = redis.say(&["GET a; GET b"; 500].join(";")).await;
        assert!(replies.iter().map(|reply| number(reply)).is_sorted());
        let requests = store.requests.lock().len();
        assert!(requests < 1_350, "{requests}");
    }
}

#[tokio::test(start_paused = true)]
async fn large_values_are_read_one_by_one() {
    let (mut redis, store) = warm(Config::default(), 1).await;
    redis.say(&for_keys("SETRANGE # 299999 x", 10)).await;
    for requests_max in [18, 10] {
        store.requests.lock().clear();
        let replies = redis.say(&for_keys("GET #", 10)).await;
        assert!(replies.iter().all(|reply| reply.starts_with("$300000")));
        assert!(store.requests.lock().len() <= requests_max);
    }
}

#[tokio::test(start_paused = true)]
async fn each_command_of_a_round_has_its_own_outcome() {
    let reads = "GET a; GET b; GET c";
    let writes = "INCR a; INCR b; INCR c; GET b";
    let overloaded = Some(ErrorKind::Overloaded);
    for (sent, plan, expected) in [
        (reads, &[NOT_APPLIED][..], "$-1; -NOTAPPLIED…; $-1"),
        (reads, &[None, NOT_APPLIED], "$-1; -NOTAPPLIED…; $-1"),
        (reads, &[None, overloaded, None], "$-1; $-1; $-1"),
        (writes, &[overloaded, None], ":1; :1; :1; $1 1"),
        (writes, &[UNKNOWN, None], ":1; :1; :1; $1 1"),
        (writes, &[NOT_APPLIED], ":1; -NOTAPPLIED…; :1; -NOTAPPLIED…"),
        (
            writes,
            &[UNKNOWN, overloaded],
            ":1; -UNKNOWN…; :1; -NOTAPPLIED…earlier command",
        ),
    ] {
        let (mut redis, store) = warm(overlapping(), 1).await;
        store.plan("b", plan);
        let began = Instant::now();
        redis.check(sent, expected).await;
        assert!(began.elapsed() < 5 * SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_stall_each_write_of_a_round_is_settled() {
    for (stall_at_ms, applied) in [(5, 0), (15, 1), (25, 2), (35, 3), (45, 3), (55, 4)] {
        let (mut redis, store) = warm(overlapping(), 1).await;
        *store.lags_ms.lock() = [20, 0, 10].into();
        send(&mut redis, "INCR a\nINCR b\nINCR c\nGET d\nINCR a\n").await;
        sleep(Duration::from_millis(stall_at_ms)).await;
        advance(SECOND).await;

        let code = |turn, reply| {
            if applied >= turn {
                reply
            } else {
                "-NOTAPPLIED"
            }
        };
        let expected = [
            code(3, ":1"),
            code(1, ":1"),
            code(2, ":1"),
            "$-1",
            code(4, ":2"),
        ];
        assert_eq!(codes(&mut redis, 5).await, expected.join(" "));
        let stored = [b"a", b"b", b"c"].map(|key| store.number(key));
        assert_eq!(stored.iter().sum::<u64>(), applied);
    }
}
