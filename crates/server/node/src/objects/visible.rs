//! Converts the values and the context of a stored key into the form that clients get. Each value
//! is shown with its *dot*, the unique name of the write that made it.

use bytes::Bytes;
use dynamokv_storage::{ObjectKey, State, Value, visible_values};
use dynamokv_vclock::{CausalContext, ContextToken, Dot};

/// Returns the values that a reader gets: no tombstones, and equal values once.
pub fn shown_values(state: &State) -> Vec<dynamokv_api::Value> {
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

    let mut shown = Vec::with_capacity(state.len());
    if state.len() == 1 {
        let only = state.values().map(|(_, value)| value);
        shown.extend(only.filter(|value| !value.is_tombstone()).filter_map(show));
    } else {
        shown.extend(visible_values(state).into_iter().filter_map(show));
    }
    shown
}

/// Formats a dot as `NODE.EPOCH@COUNTER`, like `to_string` but in a fifth of its time: each value
/// that is read has such a text.
fn text_of(dot: &Dot) -> String {
    // Filled from the end. The longest dot has 16 + 1 + 16 + 1 + 20 characters.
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

/// Returns a context as a token that is valid for this key alone.
pub fn seal(context: &CausalContext, key: &ObjectKey) -> Bytes {
    let (keyspace, key) = key.name();
    ContextToken::seal(context, keyspace.as_bytes(), &key).into()
}

#[cfg(test)]
mod tests {
    use dynamokv_vclock::{ActorId, Epoch};

    use super::*;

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
}
