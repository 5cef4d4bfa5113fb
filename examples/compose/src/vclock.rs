//! `dynamokv-vclock`: a write replaces exactly the values that its writer has seen.
//!
//! Writes that have not seen each other all stay, as *siblings*, until the application merges them.

use dynamokv_coordinator::{Bytes, Degrade, Error};
use dynamokv_storage::{Value, visible_values};
use dynamokv_vclock::{CausalContext, Siblings};

use crate::Node;

/// What a read has found.
pub struct Versions {
    /// No value if the key is absent, and several after concurrent writes.
    pub siblings: Vec<Bytes>,
    /// The writes that the read has seen. A write with this context replaces them.
    pub context: CausalContext,
    /// Whether too few owners have answered, so that acknowledged writes may be missing.
    pub is_degraded: bool,
}

impl Versions {
    /// Returns the values of a stored state, without the tombstones of deletes.
    pub fn of(state: &Siblings<Value>) -> Self {
        let values = visible_values(state).into_iter();
        Self {
            siblings: values.filter_map(|value| value.body.clone()).collect(),
            context: state.context().clone(),
            is_degraded: false,
        }
    }
}

impl Node {
    /// Reads a key, and replaces its siblings by the one value that `merge` makes of them.
    pub async fn update(
        &self,
        key: &str,
        merge: impl FnOnce(&[Bytes]) -> Bytes,
    ) -> Result<(), Error> {
        // A value that this read misses is not replaced: it stays as a sibling.
        let read = self.read(key, Degrade::Always).await?;
        let merged = merge(&read.siblings);
        self.put(key, Some(merged), read.context).await
    }
}
