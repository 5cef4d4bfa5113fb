//! Reads that scan a stored collection, against the same reads of the decoded one.

use dynamokv_redis_core::{Change, Entry, Reply};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use crate::{assert_error, entry, key, run};

const KINDS: &[&str] = &["hash", "set", "zset", "list"];
const SCORES: &[f64] = &[f64::NEG_INFINITY, -1.5, -0.0, 0.0, 2.0, f64::INFINITY];
/// For each kind, a command that decodes all of it and changes nothing.
const DECODING: [&str; 4] = ["hkeys k", "smembers k", "zrandmember k", "lpop k 0"];

/// Some are integers, some differ only in the middle, and one has a length of two bytes.
fn names() -> Vec<String> {
    let long = "x".repeat(200);
    let names = [
        "",
        "a",
        "b",
        "9",
        "10",
        "-1",
        "user:1:name",
        "user:2:name",
        &long,
    ];
    names.map(String::from).into()
}

/// Each name has a score or a value, if the kind has such.
fn body(kind: &str, records: impl Iterator<Item = (String, f64)>) -> Vec<u8> {
    let mut body = Vec::new();
    for (name, score) in records {
        if kind == "zset" {
            body.extend(score.to_le_bytes());
        }
        let value = (kind == "hash").then(|| format!("{name}{score}"));
        for element in [name].into_iter().chain(value) {
            prost::encode_length_delimiter(element.len(), &mut body).unwrap();
            body.extend(element.bytes());
        }
    }
    body
}

/// Collections with these names and scores, in any order.
fn collections(
    names: impl Strategy<Value = Vec<String>>,
    scores: Vec<f64>,
) -> impl Strategy<Value = Entry> {
    (select(KINDS), names.prop_shuffle(), vec(select(scores), 9))
        .prop_map(|(kind, names, scores)| entry(kind, body(kind, names.into_iter().zip(scores))))
}

fn valid_collections() -> impl Strategy<Value = Entry> {
    collections(subsequence(names(), 1..=9), SCORES.into())
}

/// Returns each partial read, with these arguments.
fn reads(names: &[String], first: i64, last: i64) -> Vec<String> {
    let forms = [
        ("scard hlen zcard llen", "k".into()),
        ("sintercard", "1 k".into()),
        (
            "sismember hget hexists hstrlen zscore zrank zrevrank",
            format!("k {}", names[0]),
        ),
        ("smismember hmget zmscore", format!("k {}", names.join(" "))),
        ("lindex", format!("k {first}")),
        ("lrange", format!("k {first} {last}")),
    ];
    let lines = forms.iter().flat_map(|(commands, arguments)| {
        commands
            .split(' ')
            .map(move |command| format!("{command} {arguments}"))
    });
    lines.collect()
}

fn any_reads() -> impl Strategy<Value = Vec<String>> {
    let names =
        prop_oneof![1..5_usize, 63..67_usize].prop_flat_map(|len| vec(select(names()), len));
    (names, -11..11_i64, -11..11_i64)
        .prop_map(|(names, first, last)| reads(&names, first, last))
        .prop_shuffle()
}

/// Runs each read on a key of its own, and all of them on one, which stops scanning on the way.
fn assert_same_as_decoded(found: &Entry, reads: &[String]) {
    let fresh = || key(Some(found.clone()));
    let mut decoded = fresh();
    run(&mut decoded, &DECODING.join("; "));

    let mut shared = fresh();
    for line in reads {
        let expected = run(&mut decoded, line);
        assert_eq!(run(&mut fresh(), line), expected, "{line}");
        assert_eq!(run(&mut shared, line), expected, "{line}");
    }
    assert_eq!(shared.finish(), Change::None);
}

#[test]
fn a_scan_loses_no_record_between_its_charges() {
    for kind in KINDS {
        for len in [1_023, 1_024, 1_025, 2_049] {
            let records = (0..len).map(|number| (number.to_string(), f64::from(number % 7)));
            let names = ["1023", "1024", "2048"].map(String::from);
            assert_same_as_decoded(&entry(kind, body(kind, records)), &reads(&names, 1_023, -1));
        }
    }
}

#[test]
fn a_member_that_is_asked_for_must_be_valid() {
    let records = [("a", 1.0), ("a", 2.0), ("b", f64::NAN), ("c", 3.0)];
    let records = records
        .into_iter()
        .map(|(name, score)| (name.into(), score));
    let found = entry("zset", body("zset", records));
    let read = |line| run(&mut key(Some(found.clone())), line);

    assert_error(read("zscore k a"), "is not encoded as one");
    assert_error(read("zrevrank k b"), "is not encoded as one");
    assert_eq!(read("zscore k c"), Reply::Double(3.0));
}

proptest! {
    #[test]
    fn a_scan_answers_as_the_decoded_collection(found in valid_collections(), reads in any_reads()) {
        assert_same_as_decoded(&found, &reads);
    }

    #[test]
    fn a_scan_refuses_a_body_that_is_cut_off_as_decoding_does(
        mut found in valid_collections(),
        cut: prop::sample::Index,
        reads in any_reads(),
    ) {
        found.body.truncate(cut.index(found.body.len()));
        let replies = DECODING.map(|line| run(&mut key(Some(found.clone())), line));
        if replies.iter().all(|reply| matches!(reply, Reply::Error(_))) {
            for line in reads {
                let reply = run(&mut key(Some(found.clone())), &line);
                prop_assert!(replies.contains(&reply), "{line}: {reply:?}");
            }
        }
    }

    #[test]
    fn no_body_makes_a_read_panic_or_write(
        mut found in collections(vec(select(names()), 0..9), vec![0.0, 1.0, f64::NAN]),
        garbage in vec(prop_oneof![0..3_u8, any::<u8>()], 0..3),
        reads in any_reads(),
    ) {
        found.body = [&found.body[..], &garbage].concat().into();
        for line in reads {
            let mut key = key(Some(found.clone()));
            run(&mut key, &[&*line; 5].join("; "));
            prop_assert_eq!(key.finish(), Change::None);
        }
    }
}
