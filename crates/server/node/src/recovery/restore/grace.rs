//! Keeps `tombstone-grace-s` with the data, for commands such as `dynamokv restore`, which have no
//! settings of the node. They refuse data that is older than this time.

use dynamokv_storage::{Batch, Engine, ObjectStore};

use super::Restore;
use crate::{Error, NodeConfig};

/// Key in the store's metadata for the seconds, as a big-endian number. Missing while the setting
/// has only had its default.
const GRACE: &str = "cluster/tombstone-grace";

/// Saves the setting if it has changed. Not synced: the next liveness record is.
pub(crate) fn save(store: &ObjectStore, config: &NodeConfig) -> Result<(), Error> {
    let grace_s = config.tombstone_grace_s;
    if Restore::saved_grace_s(store.engine().as_ref()) != grace_s {
        let mut batch = Batch::new();
        ObjectStore::stage_meta(&mut batch, GRACE, grace_s.to_be_bytes());
        store.write(batch)?;
    }
    Ok(())
}

impl Restore {
    /// Returns the `tombstone-grace-s` with which the node of a store has last run, or the default
    /// if the store does not tell.
    #[doc(hidden)]
    pub fn saved_grace_s(engine: &dyn Engine) -> u64 {
        let saved = ObjectStore::meta_in(engine, GRACE).ok().flatten();
        match saved.and_then(|bytes| bytes.as_ref().try_into().ok()) {
            Some(bytes) => u64::from_be_bytes(bytes),
            None => NodeConfig::default().tombstone_grace_s,
        }
    }
}
