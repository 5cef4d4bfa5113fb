//! The errors for a key of which no replica has a readable copy. Reads of such a key fail, until it
//! is written or deleted by a request that needs no read.

use dynamokv_coordinator::{Error, ErrorKind, View};
use dynamokv_proto::older_peers;
use dynamokv_ring::NodeId;
use dynamokv_storage::StateHash;
use dynamokv_vclock::{ActorId, CausalContext, Dot, Epoch};

/// Returns whether no other node has copies of the keys of this one.
pub(crate) fn has_only_copies(view: &View) -> bool {
    owners(view) < 2
}

fn owners(view: &View) -> usize {
    let ring = &view.current;
    ring.replication_factor().min(ring.members().len())
}

/// Returns the error for a lost key. `damage` is the error of the store.
pub(crate) fn error(node: NodeId, damage: &str) -> Error {
    // Cut off the store's advice to repair the record from another replica.
    let damage = older_peers::damage_in(damage).unwrap_or(damage);
    let message = format!(
        "{damage}, and no replica has a copy: write or delete the key (`dynamokv put`, \
         `dynamokv delete`, or any request with `replace`), or restore a snapshot"
    );
    Error::unnamed(node, ErrorKind::Damaged, message)
}

/// Turns the failure of a read into [`error`] if the records of all owners are damaged.
pub(crate) fn explain(view: &View, failure: Error) -> Error {
    let answers = failure.answers().iter();
    let damaged = answers.filter_map(|answer| Some((answer.node, older_peers::damage(answer)?)));

    match damaged.collect::<Vec<_>>().as_slice() {
        all @ [(node, reason), ..] if all.len() >= owners(view) => error(*node, reason),
        _ => failure,
    }
}

/// Turns [`error`] into the refusal of a write that depends on the lost value: nothing was done,
/// and a retry is of no use.
pub(crate) fn refusal(mut failure: Error) -> Error {
    if let Error::Reported { kind, .. } = &mut failure
        && *kind == ErrorKind::Damaged
    {
        *kind = ErrorKind::Precondition;
    }
    failure
}

/// Returns the context for the delete of a lost key. A delete needs one, and this one covers no
/// value that can still be read or written.
pub(crate) fn context(me: NodeId) -> CausalContext {
    let mut context = CausalContext::new();
    context.extend([Dot::new(ActorId::new(me.0, Epoch(0)), 1)]);
    context
}

/// Returns the hash by which a node lists a lost key, in place of that of its state. No other owner
/// has the same, so the copies never seem to agree.
pub(crate) fn hash(me: NodeId) -> StateHash {
    StateHash(me.0.into())
}

#[cfg(test)]
mod tests {
    use dynamokv_storage::{Damage, Error, ObjectKey};

    #[test]
    fn the_error_of_the_store_is_recognized() {
        let key = ObjectKey::new("default", "k").unwrap();
        let reason = Damage::Disk;
        let text = Error::Damaged { key, reason }.to_string();
        assert!(super::older_peers::damage_in(&text).is_some(), "{text}");
    }
}
