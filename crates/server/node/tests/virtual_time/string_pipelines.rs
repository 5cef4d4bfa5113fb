//! Pipelines that read strings in a keyspace with siblings.

use std::cell::Cell;
use std::time::Duration;

use dynamokv::storage::ObjectKey;
use dynamokv_testkit::by_tier;
use futures_util::future::join;
use tokio::time::{Instant, sleep};

use super::cluster::put;
use super::strings::Sites;

const READ: Duration = Duration::from_millis(10);

/// Returns a pipeline with the command for each number in place of `N`.
fn pipeline(form: &str, numbers: impl Iterator<Item = usize>) -> String {
    Vec::from_iter(numbers.map(|number| form.replace('N', &number.to_string()))).join(";")
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_gets_the_replies_of_its_single_commands() {
    let mut sites = Sites::open("").await;
    let writes = "SET text abc; INCR number; SET sum 5; INCR sum; SET ended a PX 1; \
                  SET deleted a; DEL deleted; SADD set a; HSET map a b; SET brief a EX 900";
    sites.west.say(writes).await;
    for (key, value) in [("plain", "a"), ("siblings", "a"), ("siblings", "b")] {
        let key = ObjectKey::new("redis", key).unwrap();
        put(&sites.nodes[0], &key, value).await;
    }
    sleep(Duration::from_secs(1)).await;

    let keys = "text number sum ended deleted brief plain missing set map siblings text";
    for form in ["GET K", "STRLEN K", "GETRANGE K 1 -1", "GETRANGE K 1 x"] {
        let commands = Vec::from_iter(keys.split(' ').map(|key| form.replace('K', key)));
        let mut alone = Vec::new();
        for command in &commands {
            alone.extend(sites.west.say(command).await);
        }

        // A refusal narrows the later rounds of its connection.
        let mut redis = sites.network.redis(&sites.nodes[0]).await;
        redis.say("GET text").await;
        assert_eq!(redis.say(&commands.join(";")).await, alone, "{form}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_reads_of_a_pipeline_share_their_round_trips() {
    let mut sites = Sites::open("").await;
    sites.west.say(&pipeline("SET N v", 0..100)).await;
    let delays = sites.nodes.iter().map(|node| (node.id(), READ));
    sites.network.read_delays.lock().extend(delays);

    // The first pipeline widens the rounds.
    sites.west.say(&pipeline("GET N", 0..100)).await;
    for keys in [10, 100] {
        let began = Instant::now();
        let replies = sites.west.say(&pipeline("GET N", 0..keys)).await;
        assert_eq!(replies, vec!["$1 v"; keys]);
        assert!(began.elapsed() < READ * 3, "{keys}: {:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn no_read_of_a_pipeline_is_older_than_the_one_before_it() {
    const KEYS: usize = 8;
    let mut sites = Sites::open("").await;
    sites.west.say(&pipeline("SET N 100", 0..KEYS)).await;

    // The reader gets the keys of this node later than the others, and the writer does not wait.
    let slow = &sites.nodes[2];
    sites.network.read_delays.lock().insert(slow.id(), READ);
    let mut writer = sites.network.redis(slow).await;

    let is_reading = Cell::new(true);
    let write = async {
        for number in (101..200).take_while(|_| is_reading.get()) {
            let form = format!("SET N {number}");
            writer.say(&pipeline(&form, (0..KEYS).rev())).await;
            sleep(READ / 3).await;
        }
    };
    let read = async {
        for _ in 0..by_tier(3, 10) {
            let replies = sites.west.say(&pipeline("GET N", 0..KEYS)).await;
            assert!(replies.is_sorted(), "{replies:?}");
        }
        is_reading.set(false);
    };
    join(write, read).await;
}
