//! Completes keys whose record was damaged when a write replaced it. The node's copy of such a key
//! counts in no read until every other owner has sent what it has.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::{Membership, View};
use dynamokv_storage::ObjectKey;

use crate::hints::damage;
use crate::node::core::NodeCore;
use crate::transport::Transport;

/// Pause after an owner has not answered. Also finds keys that repairs have replaced.
const RETRY: Duration = Duration::from_secs(1);

/// Completes such keys for as long as the node runs.
pub(crate) async fn run<T: Transport>(core: Arc<NodeCore<T>>) {
    loop {
        for key in core.store.incomplete_keys() {
            let view = core.cluster.view();
            let completed = match complete(&core, &view, &key).await {
                Ok(true) => core.store.mark_complete(&key).map_err(Into::into),
                Ok(false) => continue,
                Err(error) => Err(error),
            };
            match completed {
                Ok(()) => tracing::info!(%key, "damaged record complete again"),
                Err(error) => tracing::warn!(%key, %error, "damaged record not completed"),
            }
        }
        tokio::select! {
            biased;
            () = core.replica.damage_replaced() => {}
            () = tokio::time::sleep(RETRY) => {}
        }
    }
}

/// Returns whether nothing is missing any more.
async fn complete<T: Transport>(
    core: &NodeCore<T>,
    view: &View,
    key: &ObjectKey,
) -> Result<bool, crate::Error> {
    // What others own is not read here.
    if !view.stores(core.me, key.token()) {
        return Ok(true);
    }
    damage::replace(core, view, std::slice::from_ref(key)).await
}
