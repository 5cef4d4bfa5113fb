//! Words and bytes from clients: keys, numbers, patterns and replies.

use bytes::Bytes;
use dynamokv_redis_core::{Change, Command, Context, Key, Protocol, Reply, Spec, matches};
use proptest::prelude::*;

use crate::tier::by_tier;
use crate::{NOW_MS, assert_error, command, key, run};

#[test]
fn a_command_names_its_keys() {
    for (line, keys) in [
        ("del a b a", "a b a"),
        ("mset a 1 b 2", "a b"),
        ("mset a 1 b", ""),
        ("lmove a b left left", "a b"),
        ("lmpop 2 a b left count 1", "a b"),
        ("lmpop 2 a left", ""),
        ("sintercard 1 a limit 1", "a"),
        ("eval script 1 a b", "a"),
        ("eval script 0", ""),
        ("eval script 2 a", ""),
        ("eval script -1 a", ""),
    ] {
        let named: Vec<_> = command(line).keys().cloned().collect();
        assert_eq!(named.join(&b' '), keys.as_bytes(), "{line}");
    }
}

#[test]
fn another_key_is_refused() {
    let mut key = key(None);
    assert_error(run(&mut key, "mset k 1 other 2"), "works on one key");
    assert_eq!(key.finish(), Change::None);
    assert_error(run(&mut Key::none(Context::at(NOW_MS)), "get k"), "in KEYS");
}

#[test]
fn sums_of_decimals_are_exact_up_to_17_places() {
    for (old, increment, sum) in [
        ("0.1", "0.2", "0.3"),
        ("10.5", "0.1", "10.6"),
        ("1000", "0.1", "1000.1"),
        ("5.0e3", "2.0e2", "5200"),
        ("1", "-1.25", "-0.25"),
        ("-0.1", "0.1", "0"),
        ("0", "-1e-18", "0"),
        ("-9", "-0.999999999999999996", "-10"),
        ("0.02439024390243902", "-0.024390243902439025", "0"),
        ("1e20", "1", "100000000000000000001"),
    ] {
        let lines = format!("set k {old}; incrbyfloat k {increment}");
        assert_eq!(run(&mut key(None), &lines), Reply::bulk(sum), "{lines}");
    }
    let overflow = "incrbyfloat k 9e4931; incrbyfloat k 9e4931";
    assert_error(run(&mut key(None), overflow), "NaN or Infinity");
}

#[test]
fn random_members_depend_on_the_seed_alone() {
    let pop = |seed| {
        let mut context = Context::at(NOW_MS);
        context.seed = seed;
        run(
            &mut Key::new("k".into(), None, context),
            "sadd k a b c; spop k",
        )
    };
    let popped: Vec<_> = (0..30).map(pop).collect();
    assert_eq!(popped, (0..30).map(pop).collect::<Vec<_>>());
    assert!(
        ["a", "b", "c"]
            .map(Reply::bulk)
            .iter()
            .all(|member| popped.contains(member))
    );
}

#[test]
fn many_stars_take_no_exponential_time() {
    let pattern = "a*".repeat(100);
    let text = "a".repeat(10_000);
    assert!(matches(pattern.as_bytes(), text.as_bytes()));
    assert!(!matches((pattern + "b").as_bytes(), text.as_bytes()));
}

#[test]
fn a_malformed_reply_is_left_in_the_input() {
    let deep = "*1\r\n".repeat(100_000) + ":1\r\n";
    for text in [
        &deep,
        "\r\n",
        "$1\r\nab\r\n",
        "$-2\r\n",
        "*9223372036854775807\r\n",
        "#x\r\n",
        "?\r\n",
    ] {
        let mut input = Bytes::from(text.to_owned());
        assert_eq!(Reply::decode(&mut input), None);
        assert_eq!(input, text);
    }
}

fn word() -> impl Strategy<Value = Bytes> {
    let text = prop_oneof![
        6 => "k|-?[0-2]",
        2 => "-?922337203685477580[78]|-?inf|[-+(\\[]a?|[0-9]?\\.?[0-9]e-?[0-9]{1,11}",
        2 => "left|min|count|limit|rank|match|ex|pxat|gt|rev|byscore|bylex|incr|before",
    ];
    prop_oneof![9 => text.prop_map(Bytes::from), 1 => any::<Vec<u8>>().prop_map(Bytes::from)]
}

fn reply() -> impl Strategy<Value = Reply> {
    let leaf = prop_oneof![
        Just(Reply::Null),
        "[ -~]*".prop_map(Reply::error),
        any::<i64>().prop_map(Reply::Integer),
        any::<bool>().prop_map(Reply::Boolean),
        (prop::num::f64::ANY)
            .prop_filter("NaN", |score| !score.is_nan())
            .prop_map(Reply::Double),
        word().prop_map(Reply::Bulk),
    ];
    leaf.prop_recursive(3, 16, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Reply::Array),
            prop::collection::vec(inner.clone(), 0..3).prop_map(Reply::Set),
            prop::collection::vec((inner.clone(), inner), 0..3).prop_map(Reply::Map),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(by_tier(16, 256)))]

    #[test]
    fn no_words_cause_a_panic(arguments in prop::collection::vec(word(), 6), now_ms: u64) {
        let fills = "type k,setex k 9 1,hset k 1 1,sadd k 1 2,zadd k 1 1 2 2,rpush k 1 2";
        for fill in fills.split(',') {
            for (spec, len) in Spec::all().flat_map(|spec| (0..=6).map(move |len| (spec, len))) {
                let words = [&[spec.name.into(), "k".into()], &arguments[..len]].concat();
                if let Ok(command) = Command::parse(words) {
                    let mut key = Key::new("k".into(), None, Context::at(now_ms >> (now_ms % 64)));
                    run(&mut key, fill);
                    key.run(&command);
                }
            }
        }
    }
}

proptest! {
    #[test]
    fn a_reply_is_decoded_once_it_is_whole(reply in reply()) {
        let mut out = Vec::new();
        reply.encode(Protocol::Resp3, &mut out);
        let mut input = Bytes::from(out);
        for len in 0..input.len() {
            prop_assert_eq!(Reply::decode(&mut input.slice(..len)), None);
        }
        prop_assert_eq!(Reply::decode(&mut input), Some(reply));
        prop_assert!(input.is_empty());
    }
}
