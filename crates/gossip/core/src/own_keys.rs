//! The keys of a node's gossiped state that the protocol itself uses. They have a reserved prefix,
//! so that they cannot collide with the keys that the application sets.

use crate::{Error, Result};

/// Key that a node sets, to any value, when its process is about to end. It counts as down at once.
pub const KEY_STOPPING: &str = "\0gossip:stopping";
/// Key of a node's latest [collection](crate::collection) of deleted keys.
pub(crate) const KEY_COLLECTED: &str = "\0gossip:collected";
/// Key under which a delta tells for how many milliseconds its node has been silent. It is no part
/// of a state. Its version is 0, so earlier releases never pass it on.
pub(crate) const KEY_SILENCE: &str = "\0gossip:silence";

/// Returns whether the key is one of gossip itself.
pub(crate) fn is_own(key: &str) -> bool {
    key.starts_with(PREFIX)
}

/// Refuses a key that only gossip itself may set.
pub(crate) fn check_settable(key: &str) -> Result<()> {
    if is_own(key) && key != KEY_STOPPING {
        return Err(Error::malformed("key (its prefix is reserved)", key));
    }
    Ok(())
}

/// Returns the name of a key on the wire, and the reverse. Earlier releases announce a stop under
/// the plain word, so that word and [`KEY_STOPPING`] change places.
pub(crate) fn swap_for_wire(key: &str) -> &str {
    match key {
        KEY_STOPPING => STOPPING_ON_WIRE,
        STOPPING_ON_WIRE => KEY_STOPPING,
        key => key,
    }
}

const PREFIX: &str = "\0gossip:";
const STOPPING_ON_WIRE: &str = "stopping";
