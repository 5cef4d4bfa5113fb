//! Clocks of actors that are no `Actor` behave as those of `u64` do.

use std::fmt::Debug;
use std::hash::Hash;
use std::path::PathBuf;

use dynamokv_vclock::{Actor, CausalContext, Dot, SerdeActor, Siblings, VersionVector};
use proptest::collection::vec;
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

use crate::serde_forms::{comes_back, is_shown_as};

/// Actor, counter, the replica that gets the write, and whether the write has seen that replica.
type Write = (u64, u64, bool, bool);

const NAMES: [&str; 7] = ["", "a", "ab", "b", "bob", "c", "é"];

proptest! {
    #[test]
    fn names_give_the_results_of_numbers(writes in writes()) {
        let expected = results(&writes, |number| number);
        prop_assert_eq!(&results(&writes, name), &expected);
        prop_assert_eq!(&results(&writes, |number| NAMES[number as usize]), &expected);
        prop_assert_eq!(&results(&writes, wide), &expected);
    }

    #[test]
    fn clocks_of_any_actor_round_trip(writes in writes()) {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Foreign(#[serde(with = "dynamokv_vclock::lists")] Siblings<u64, PathBuf>);

        let [named, _] = replicas(&writes, name);
        comes_back(&named);
        comes_back(named.context());
        comes_back(named.context().vector());
        comes_back(&replicas(&writes, wide)[0]);
        let [foreign, _] = replicas(&writes, |number| PathBuf::from(name(number)));
        comes_back(&Foreign(foreign));
    }
}

#[test]
fn golden_forms_of_names() {
    let context = CausalContext::from_iter([1, 3].map(|n| Dot::new("a".to_owned(), n)));
    is_shown_as(&context, r#"{"vector":[["a",1]],"gaps":[["a",3]]}"#);
    let bytes = [1, 1, b'a', 1, 1, 1, b'a', 3];
    assert_eq!(postcard::to_vec(&context).unwrap(), bytes);
    let borrowed: CausalContext<&str> = postcard::from_bytes(&bytes).unwrap();
    assert_eq!(borrowed.highest(&"a"), 3);
    assert_eq!(context.vector().get_by("a"), 1);

    let descending = [2, 1, b'b', 1, 1, b'a', 1];
    assert!(postcard::from_bytes::<VersionVector<String>>(&descending).is_err());
}

#[test]
fn an_actor_is_still_copied_and_serialized_compactly() {
    fn twice<A: Actor + Serialize>(actor: A) -> Vec<u8> {
        let mut clock = VersionVector::new();
        clock.increment(actor);
        clock.increment(actor);
        is_serde_actor(actor);
        postcard::to_vec(&clock).unwrap()
    }
    fn is_serde_actor<A: SerdeActor + Hash + Debug>(_: A) {}

    assert_eq!(twice(7), [4, 0x11, 1, 7, 2]);
    is_serde_actor(("name".to_owned(), 1_u8));
}

fn writes() -> impl Strategy<Value = Vec<Write>> {
    vec(
        (
            0..NAMES.len() as u64,
            1..6_u64,
            any::<bool>(),
            any::<bool>(),
        ),
        0..24,
    )
}

fn name(number: u64) -> String {
    NAMES[number as usize].to_owned()
}

fn wide(number: u64) -> u128 {
    u128::from(number) << 100
}

fn replicas<A: Ord + Clone>(writes: &[Write], actor: impl Fn(u64) -> A) -> [Siblings<u64, A>; 2] {
    let mut replicas = [Siblings::new(), Siblings::new()];
    for &(number, counter, replica, has_seen) in writes {
        let replica = &mut replicas[usize::from(replica)];
        let seen = if has_seen {
            replica.context().clone()
        } else {
            CausalContext::new()
        };
        let dot = Dot::new(actor(number), counter);
        replica.join(Siblings::delta(dot, 10 * number + counter, &seen));
    }
    replicas
}

/// Returns what the operations make of two replicas, with each actor as its number.
fn results<A: Ord + Clone + Debug>(writes: &[Write], actor: impl Fn(u64) -> A) -> Vec<String> {
    let [ours, theirs] = replicas(writes, &actor);
    let mut joined = ours.clone();
    let news = joined.join_ref(&theirs);
    let part = joined
        .part_after(ours.context(), 2, |_| 1)
        .unwrap_or_default();
    let missing = joined.missing_in(&ours);
    let order = ours.context().partial_cmp(theirs.context());

    let number = |of: &A| (0..).find(|number| actor(*number) == *of).unwrap();
    let show = |state: &Siblings<u64, A>| {
        let context = state.context();
        let tips: Vec<_> = context
            .vector()
            .iter()
            .map(|(of, n)| (number(&of), n))
            .collect();
        let gaps: Vec<_> = context
            .gaps()
            .map(|gap| (number(&gap.actor), gap.counter))
            .collect();
        let actors: Vec<_> = context.actors().map(|of| number(&of)).collect();
        let values: Vec<_> = state.values().map(|(_, value)| value).collect();
        format!("{tips:?} {gaps:?} {actors:?} {values:?} {news} {order:?}")
    };
    [ours, theirs, joined, part, missing]
        .iter()
        .map(show)
        .collect()
}
