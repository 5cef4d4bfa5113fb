//! Converts the stored state of a key into the form that clients and operators get.

use dynamokv_coordinator::ReplicaState;
use dynamokv_rpc::pb;
use dynamokv_storage::{ObjectKey, Part, State, StateHash};
use dynamokv_vclock::CausalContext;

use crate::objects::{seal, shown_values};

/// Returns the values that a reader gets: no tombstones beside live values, and equal values once,
/// with the newest clock. O(values * log values).
pub(super) fn values(state: &State) -> Vec<pb::Value> {
    shown_values(state).into_iter().map(Into::into).collect()
}

/// Returns a node's own copy as the response to `ReadLocal`.
pub(super) fn local_copy(key: &ObjectKey, copy: &ReplicaState) -> pb::ReadLocalResponse {
    let state = &copy.state;
    let known = !state.context().is_empty();
    // A key can have more siblings than fit into a response, so only the first part is shown.
    let page = Part::after(state.clone(), &CausalContext::new(), Part::BYTES_MAX);
    pb::ReadLocalResponse {
        values: values(&page.state),
        context: seal(&page.seen, key),
        siblings: u32::try_from(state.len()).unwrap_or(u32::MAX),
        clock: state.context().to_string(),
        marked: copy.marked,
        state_hash: if known {
            StateHash::of(key, state).to_string()
        } else {
            String::new()
        },
    }
}

#[cfg(test)]
mod tests {
    use dynamokv_storage::Value;
    use dynamokv_vclock::{ActorId, Dot, Epoch, HybridTime};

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
