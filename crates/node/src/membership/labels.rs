//! Keeps control characters out of the names that a node brings into a cluster, where they could
//! pass for lines of output or of the log.
//!
//! Earlier releases took such names. A node that has one in use must start unchanged: another zone
//! would move its data, and another `cluster` would part it from its peers.

use dynamokv_storage::ObjectStore;

use crate::base::{joiner_copies, saved_state};
use crate::{ConfigError, Error, NodeConfig};

/// Refuses such a name on a node that has neither a cluster nor data, and warns of it on any other.
pub(crate) fn check(config: &NodeConfig, store: &ObjectStore) -> Result<(), Error> {
    // A node that joins has no choice of `cluster`.
    let cluster =
        (config.founds() && config.seeds.is_empty()).then_some(("cluster", &config.cluster));
    let labels = [("zone", &config.zone), ("name", &config.name)];

    for (setting, value) in labels.into_iter().chain(cluster) {
        if !value.contains(char::is_control) {
            continue;
        }
        if saved_state::load(store)?.facts.is_none() && !joiner_copies::has_records(store)? {
            let reason = format!("is {value:?}, but may have no control character; remove it");
            return Err(ConfigError::new(setting, reason).into());
        }
        tracing::warn!(setting, ?value, "control character in setting");
    }
    Ok(())
}
