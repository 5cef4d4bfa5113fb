//! States in the form that clients and operators get.

use bytes::Bytes;
use dynamokv_coordinator::ReplicaState;
use dynamokv_storage::{ObjectKey, Part, State, StateHash, Value, visible_values};
use dynamokv_vclock::{CausalContext, ContextToken, Dot};

use crate::convert::saturating_u32;
use crate::pb;

/// Returns the values that a reader gets: no tombstones beside live values, and equal values once,
/// with the newest clock. O(values * log values).
pub fn values(state: &State) -> Vec<pb::Value> {
    shown_values(state).into_iter().map(Into::into).collect()
}

pub(crate) fn shown_values(state: &State) -> Vec<dynamokv_api::Value> {
    // `visible_values` keeps the order of the dots, so one pass finds the dot of each value.
    let mut dotted = state.values();
    let show = |value: &Value| {
        let (dot, value) =
            dotted.find(|(_, candidate)| std::ptr::eq::<Value>(*candidate, value))?;
        let bytes = value.body.clone().unwrap_or_default();
        let mut shown = dynamokv_api::Value::new(bytes, value.time, text_of(dot));
        shown.content_type = value.content_type.as_deref().map(str::to_owned);
        shown.expires_ms = value.expires_ms;
        Some(shown)
    };
    visible_values(state).into_iter().filter_map(show).collect()
}

/// As `to_string`, in a fifth of its time: each value that is read has such a text.
fn text_of(dot: &Dot) -> String {
    let mut text = [0; 56];
    let mut start = text.len();
    let mut prepend = |mut number: u64, radix: u64, digits_min: usize, after: &[u8]| {
        start -= after.len();
        text[start..][..after.len()].copy_from_slice(after);
        let end = start;
        while number > 0 || end - start < digits_min {
            start -= 1;
            text[start] = b"0123456789abcdef"[(number % radix) as usize];
            number /= radix;
        }
    };
    prepend(dot.counter, 10, 1, b"");
    prepend(dot.actor.epoch.0, 16, 1, b"@");
    prepend(dot.actor.node, 16, 16, b".");
    str::from_utf8(&text[start..])
        .unwrap_or_default()
        .to_owned()
}

/// Returns a node's own copy as the response to [`ReadLocal`](crate::AdminService::read_local).
pub fn local_copy(key: &ObjectKey, copy: &ReplicaState) -> pb::ReadLocalResponse {
    let state = &copy.state;
    let known = !state.context().is_empty();
    let page = Part::after(state.clone(), &CausalContext::new(), Part::BYTES_MAX);
    pb::ReadLocalResponse {
        values: values(&page.state),
        context: seal(&page.seen, key),
        siblings: saturating_u32(state.len()),
        clock: state.context().to_string(),
        marked: copy.marked,
        state_hash: if known {
            StateHash::of(key, state).to_string()
        } else {
            String::new()
        },
    }
}

pub(crate) fn seal(context: &CausalContext, key: &ObjectKey) -> Bytes {
    let (keyspace, key) = key.name();
    ContextToken::seal(context, keyspace.as_bytes(), &key).into()
}

#[cfg(test)]
mod tests {
    use dynamokv_vclock::{ActorId, Epoch, HybridTime};

    use super::*;

    fn state(values: impl IntoIterator<Item = Value>) -> State {
        let mut state = State::new();
        for (node, value) in (1..).zip(values) {
            let dot = Dot::new(ActorId::new(node, Epoch(1)), 1);
            state.join(State::delta(dot, value, &CausalContext::new()));
        }
        state
    }

    #[test]
    fn the_text_of_a_dot_is_the_one_that_it_displays() {
        let numbers = [0, 1, 9, 10, 15, 16, 0xabc_def0, u64::MAX];
        for (node, epoch) in numbers.into_iter().zip(numbers.into_iter().cycle().skip(7)) {
            for counter in &numbers[1..] {
                for actor in [(node, epoch), (node, node)] {
                    let dot = Dot::new(ActorId::new(actor.0, Epoch(actor.1)), *counter);
                    assert_eq!(text_of(&dot), dot.to_string());
                }
            }
        }
    }

    #[test]
    fn readers_get_no_tombstones_and_equal_values_once() {
        let at = |millis| HybridTime::new(millis, 0);
        let state = state([
            Value::new(at(1), "a"),
            Value::tombstone(at(9)),
            Value::new(at(2), "a"),
            Value {
                content_type: Some("text/plain".into()),
                ..Value::new(at(3), "b")
            },
        ]);
        let shown = values(&state);
        let summary: Vec<_> = shown
            .iter()
            .map(|v| (v.value.as_ref(), v.time_ms, v.clock.as_str()))
            .collect();
        assert_eq!(
            summary,
            [
                (b"a".as_slice(), 2, "0000000000000003.1@1"),
                (b"b".as_slice(), 3, "0000000000000004.1@1")
            ]
        );
        assert_eq!(shown[1].content_type.as_deref(), Some("text/plain"));
    }

    #[test]
    fn a_local_copy_distinguishes_unknown_from_deleted_keys() {
        let key = ObjectKey::new("default", "k").unwrap();
        let unknown = local_copy(&key, &ReplicaState::default());
        assert_eq!(
            unknown,
            pb::ReadLocalResponse {
                clock: unknown.clock.clone(),
                ..Default::default()
            }
        );
        let deleted = ReplicaState {
            state: state([Value::tombstone(HybridTime(1))]),
            marked: true,
        };
        let deleted = local_copy(&key, &deleted);
        assert!(deleted.values.is_empty() && deleted.marked);
        assert_eq!((deleted.siblings, deleted.state_hash.len()), (1, 32));
        assert!(!deleted.context.is_empty());
    }
}
