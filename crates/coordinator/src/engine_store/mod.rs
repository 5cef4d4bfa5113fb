//! Stores for the values and hints of the module [`replication`](crate::replication), on any
//! [`Engine`].
//!
//! ```
//! use std::collections::BTreeSet;
//! use std::sync::Arc;
//!
//! use dynamokv_coordinator::engine_store::{self, FAMILIES};
//! use dynamokv_coordinator::replication::{Config, Coordinator, FixedMembership, InProcess};
//! use dynamokv_coordinator::storage::MemoryEngine;
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let engine = Arc::new(MemoryEngine::new(FAMILIES));
//! let (values, hints) = engine_store::open::<String, BTreeSet<u32>>(engine)?;
//!
//! let members = FixedMembership::new("oslo", ["oslo"], 3)?;
//! let node = Coordinator::open(Config::default(), members, InProcess::new(), values, hints).await?;
//! node.rebalance().await?;
//!
//! node.put("primes", [2, 3].into()).await?;
//! assert_eq!(node.get("primes").await?, Some([2, 3].into()));
//! # Ok(())
//! # }
//! ```
//!
//! # Format 1
//!
//! Keys and values have the [encoding](crate::replication::outbox::encoding) of the outbox, so
//! equal keys must serialise equally.
//!
//! | family | key | value |
//! |---|---|---|
//! | `default` | a key | its value |
//! | `hints` | an id of 8 bytes, big-endian, then the receiver | key and value |
//! | `meta` | `replication/last-hint` | the greatest id |
//! | `meta` | `replication/ring` | the record of the ring |

mod disk;
mod hints;
mod values;

use std::sync::Arc;

use dynamokv_replication::SetupError;
use dynamokv_storage::{Batch, Engine, Family};

use self::disk::Disk;
pub use self::hints::HintStore;
pub use self::values::ValueStore;

/// The families with which the engine must be opened. No other store may use them.
pub const FAMILIES: [Family; 3] = [Family::DEFAULT, Family::HINTS, Family::META];

const RING: &[u8] = b"replication/ring";

/// Opens the two stores of a node. If the engine has lost synced writes, the next `rebalance`
/// refills it. If it finds damage later, requests for those keys fail on this node: start it with
/// an empty engine.
///
/// # Errors
/// [`SetupError::Store`] if the engine fails, or lacks one of the [`FAMILIES`].
pub fn open<K, V>(engine: Arc<dyn Engine>) -> Result<(ValueStore<K, V>, HintStore), SetupError> {
    let families = engine.families();
    if let Some(missing) = FAMILIES.iter().find(|family| !families.contains(family)) {
        let cause = format!("the engine lacks the family {missing}; open it with `FAMILIES`");
        return Err(SetupError::Store(cause.into()));
    }

    let disk = Arc::new(Disk::new(engine));
    let losses = disk.engine.losses();
    if disk.engine.lost_synced_writes() || !losses.is_empty() {
        // Entries that have lost their value fail each read and merge until they are deleted.
        let mut batch = Batch::new();
        // Without the record of its ring, the store counts as incomplete and is refilled.
        batch.delete(&Family::META, RING);
        for (family, key) in losses.into_iter().filter_map(|loss| loss.entry) {
            batch.delete(&family, key);
        }
        disk.commit(batch).map_err(SetupError::Store)?;
    }

    Ok((ValueStore::new(Arc::clone(&disk)), HintStore::new(disk)))
}
