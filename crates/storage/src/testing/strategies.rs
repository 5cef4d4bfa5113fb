//! Random states that can occur in practice, built by joining deltas.

use std::sync::Arc;

use dynamokv_vclock::{ActorId, CausalContext, Dot, Epoch, HybridTime};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::objects::value::{State, Value};

pub(crate) fn value() -> impl Strategy<Value = Value> {
    let content_type = proptest::option::of("[a-z/]{0,8}").prop_map(|text| text.map(Arc::from));
    let body = proptest::option::of(vec(any::<u8>(), 0..24));
    let expiry = proptest::option::weighted(0.3, 0..20_u64);
    (any::<u64>(), body, content_type, expiry).prop_map(|(time, body, content_type, expiry)| {
        Value {
            time: HybridTime(time),
            // A tombstone does not expire.
            expires_ms: expiry.filter(|_| body.is_some()),
            body: body.map(Into::into),
            content_type,
        }
    })
}

/// The join of some [`deltas`].
pub(crate) fn state() -> impl Strategy<Value = State> {
    deltas().prop_map(|deltas| joined(&deltas))
}

pub(crate) fn joined<'a>(deltas: impl IntoIterator<Item = &'a State>) -> State {
    let mut state = State::new();
    for delta in deltas {
        state.join_ref(delta);
    }
    state
}

/// Writes of the actors 1 to 3 with random contexts. Different values never have the same dot.
pub(crate) fn deltas() -> impl Strategy<Value = Vec<State>> {
    vec((1u64..4, vec((1u64..4, 1u64..6), 0..3), value()), 0..6).prop_map(|writes| {
        let deltas = writes
            .into_iter()
            .enumerate()
            .map(|(nth, (node, seen, value))| {
                let actor = |node| ActorId::new(node, Epoch(0));
                let client: CausalContext = seen
                    .into_iter()
                    .map(|(node, counter)| Dot::new(actor(node), counter))
                    .collect();
                // Leaves gaps, and is greater than every counter in a context.
                let dot = Dot::new(actor(node), 6 + 2 * nth as u64);
                State::delta(dot, value, &client)
            });
        deltas.collect()
    })
}
