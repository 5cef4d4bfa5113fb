//! Splits a *state*, the siblings of a key with their causal context, that is too large for one
//! message.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

use bytes::Bytes;
use dynamokv_vclock::CausalContext;

use crate::objects::value::{State, Value};
#[cfg(feature = "planted-bugs")]
use crate::planted;

/// Part of a state that fits into one message.
///
/// ```
/// use dynamokv_storage::{Part, State, Value};
/// use dynamokv_vclock::{ActorId, CausalContext, Dot, Epoch, HybridTime};
///
/// let nothing_seen = CausalContext::new();
/// let mut basket = State::new();
/// for (node, body) in [(1, "milk"), (2, "eggs")] {
///     let dot = Dot::new(ActorId::new(node, Epoch(1)), 1);
///     basket.join(State::delta(dot, Value::new(HybridTime(1), body), &nothing_seen));
/// }
/// let first = Part::after(basket.clone(), &nothing_seen, 10);
/// assert!(first.more && first.state.len() == 1);
/// let second = Part::after(basket.clone(), &first.seen, 10);
/// assert!(!second.more && second.seen == *basket.context());
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Part {
    /// A state with some of the values. All parts joined, in any order, give the whole state.
    pub state: State,
    /// Context that covers the values of this part and of those before, but none of a later part.
    pub seen: CausalContext,
    /// Whether there is a later part.
    pub more: bool,
}

impl Part {
    /// Usual size limit of a message: the default limit of a key's siblings, plus their metadata.
    pub const BYTES_MAX: usize = 17 << 20;

    /// Returns the part after those that `before` covers. It has as many values as fit into
    /// `bytes_max`, but at least one.
    #[must_use]
    pub fn after(state: State, before: &CausalContext, bytes_max: usize) -> Self {
        if before.is_empty() && Self::fits(&state, bytes_max) {
            return Self {
                seen: state.context().clone(),
                state,
                more: false,
            };
        }
        let part = state.part_after(before, bytes_max, bytes_in_message);
        let part = part.unwrap_or_default();
        let mut seen = before.clone();
        seen.merge(part.context());
        let is_last = *state.context() <= seen;
        #[cfg(feature = "planted-bugs")]
        if planted::is("page-covers-unread") {
            seen.merge(state.context());
        }
        Self {
            state: part,
            seen,
            more: !is_last,
        }
    }

    /// Returns whether all values of a state fit into `bytes_max`. O(values).
    #[must_use]
    pub fn fits(state: &State, bytes_max: usize) -> bool {
        let bytes = state.values().map(|(_, value)| bytes_in_message(value));
        bytes.fold(0, usize::saturating_add) <= bytes_max
    }
}

fn bytes_in_message(value: &Value) -> usize {
    let body = value.body.as_ref().map_or(0, Bytes::len);
    let content_type = value.content_type.as_ref().map_or(0, |text| text.len());
    body + content_type + BESIDE_BYTES
}

/// Upper bound of a value's dot, time and length fields.
const BESIDE_BYTES: usize = 128;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::strategies::state;

    proptest! {
        #[test]
        fn the_parts_of_a_state_have_each_value_once(state in state(), bytes_max in 0..600_usize) {
            let mut joined = State::new();
            let mut seen = CausalContext::new();
            let mut values = 0;
            loop {
                let part = Part::after(state.clone(), &seen, bytes_max);
                prop_assert!(part.state.len() <= 1 || Part::fits(&part.state, bytes_max));
                // A write with this context supersedes no value of a later part.
                let unseen = state.values().filter(|(dot, _)| !part.seen.covers(dot)).count();
                values += part.state.len();
                prop_assert_eq!(values + unseen, state.len());
                joined.join(part.state);
                seen = part.seen;
                if !part.more {
                    break;
                }
            }
            prop_assert_eq!(&seen, state.context());
            prop_assert_eq!(joined, state);
        }
    }
}
