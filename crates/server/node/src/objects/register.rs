//! The replies of linearizable keys (*registers*), and their conversion into those of ordinary
//! keys.
//!
//! Such a key has a version, and no version vector. But each response has a context, and each value
//! a clock, so a *dot*, the name of a write in such a clock, is made up for them when a reply
//! leaves the node.

use dynamokv_api::versions::{ABSENT, REGISTER};
use dynamokv_coordinator::{Answer, GetReply, PutReply};
use dynamokv_ring::NodeId;
use dynamokv_storage::{State, Value};
use dynamokv_vclock::{CausalContext, Dot};

/// Returns the dot that stands for a version in replies for a linearizable keyspace.
fn version_dot(version: u64) -> Dot {
    // Counters begin at 1. A key without a version has no value either.
    Dot::new(REGISTER, version.max(1))
}

/// The content of a linearizable key.
#[derive(Debug)]
pub struct Versioned {
    /// The version of the last write or delete; 0 if there was none.
    pub version: u64,
    /// The value; a tombstone if the key does not exist.
    pub value: Value,
}

impl Versioned {
    /// Returns the content in the form in which an ordinary key is shown.
    pub fn into_state(self) -> State {
        // The dot `ABSENT` marks the context of a key without a value.
        let marks = match self.value.is_tombstone() {
            true => ABSENT.into(),
            false => CausalContext::new(),
        };
        State::delta(version_dot(self.version), self.value, &marks)
    }
}

/// What a read of a linearizable key has found, or a write has left.
#[derive(Debug)]
pub struct RegisterReply {
    /// The value and its version.
    pub content: Versioned,
    /// The answers of the owners.
    pub answers: Vec<Answer>,
    /// The node that asked them.
    pub proposer: NodeId,
}

impl RegisterReply {
    /// Returns the reply in the form of a read of an ordinary key.
    pub fn into_get(self) -> GetReply {
        GetReply {
            state: self.content.into_state(),
            answers: self.answers,
            coordinator: self.proposer,
        }
    }

    /// Returns the reply in the form of a write of an ordinary key.
    pub fn into_put(self, shows_value: bool) -> PutReply {
        let state = self.content.into_state();
        PutReply {
            context: state.context().clone(),
            state: shows_value.then_some(state),
            answers: self.answers,
            coordinator: self.proposer,
        }
    }
}
