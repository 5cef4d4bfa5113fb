//! Logouts, limits and the space of expired sessions, in two sites.

use std::time::Duration;

use dynamokv::rpc::pb::RestoreMode;
use dynamokv::storage::crdt::LIFETIME_SORT;
use dynamokv::storage::{ObjectKey, State};
use dynamokv_testkit::by_tier;
use tokio::time::sleep;

use super::cluster::{Network, ROUND_TRIP};
use super::strings::{SETTINGS, Sites};

const COUNTER_SORT: &[u8] = b"\xffcrdt\x01c";
/// Longer than the sweep and the collection of a tombstone that needs no grace time.
const MINUTES: Duration = Duration::from_secs(270);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Command {
    Login,
    EndlessLogin,
    Save,
    Add,
    Delete,
}

/// A command in the west (0) or in the east (1).
type Step = (usize, Command);

/// Returns all sequences of so many steps.
fn histories(commands: &[Command], length: usize) -> Vec<Vec<Step>> {
    let steps = Vec::from_iter(commands.iter().flat_map(|it| [(0, *it), (1, *it)]));
    (0..length).fold(vec![Vec::new()], |shorter, _| {
        let longer = |history: &Vec<Step>| {
            Vec::from_iter(steps.iter().map(|step| [history, &[*step][..]].concat()))
        };
        shorter.iter().flat_map(longer).collect()
    })
}

/// Runs `first` on a key for each history, and then the histories while the sites are cut. Each
/// line of `first` is for an equal share of the keys. The string of step `n` is `n`, from 1 on, and
/// it has `n` + 1 thousand seconds.
async fn play(first: &[&str], histories: &[Vec<Step>]) -> Sites {
    let mut sites = Sites::open("").await;
    for key in 0..histories.len() {
        let line = first[key * first.len() / histories.len()];
        sites.west.say(&line.replace('k', &key.to_string())).await;
    }
    sites.cut().await;

    for number in 1..=histories[0].len() {
        for (key, history) in histories.iter().enumerate() {
            let (site, command) = history[number - 1];
            let ttl_s = (number + 1) * 1_000;
            let line = match command {
                Command::Login => format!("SET {key} {number} EX {ttl_s}"),
                Command::EndlessLogin => format!("SET {key} {number}"),
                Command::Save => format!("SET {key} {number} XX EX {ttl_s}"),
                Command::Add => format!("INCR {key}"),
                Command::Delete => format!("DEL {key}"),
            };
            let replies = [&mut sites.west, &mut sites.east][site].say(&line).await;
            assert!(!replies[0].starts_with('-'), "{line}: {replies:?}");
        }
        sleep(Duration::from_millis(5)).await;
    }
    sites
}

/// Heals the link, and compares each key with its value, and its ttl in thousands of seconds.
async fn judge(
    mut sites: Sites,
    histories: &[Vec<Step>],
    oracle: impl Fn(&[Step]) -> Option<(usize, Option<usize>)>,
) {
    sites.network.mute_links.lock().clear();

    // The sweep must change nothing.
    for _ in 0..2 {
        sleep(Duration::from_secs(20)).await;
        for (key, history) in histories.iter().enumerate() {
            let redis = [&mut sites.west, &mut sites.east][key % 2]
                .say(&format!("GET {key}; TTL {key}"))
                .await;
            let value = redis[0].split(' ').nth(1).map(|text| text.parse().unwrap());
            let ttl_s = redis[1][1..].parse::<usize>().ok();
            let found = value.map(|value| (value, ttl_s.map(|ttl_s| ttl_s.div_ceil(1_000))));
            assert_eq!(found, oracle(history), "key {key}: {history:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_logout_takes_the_strings_up_to_the_last_that_it_has_seen_and_all_their_saves() {
    use Command::{Delete, EndlessLogin, Login, Save};

    #[derive(Clone, Copy)]
    struct Session {
        step: usize,
        origin: usize,
        ends: bool,
    }

    let oracle = |history: &[Step]| {
        let login = |step, ends| Session {
            step,
            origin: step,
            ends,
        };
        let mut of_site = [Some(login(0, true)); 2];
        let mut deleted = None;

        for (step, (site, command)) in (1..).zip(history) {
            let own = of_site[*site];
            of_site[*site] = match command {
                Save => own.map(|it| Session {
                    origin: it.origin,
                    ..login(step, true)
                }),
                Delete => {
                    deleted = deleted.max(own.map(|it| it.step));
                    None
                }
                _ => Some(login(step, *command == Login)),
            };
        }

        let left = of_site.into_iter().flatten();
        let last = left
            .filter(|it| Some(it.origin) > deleted)
            .max_by_key(|it| it.step)?;
        Some((last.step, last.ends.then_some(last.step + 1)))
    };

    let commands = by_tier(
        &[Login, Save, Delete][..],
        &[Login, EndlessLogin, Save, Delete],
    );
    let histories = histories(commands, 3);
    judge(
        play(&["SET k 0 EX 1000"], &histories).await,
        &histories,
        oracle,
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_counter_keeps_its_end_while_an_addition_that_has_seen_it_survives() {
    let oracle = |history: &[Step]| {
        // For each addition that is left: whether it has seen the end.
        let mut of_site = [Vec::new(), Vec::new()];
        let mut has_deleted = [false; 2];
        for (site, command) in history {
            if *command == Command::Delete {
                of_site[*site].clear();
                has_deleted[*site] = true;
            } else {
                of_site[*site].push(!has_deleted[*site]);
            }
        }

        let mut left = of_site.concat();
        left.extend((has_deleted == [false; 2]).then_some(true));
        (!left.is_empty()).then_some((left.len(), left.contains(&true).then_some(1)))
    };

    let first = ["INCR k; EXPIRE k 1000", "SET k 1 EX 1000"];
    let histories = histories(&[Command::Add, Command::Delete], 3);
    let histories = vec![histories; first.len()].concat();
    judge(play(&first, &histories).await, &histories, oracle).await;
}

#[tokio::test(start_paused = true)]
async fn a_limit_that_survives_a_delete_ends_and_a_logout_outlasts_an_expiry() {
    let mut sites = Sites::open("").await;
    let sent = "INCR limit; EXPIRE limit 3; SET session a EX 2";
    sites.west.say(sent).await;
    sites.cut().await;

    let sent = "INCR limit; SET session b XX EX 900";
    sites.west.check(sent, ":2; +OK").await;
    sites.east.check("DEL limit", ":1").await;
    sleep(Duration::from_secs(3)).await;
    sites.east.check("DEL session", ":0").await;

    let sent = "MGET limit session; EXISTS limit session; KEYS *";
    sites.agree(sent, "*2 $-1 $-1; :0; *0").await;
    sites.west.check("INCR limit; TTL limit", ":1; :-1").await;
}

impl Sites {
    async fn with_default_times() -> Self {
        Self::on(Network::of_two_sites().with_anti_entropy(2), "").await
    }

    /// Returns the copies of one of the two records of a key, with the places of their nodes.
    fn copies(&self, key: &str, sort: &'static [u8]) -> Vec<(usize, ObjectKey, State)> {
        let item = ObjectKey::new("redis", key.to_owned()).unwrap();
        let item = item.with_sort(sort).unwrap();
        let copy_at = |place: usize| self.nodes[place].store().get(&item).unwrap();
        let copies = (0..6).filter_map(|place| Some((place, item.clone(), copy_at(place)?)));
        copies.collect()
    }

    fn records(&self, key: &str) -> usize {
        let sorts = [COUNTER_SORT, LIFETIME_SORT];
        sorts.map(|sort| self.copies(key, sort).len()).iter().sum()
    }

    fn bring_back(&self, copies: Vec<(usize, ObjectKey, State)>) {
        for (place, item, state) in copies {
            self.nodes[place]
                .store()
                .join(&item, &state, |_| ())
                .unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_ended_session_leaves_no_record_and_old_copies_do_no_harm() {
    let mut sites = Sites::with_default_times().await;
    let ended = ["expired", "extended", "saved", "deleted", "reused"];
    for key in ended.iter().chain(&["persisted", "counted", "set"]) {
        sites.west.say(&format!("SET {key} 1 EX 3")).await;
    }
    sleep(ROUND_TRIP).await;
    let old_strings = ended.map(|key| sites.copies(key, COUNTER_SORT));
    let old_lifetime = sites.copies("set", LIFETIME_SORT);

    let sent = "EXPIRE extended 9; SET saved 2 XX EX 9; DEL deleted set; SADD set m; \
                PERSIST persisted; INCR counted";
    sites.west.say(sent).await;
    sleep(Duration::from_secs(5)).await;
    let sent = "MGET expired extended saved; TYPE expired; SET reused 2 EX 80";
    sites.west.check(sent, "*3 $-1 $1 1 $1 2; +none; +OK").await;

    sleep(MINUTES + Duration::from_secs(80)).await;
    assert_eq!(ended.map(|key| sites.records(key)), [0; 5]);
    assert_ne!(sites.records("counted"), 0);

    sites.bring_back(old_strings.concat());
    sites.bring_back(old_lifetime);
    for key in ended {
        let sent = format!("GET {key}; TYPE {key}; SET {key} x XX");
        sites.west.check(&sent, "$-1; +none; $-1").await;
    }
    let sent = "DBSIZE; INCR expired; SADD saved m; SMEMBERS set; GET persisted";
    sites.west.check(sent, ":2; :1; :1; *1 $1 m; $1 1").await;
}

#[tokio::test(start_paused = true)]
async fn a_persisted_string_outlasts_its_own_end_and_its_lifetime_also_in_a_restore() {
    let mut sites = Sites::open("").await;
    let sent = "SET kept a EX 2; PERSIST kept; SET longer b EX 2; GETEX longer EX 900";
    sites.west.check(sent, "+OK; :1; +OK; $1 b").await;
    let mut copy = sites.create("copy", SETTINGS).await;
    sites.copy_to("copy", RestoreMode::Merge).await;

    sleep(Duration::from_secs(40)).await;
    assert!(sites.copies("kept", LIFETIME_SORT).is_empty());
    for redis in [&mut sites.east, &mut copy] {
        let sent = "MGET kept longer; TTL kept; TTL longer";
        redis.check(sent, "*2 $1 a $1 b; :-1; :8…").await;
    }
}
