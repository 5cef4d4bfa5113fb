//! Size limits of a key: when a put is refused, checked with a plain list of values.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::Error;

const SIBLINGS_MAX: usize = 5;
const BYTES_MAX: usize = 20;

#[derive(Clone, Debug)]
enum Step {
    /// Writes this number of bytes, or deletes, with the context of some of the values.
    Put { bytes: Option<usize>, seen: u16 },
    /// A write of another replica arrives.
    Join { bytes: usize },
}

fn step() -> impl Strategy<Value = Step> {
    let bytes = proptest::option::weighted(0.8, 0..12_usize);
    prop_oneof![
        3 => (bytes, any::<u16>()).prop_map(|(bytes, seen)| Step::Put { bytes, seen }),
        1 => (0..12_usize).prop_map(|bytes| Step::Join { bytes }),
    ]
}

fn sizes(state: &State) -> BTreeMap<Dot, usize> {
    let size = |value: &Value| value.body.as_ref().map_or(0, |body| body.len());
    let values = state.values();
    values.map(|(dot, value)| (*dot, size(value))).collect()
}

proptest! {
    #[test]
    fn a_put_is_refused_exactly_if_it_exceeds_a_limit_and_increases_the_size(
        steps in prop::collection::vec(step(), 1..40),
    ) {
        let limited = StoreOptions {
            value_bytes_max: 12,
            sibling_bytes_max: BYTES_MAX,
            sibling_limit_hard: SIBLINGS_MAX,
            ..options()
        };
        let store = ObjectStore::open(Arc::new(disk()), limited).unwrap();
        let key = key("k");
        let mut live: BTreeMap<Dot, usize> = BTreeMap::new();
        for (nth, step) in steps.into_iter().enumerate() {
            let (bytes, seen) = match step {
                Step::Join { bytes } => {
                    let delta = foreign_delta(5, nth as u64 + 1, &"x".repeat(bytes), &CausalContext::new());
                    let joined = store.join(&key, &delta, |_| {}).unwrap();
                    prop_assert!(joined.changed, "joins never refuse");
                    live.extend(sizes(&delta));
                    continue;
                }
                Step::Put { bytes, seen } => (bytes, seen),
            };
            let is_seen = |at: usize| seen >> (at % 16) & 1 == 1;
            let dots = live.keys().enumerate();
            let context: CausalContext = dots.filter(|(at, _)| is_seen(*at)).map(|(_, dot)| *dot).collect();
            let mut left = live.clone();
            left.retain(|dot, _| !context.covers(dot));
            let after = left.values().sum::<usize>() + bytes.unwrap_or(0);
            let before = live.values().sum::<usize>();
            let is_too_large = after > BYTES_MAX && after > before;
            let is_too_many = left.len() + 1 > SIBLINGS_MAX && left.len() + 1 > live.len();

            let value = bytes.map_or_else(|| Value::tombstone(HybridTime(1)), |bytes| value(&"x".repeat(bytes)));
            match store.put(&key, value, &context, |_| {}) {
                Ok(applied) => {
                    prop_assert!(!is_too_large && !is_too_many);
                    left.insert(applied.dot, bytes.unwrap_or(0));
                    live = left;
                }
                Err(Error::TooManySiblings { .. }) => prop_assert!(is_too_many),
                Err(Error::SiblingsTooLarge { bytes, limit, .. }) => {
                    prop_assert!(is_too_large);
                    prop_assert_eq!((bytes, limit), (after, BYTES_MAX));
                }
                Err(error) => return Err(TestCaseError::fail(error.to_string())),
            }
            let state = store.get(&key).unwrap().unwrap_or_default();
            prop_assert_eq!(&sizes(&state), &live);
        }
    }
}

#[test]
fn a_key_may_always_have_one_value() {
    let limited = StoreOptions {
        value_bytes_max: 4,
        sibling_bytes_max: 1,
        ..options()
    };
    let store = ObjectStore::open(Arc::new(disk()), limited).unwrap();
    let nothing = CausalContext::new();
    let first = put(&store, &key("k"), "four", &nothing).unwrap();
    let error = put(&store, &key("k"), "2", &nothing).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the siblings of key \"default/k\" would have 5 bytes, the limit is 4: read and merge them, then write with their context"
    );
    put(&store, &key("k"), "2", first.delta.context()).unwrap();
    assert_eq!(store.counters().siblings_refused, 1);
}
