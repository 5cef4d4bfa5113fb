//! Random commands get the same replies from the library and from `redis-server`, and leave the
//! same key. `ORACLE_COMMANDS` sets their number for each protocol, and `ORACLE_SEED` the seed.
#![cfg(unix)]
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod grammar;
mod pair;
#[cfg(feature = "scripts")]
mod scripts;
mod server;

use std::collections::BTreeSet;

use dynamokv_redis_core::{Command, Group, Protocol, Spec};
use fastrand::Rng;

use pair::Pair;
use server::words;

/// Commands that give a key a value for the commands of a group.
const FILLS: &[(Group, &str, &str)] = &[
    (Group::Keys, "set", "k M"),
    (Group::Strings, "set", "k M"),
    (Group::Hashes, "hset", "k M M M M M M {M,M}"),
    (Group::Sets, "sadd", "k M M M M {M}"),
    (Group::Sets, "sadd", "k I I I I {I}"),
    (Group::SortedSets, "zadd", "k S M S M S M S M {S,M}"),
    (Group::SortedSets, "zadd", "k 0 M 0 M 0 M 0 M {0,M}"),
    (Group::Lists, "rpush", "k M M M M M M {M}"),
];

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}

fn compare_random_commands(protocol: Protocol, seed: u64) {
    let mut rng = Rng::with_seed(seed);
    let mut pair = Pair::start(protocol);
    let specs: Vec<_> = Spec::all()
        .filter(|spec| spec.group != Group::Scripts)
        .collect();
    let mut compared = 0;
    let mut outcomes = BTreeSet::new();
    while compared < setting("ORACLE_COMMANDS", 20_000) {
        let (group, name, form) = rng.choice(FILLS).unwrap();
        let own: Vec<_> = specs
            .iter()
            .copied()
            .filter(|spec| spec.group == *group)
            .collect();
        pair.run(&words("del k"));
        pair.run(&grammar::expand(name, form, &mut rng));
        for _ in 0..12 {
            let choices = if rng.u8(..6) == 0 { &specs } else { &own };
            let name = rng.choice(choices).unwrap().name;
            if let Some(has_succeeded) = pair.run(&grammar::command(name, &mut rng)) {
                outcomes.insert((name, has_succeeded));
                compared += 1;
            }
            if rng.u8(..3) == 0 {
                pair.store(rng.u64(..));
            }
        }
    }
    for Spec { name, .. } in specs {
        assert!(outcomes.contains(&(name, false)), "{name} has never failed");
        // A key cannot be copied onto itself.
        assert_eq!(
            outcomes.contains(&(name, true)),
            *name != "copy",
            "success of {name}"
        );
    }
}

#[test]
#[ignore = "not checked: needs redis-server; `make test` runs it"]
fn random_commands_in_resp2() {
    compare_random_commands(Protocol::Resp2, setting("ORACLE_SEED", 1));
}

#[test]
#[ignore = "not checked: needs redis-server; `make test` runs it"]
fn random_commands_in_resp3() {
    compare_random_commands(Protocol::Resp3, !setting("ORACLE_SEED", 1));
}

#[test]
#[ignore = "not checked: needs redis-server; `make test` runs it"]
fn scores_of_any_bits_are_printed_alike() {
    let mut pair = Pair::start(Protocol::Resp3);
    let mut rng = Rng::with_seed(1);
    for _ in 0..1000 {
        for score in [
            f64::from_bits(rng.u64(..)),
            rng.f64() * 10f64.powi(rng.i32(-7..20)),
        ] {
            pair.run(&words(&format!("zadd k {score:e} member")));
        }
    }
}

#[test]
#[ignore = "not checked: needs redis-server; `make test` runs it"]
fn unknown_commands_are_quoted_alike() {
    let mut pair = Pair::start(Protocol::Resp2);
    let long = "x".repeat(100);
    for line in [
        "nothing",
        "no\0thing k",
        "no a\r\nb  c\0d",
        &format!("{long}{long} {long} {long} y"),
    ] {
        assert_eq!(pair.run(&words(line)), Some(false));
    }

    // Redis is no oracle for this name: it compares up to the zero byte, so it finds GET whenever
    // its random hash puts both into one bucket.
    assert!(Command::parse(words("get\0 k")).is_err());
}
