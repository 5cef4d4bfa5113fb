//! The limits of values, replies and work.

use dynamokv_redis_core::{Change, Context, Key, Reply};
use proptest::prelude::*;

use crate::tier::by_tier;
use crate::{NOW_MS, assert_error, command, key, run};

fn limited(value_bytes_max: usize) -> Key {
    let mut context = Context::at(NOW_MS);
    context.value_bytes_max = value_bytes_max;
    Key::new("k".into(), None, context)
}

pub(crate) fn lines() -> impl Strategy<Value = Vec<String>> {
    let patterns = prop::sample::select(vec![
        "(set|append) k 1{0,40}|setrange k [1-4][0-9] x|incrbyfloat k 1e[0-4][0-9]",
        "hset k( [a-d] x{0,12}){1,3}|hdel k [a-d]|hincrby k [a-d] 9{1,18}",
        "(sadd|srem) k( [a-c]{1,2}| x{8,12}){1,6}",
        "zadd k( [0-2] [a-e]){1,3}|zpopmin k",
        "rpush k( x{0,12}){1,3}|lpop k|lset k 0 x{0,20}|linsert k after x{0,3} x{0,20}",
    ]);
    let lines =
        |pattern| prop::collection::vec(prop::string::string_regex(pattern).unwrap(), 1..20);
    patterns.prop_flat_map(lines)
}

proptest! {
    #[test]
    fn exactly_the_commands_that_exceed_the_limit_fail_and_leave_no_trace(lines in lines()) {
        const LIMIT: usize = 32;
        let mut tested = limited(LIMIT);
        let mut passed = "type k".to_owned();
        for line in lines {
            let mut free = key(None);
            let reply = run(&mut free, &format!("{passed}; {line}"));
            match free.finish() {
                Change::Write { body, .. } if body.len() > LIMIT => {
                    let sizes = format!("{} bytes, and the limit is {LIMIT} bytes", body.len());
                    assert_error(run(&mut tested, &line), &sizes);
                }
                _ => {
                    prop_assert_eq!(run(&mut tested, &line), reply);
                    passed = format!("{passed}; {line}");
                }
            }
        }
        prop_assert_eq!(tested.finish(), crate::change(None, &passed));
    }
}

#[test]
fn a_huge_offset_is_refused_before_anything_is_allocated() {
    assert_error(
        run(&mut key(None), "setrange k 9223372036854775807 v"),
        "maximum allowed size",
    );
}

#[test]
fn a_reply_is_bounded() {
    for lines in [
        "sadd k a; srandmember k -1000001",
        "hset k a b; hrandfield k -9223372036854775807",
        "zadd k 1 a; zrandmember k -4000000000 withscores",
    ] {
        assert_error(run(&mut key(None), lines), "the limit is 1000000");
    }
    let lines = format!("setrange k 100000 v; mget{}", " k".repeat(10_000));
    assert_error(run(&mut key(None), &lines), "the limit is 64 MiB");
}

#[test]
fn a_command_with_100_000_arguments_ends() {
    let count = by_tier(5_000, 100_000);
    let repeat = |form: &str| -> String {
        (0..count)
            .rev()
            .map(|member| form.replace('#', &member.to_string()))
            .collect()
    };
    for (add, form, remove) in [
        ("hset", " # v", "hdel"),
        ("sadd", " #", "srem"),
        ("zadd", " # #", "zrem"),
    ] {
        let lines = format!("{add} k{}; {remove} k{}", repeat(form), repeat(" #"));
        assert_eq!(run(&mut key(None), &lines), Reply::Integer(count));
    }
}

#[test]
fn work_grows_with_what_a_command_visits() {
    for (add, visit) in [
        ("hset k # v", "hkeys k"),
        ("sadd k #", "sscan k 0 match x"),
        ("zadd k # #", "zrange k 0 -1"),
        ("rpush k #", "lpos k x"),
        ("append k #", "get k"),
    ] {
        let mut key = key(None);
        for number in 0..10_000 {
            key.run(&command(&add.replace('#', &number.to_string())));
        }
        let before = key.work();
        assert!(before < 10_000 * 1000, "{add}: {before}");
        run(&mut key, visit);
        assert!(key.work() - before > 9_000, "{visit}");
    }
}
