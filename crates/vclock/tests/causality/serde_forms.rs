//! The serialized forms of the `serde` feature: golden ones, round trips, and invalid ones.

use dynamokv_vclock::{
    ActorId, Attempt, CausalContext, Dot, Epoch, HybridTime, Mark, Position, Siblings,
    VersionVector,
};
use proptest::collection::vec;
use proptest::prelude::*;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::encodings::{dot, state};

#[test]
fn golden_json() {
    let vector = VersionVector::from_iter([dot(0xab, 0x1f, 3), dot(0xac, 0, 1)]);
    is_shown_as(
        &vector,
        r#"[["00000000000000ab.1f",3],["00000000000000ac.0",1]]"#,
    );
    let mut state = Siblings::delta(dot(1, 5, 3), "milk".to_owned(), &CausalContext::new());
    is_shown_as(
        state.context(),
        r#"{"vector":[],"gaps":[["0000000000000001.5",3]]}"#,
    );
    state.join(Siblings::delta(
        dot(2, 0, 1),
        "eggs".to_owned(),
        &CausalContext::new(),
    ));
    is_shown_as(
        &state,
        concat!(
            r#"{"context":{"vector":[["0000000000000002.0",1]],"gaps":[["0000000000000001.5",3]]},"#,
            r#""values":[[["0000000000000001.5",3],"milk"],[["0000000000000002.0",1],"eggs"]]}"#,
        ),
    );
    let small: VersionVector<u64> = [Dot::new(7, 2)].into_iter().collect();
    is_shown_as(&small, "[[7,2]]");
    is_shown_as(&Epoch(0x1f), r#""1f""#);
    is_shown_as(&ActorId::new(0xab, Epoch(0x1f)), r#""00000000000000ab.1f""#);
    let position = Position {
        epoch: Epoch(0x1f),
        counter: 3,
    };
    is_shown_as(&position, r#"{"epoch":"1f","counter":3}"#);
    is_shown_as(&HybridTime::new(1, 2), "65538");
}

#[test]
fn binary_formats_use_the_binary_encoding() {
    let context = CausalContext::from(dot(1, 5, 1));
    let bytes = [6, 0x21, 1, 1, 5, 1, 0]; // a length, then what `encode` writes
    assert_eq!(postcard::to_vec(&context).unwrap(), bytes);
    assert_eq!(
        postcard::from_bytes::<CausalContext>(&bytes).unwrap(),
        context
    );
}

#[test]
fn forms_that_are_not_canonical_are_refused() {
    let refused = |text: &str, why: &str| {
        let error = serde_json::from_str::<Siblings<u8, u64>>(text).unwrap_err();
        assert!(error.to_string().contains(why), "{text}: {error}");
    };
    let set = |context: &str, values: &str| format!(r#"{{"context":{context},"values":{values}}}"#);
    let context =
        |vector: &str, gaps: &str| set(&format!(r#"{{"vector":{vector},"gaps":{gaps}}}"#), "[]");
    refused(&context("[[2,1],[1,1]]", "[]"), "actors must ascend");
    refused(&context("[[1,1],[1,2]]", "[]"), "with one entry each");
    refused(&context("[[1,0]]", "[]"), "counters must start at 1");
    refused(
        &context("[[1,1]]", "[[1,2]]"),
        "contiguous dots must be in the vector",
    );
    refused(
        &context("[[1,4]]", "[[1,2]]"),
        "contiguous dots must be in the vector",
    );
    refused(&context("[]", "[[1,4],[1,3]]"), "gaps must ascend");
    refused(&context("[]", "[[1,4],[1,4]]"), "gaps must ascend");
    let seen = r#"{"vector":[[1,2]],"gaps":[]}"#;
    refused(
        &set(seen, "[[[2,1],7]]"),
        "the context must cover every value",
    );
    refused(
        &set(seen, "[[[1,2],7],[[1,1],7]]"),
        "values must ascend by dot",
    );
    refused(
        r#"{"context":{"vector":[],"gaps":[],"more":0},"values":[]}"#,
        "unknown field",
    );
    for text in [r#""1F""#, r#""01f""#, r#""+1""#, r#""""#, "31"] {
        assert!(serde_json::from_str::<Epoch>(text).is_err(), "{text}");
    }
    assert!(postcard::from_bytes::<CausalContext>(&[5, 0x21, 1, 1, 5, 0, 0]).is_err());
}

/// The state of a write with all marks, whose value is its time.
fn marked(actor: &str, time: u64) -> Siblings<u64, String> {
    let mut mark = Mark::default();
    mark.cut = Some(HybridTime(time));
    mark.expires_ms = Some(90);
    mark.attempt = Some(Attempt::new(time, HybridTime(time), 60));
    Siblings::marked_delta(
        Dot::new(actor.into(), 1),
        time,
        &CausalContext::new(),
        &mark,
    )
}

const MARKED: &str = concat!(
    r#"{"context":{"vector":[["a",1]],"gaps":[],"marks":{"cut":[7,["a",1]],"expires_by_ms":90,"#,
    r#""standing":[[["a",1],{"id":7,"time":7,"window_s":60,"is_repeat":false}]],"replaced":[]}},"#,
    r#""values":[[["a",1],7]]}"#,
);

#[test]
fn golden_marks() {
    is_shown_as(&marked("a", 7), MARKED);

    let bytes = [
        &[1, 1, b'a', 1][..],             // vector
        &[1, 1, b'a', 0],                 // the gap that announces marks
        &[1, 1, 7, 1, b'a', 1, 1, 90],    // cut and expiry
        &[1, 1, b'a', 1, 7, 7, 60, 0, 0], // attempts
        &[1, 1, b'a', 1, 7],              // values
    ];
    assert_eq!(postcard::to_vec(&marked("a", 7)).unwrap(), bytes.concat());
}

#[test]
fn binary_lists_without_marks_end_after_the_gaps() {
    let state = Siblings::delta(Dot::new("a".to_owned(), 1), 7_u8, &CausalContext::new());
    let bytes = [1, 1, b'a', 1, 0, 1, 1, b'a', 1, 7];
    assert_eq!(postcard::to_vec(&state).unwrap(), bytes);
    comes_back(&state);
}

#[test]
fn a_last_writer_wins_after_json() {
    let text = serde_json::to_string(&marked("a", 7)).unwrap();
    let mut replica = marked("b", 5);
    replica.join_marked(&serde_json::from_str(&text).unwrap(), |time| {
        HybridTime(*time)
    });
    assert_eq!(Vec::from_iter(replica.values().map(|(_, time)| *time)), [7]);
}

#[test]
fn marks_that_are_not_canonical_are_refused() {
    let foreign = MARKED.replace(r#""standing":[[["a""#, r#""standing":[[["b""#);
    let error = serde_json::from_str::<Siblings<u64, String>>(&foreign).unwrap_err();
    assert!(error.to_string().contains("belong to its dots"), "{error}");

    let empty = r#"{"vector":[[1,1]],"gaps":[],"marks":{"standing":[],"replaced":[]}}"#;
    let error = serde_json::from_str::<CausalContext<u64>>(empty).unwrap_err();
    assert!(error.to_string().contains("empty marks"), "{error}");

    let only_announced = [1, 1, b'a', 1, 1, 1, b'a', 0, 0];
    assert!(postcard::from_bytes::<CausalContext<String>>(&only_announced).is_err());
}

proptest! {
    #[test]
    fn marks_round_trip_in_both_forms(times in vec(0_u64..20, 1..8)) {
        let mut state = Siblings::new();
        for (actor, time) in times.into_iter().enumerate() {
            state.join_marked(&marked(&actor.to_string(), time), |time| HybridTime(*time));
            comes_back(&state);
        }
    }

    #[test]
    fn values_round_trip_in_both_forms(state in state()) {
        comes_back(&state);
        comes_back(state.context());
        comes_back(state.context().vector());
        for (dot, _) in state.values() {
            comes_back(dot);
            comes_back(&Position { epoch: dot.actor.epoch, counter: dot.counter });
        }
    }

    #[test]
    fn arbitrary_bytes_do_no_harm(bytes in vec(0_u8.., 0..40)) {
        let _ = postcard::from_bytes::<Siblings<u8>>(&bytes);
        let _ = postcard::from_bytes::<VersionVector>(&bytes);
        let _ = serde_json::from_slice::<Siblings<u8>>(&bytes);
    }
}

pub(crate) fn is_shown_as<T>(value: &T, text: &str)
where
    T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug,
{
    assert_eq!(serde_json::to_string(value).unwrap(), text);
    assert_eq!(serde_json::from_str::<T>(text).unwrap(), *value);
}

pub(crate) fn comes_back<T>(value: &T)
where
    T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug,
{
    let text = serde_json::to_string(value).unwrap();
    assert_eq!(serde_json::from_str::<T>(&text).unwrap(), *value);
    let bytes = postcard::to_vec(value).unwrap();
    assert_eq!(postcard::from_bytes::<T>(&bytes).unwrap(), *value);
}
