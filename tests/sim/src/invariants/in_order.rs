//! "What I change or delete stays so, however late an attempt of my earlier write arrives."
//!
//! With right clocks, in a last-writer keyspace, a write that began after another was acknowledged
//! is never undone by an attempt of that one. A write with an unknown outcome has no place in that
//! order: it may take effect at any time.

use bytes::Bytes;

pub(crate) const NAME: &str = "in_order";

/// The writes of one key, each begun after the end of the one before. `None` is a delete.
#[derive(Debug, Default)]
pub(crate) struct Writes {
    pub(crate) acknowledged: Vec<Option<Bytes>>,
    pub(crate) unknown: Vec<Option<Bytes>>,
}

impl Writes {
    /// Returns whether the key may have these values when the cluster is at rest.
    pub(crate) fn may_end_as(&self, values: &[Bytes]) -> bool {
        let shown = values.first().cloned();
        let last = self.acknowledged.last().cloned().flatten();
        values.len() <= 1 && (shown == last || self.unknown.contains(&shown))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_write_or_an_unknown_one_may_stay() {
        let mut writes = Writes {
            acknowledged: vec![Some("login".into()), None],
            unknown: vec![Some("unknown".into())],
        };
        assert!(writes.may_end_as(&[]));
        assert!(writes.may_end_as(&["unknown".into()]));
        assert!(!writes.may_end_as(&["login".into()]));

        writes.acknowledged.push(Some("again".into()));
        assert!(writes.may_end_as(&["again".into()]));
        assert!(!writes.may_end_as(&[]));
    }
}
