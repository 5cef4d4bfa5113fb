//! Resolvers merge siblings when a key is read.

use crate::{NewValue, Value};

/// Merges concurrent values into one. The reader gets the result; it is stored when the reader
/// writes it back.
///
/// The result should not depend on the order of the values, and merging a result again should not
/// change it. Otherwise two clients that merge at the same time create siblings again.
pub trait Resolver: Send + Sync + 'static {
    /// Returns the merged value of two or more siblings; `None` keeps them.
    fn resolve(&self, siblings: &[Value]) -> Option<NewValue>;

    /// Returns whether it chooses one sibling and loses the others. An
    /// [update](crate::Client::modify) then needs a read that is not degraded.
    fn discards_siblings(&self) -> bool {
        false
    }
}

/// Keeps all siblings, so that the application merges them. The default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeepSiblings;

impl Resolver for KeepSiblings {
    fn resolve(&self, _: &[Value]) -> Option<NewValue> {
        None
    }
}

/// Keeps the last write by the clocks of the coordinators; of equal times, the greater bytes. **The
/// other writes are lost**: use it for values that are replaced as a whole, when any of the
/// concurrent ones is acceptable.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LastWriter;

impl Resolver for LastWriter {
    fn resolve(&self, siblings: &[Value]) -> Option<NewValue> {
        let last = siblings
            .iter()
            .max_by_key(|value| (value.time, &value.bytes, &value.content_type));
        last.cloned().map(NewValue::from)
    }

    fn discards_siblings(&self) -> bool {
        true
    }
}

/// Any function with this signature is a resolver.
impl<F: Fn(&[Value]) -> Option<NewValue> + Send + Sync + 'static> Resolver for F {
    fn resolve(&self, siblings: &[Value]) -> Option<NewValue> {
        self(siblings)
    }
}

/// Returns the values for the reader: all, or the merged one with the time and expiry of the
/// latest.
pub(crate) fn resolve_siblings(resolver: &dyn Resolver, values: Vec<Value>) -> Vec<Value> {
    if values.len() < 2 {
        return values;
    }
    let Some(resolved) = resolver.resolve(&values) else {
        return values;
    };
    let latest = values.into_iter().max_by_key(|value| value.time);
    let merged = latest.map(|mut latest| {
        latest.bytes = resolved.bytes;
        latest.content_type = resolved.content_type;
        latest
    });
    merged.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use dynamokv_vclock::HybridTime;
    use proptest::prelude::*;

    use super::*;

    fn value(time: u64, bytes: Vec<u8>) -> Value {
        Value::new(bytes.into(), HybridTime(time), String::new())
    }

    fn values() -> impl Strategy<Value = Vec<Value>> {
        let value = (0..4_u64, prop::collection::vec(any::<u8>(), 0..2))
            .prop_map(|(time, bytes)| value(time, bytes));
        prop::collection::vec(value, 0..6)
    }

    proptest! {
        #[test]
        fn the_last_writer_does_not_depend_on_the_order(values in values(), turn in 0..6_usize) {
            let mut turned = values.clone();
            turned.rotate_left(turn % values.len().max(1));
            let resolved = resolve_siblings(&LastWriter, values.clone());
            let again = resolve_siblings(&LastWriter, turned);
            prop_assert_eq!(&resolved, &again);
            prop_assert_eq!(resolved.len(), values.len().min(1));
            for last in resolved {
                prop_assert!(values.iter().all(|value| (value.time, &value.bytes) <= (last.time, &last.bytes)));
            }
        }

        #[test]
        fn kept_siblings_are_unchanged(values in values()) {
            prop_assert_eq!(resolve_siblings(&KeepSiblings, values.clone()), values);
        }
    }

    #[test]
    fn a_function_is_called_only_for_siblings() {
        let all = |siblings: &[Value]| {
            let bodies: Vec<&[u8]> = siblings.iter().map(|value| value.bytes.as_ref()).collect();
            Some(NewValue::new(bodies.concat()))
        };
        let merged = resolve_siblings(&all, vec![value(7, b"a".to_vec()), value(3, b"b".to_vec())]);
        assert_eq!(merged, [value(7, b"ab".to_vec())]);
        let single = vec![value(1, b"a".to_vec())];
        assert_eq!(resolve_siblings(&all, single.clone()), single);
    }
}
