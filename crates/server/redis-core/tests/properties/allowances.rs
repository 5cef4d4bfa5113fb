//! Programs within an allowance of work and memory.

use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dynamokv_redis_core::{
    Allowance, Answer, Change, Context, Entry, Exceeded, Key, Program, Protocol, Reply, matches,
    matches_within,
};
use proptest::prelude::*;

use crate::tier::by_tier;
use crate::{command, entry, key};

fn program(lines: &str) -> Program {
    Program::new(lines.split("; ").map(command).collect(), Protocol::Resp2)
}

fn run(
    found: Option<Entry>,
    lines: &str,
    allowance: Allowance,
) -> Result<(Answer, Change), Exceeded> {
    program(lines).run_within(key(found), None, allowance, &mut 0)
}

/// Returns a collection with the members `000000`, `000001` and so on.
fn collection(kind: &str, len: u32) -> Option<Entry> {
    let mut body = Vec::new();
    for number in 0..len {
        if kind == "zset" {
            body.extend_from_slice(&f64::from(number).to_le_bytes());
        }
        write!(body, "\x06{number:06}").unwrap();
        if kind == "hash" {
            body.push(0);
        }
    }
    Some(entry(kind, body))
}

#[test]
fn a_string_of_1_mib_is_light() {
    let lines = format!("set k {}; get k", "x".repeat(1 << 20));
    assert!(run(None, &lines, Allowance::LIGHT).is_ok());
}

#[test]
fn a_partial_read_of_a_large_collection_is_light() {
    for (kind, lines) in [
        ("set", "scard k; sismember k 049999; smismember k x 000007"),
        (
            "hash",
            "hlen k; hget k x; hmget k a b c d e; hexists k x; hstrlen k x",
        ),
        ("zset", "zcard k; zscore k x; zmscore k x y; zrank k 049999"),
        ("list", "llen k; lindex k -1; lrange k -10 -1"),
    ] {
        let found = collection(kind, 50_000);
        for line in lines.split("; ") {
            assert!(run(found.clone(), line, Allowance::LIGHT).is_ok(), "{line}");
        }
    }
}

#[test]
fn many_reads_take_little_more_work_than_with_a_decoded_collection() {
    for (kind, decoding, line) in [
        ("set", "srem k x", "sismember k x"),
        ("hash", "hdel k x", "hlen k"),
        ("zset", "zrem k x", "zrank k 000007"),
        ("list", "lpop k 0", "lindex k -1"),
    ] {
        let work = |first| {
            let mut key = key(collection(kind, 20_000));
            crate::run(&mut key, first);
            crate::run(&mut key, &[line; 2_000].join("; "));
            key.work()
        };
        assert!(work(line) < work(decoding) * 3 / 2, "{line}");
    }
}

#[test]
fn what_grows_with_the_input_is_not_light() {
    let long = "a".repeat(2_000);
    for (found, lines) in [
        (collection("list", 400_000), "llen k"),
        (collection("set", 300_000), "sismember k x"),
        (collection("set", 100_000), &["sismember k x"; 3].join("; ")),
        (collection("list", 50_000), "lpop k"),
        (None, "setrange k 4100000 x"),
        (None, "sadd k a; srandmember k -1000000"),
        (
            None,
            &format!("sadd k {long}; sscan k 0 match *{}b", &long[1_000..]),
        ),
        (None, &["incr k"; 20_000].join("; ")),
    ] {
        assert!(
            run(found.clone(), lines, Allowance::LIGHT).is_err(),
            "{lines:.40}"
        );
        assert!(run(found, lines, Allowance::FULL).is_ok(), "{lines:.40}");
    }
}

#[test]
fn a_full_collection_needs_memory_only_for_its_replies() {
    let divisor = by_tier(16, 1);
    let mut allowance = Allowance::FULL;
    allowance.memory_bytes = (16 << 20) / divisor as usize;
    for (kind, len, small, large) in [
        (
            "list",
            599_000,
            "lrem k 0 000007; lpos k x",
            "lpop k 599000",
        ),
        ("set", 599_000, "spop k; sscan k 0 match x", "smembers k"),
        ("hash", 524_000, "hset k a b; hrandfield k", "hgetall k"),
        ("zset", 279_000, "zremrangebyrank k 1 -1", "zscan k 0"),
    ] {
        let found = collection(kind, len / divisor);
        let (_, change) = run(found.clone(), small, allowance).unwrap();
        assert!(matches!(change, Change::Write { .. }), "{small}");
        assert_eq!(run(found, large, allowance).err(), Some(Exceeded::Memory));
    }
}

#[test]
fn the_replies_have_their_own_limit() {
    let lines = |count| format!("setrange k 4194303 x{}", "; get k".repeat(count));
    assert!(run(None, &lines(16), Allowance::FULL).is_ok());
    assert_eq!(
        run(None, &lines(17), Allowance::FULL).err(),
        Some(Exceeded::Replies)
    );
}

/// Among 250,000 members, some hashes of 32 bits collide.
#[test]
fn each_rank_is_found_without_a_scan() {
    let divisor = by_tier(10, 1);
    let len = 250_000 / divisor;
    let mut key = key(collection("zset", len));
    for rank in 0..i64::from(len) {
        let reply = key.run(&command(&format!("zrank k {rank:06}")));
        assert_eq!(reply, Reply::Integer(rank));
    }
    assert!(key.work() < Allowance::FULL.work / u64::from(divisor));
}

#[test]
fn the_stopwatch_ends_a_slow_program_and_is_not_read_for_a_short_one() {
    static READINGS: AtomicU64 = AtomicU64::new(0);
    let mut context = Context::at(0);
    context.stopwatch = Some(|| Duration::from_secs(READINGS.fetch_add(1, Ordering::Relaxed)));
    let exceeded = |count| {
        let key = Key::new("k".into(), None, context);
        let program = program(&vec!["incr k"; count].join("; "));
        program
            .run_within(key, None, Allowance::LIGHT, &mut 0)
            .err()
    };

    assert_eq!(exceeded(10), None);
    assert_eq!(READINGS.load(Ordering::Relaxed), 0);
    assert_eq!(exceeded(1_000), Some(Exceeded::Work));
}

proptest! {
    #[test]
    fn a_program_that_fits_has_the_result_of_the_full_allowance(
        lines in crate::limits::lines(),
        work in 0..8_000_u64,
        memory_bytes in 0..2_000_usize,
    ) {
        let lines = lines.join("; ") + "; sscan k 0 match *a; lpos k x count 0; hrandfield k -3";
        let mut allowance = Allowance::LIGHT;
        allowance.work = work;
        allowance.memory_bytes = memory_bytes;
        if let result @ Ok(_) = run(None, &lines, allowance) {
            prop_assert_eq!(result, run(None, &lines, Allowance::FULL));
        }
    }

    #[test]
    fn few_steps_never_change_a_match(
        pattern in r"[ab*?\[\]^\\-]{0,12}",
        text in "[ab-]{0,4}",
        mut steps in 0..20_u64,
    ) {
        let found = matches_within(pattern.as_bytes(), text.as_bytes(), &mut steps);
        prop_assert_ne!(found, Some(!matches(pattern.as_bytes(), text.as_bytes())));
    }
}
