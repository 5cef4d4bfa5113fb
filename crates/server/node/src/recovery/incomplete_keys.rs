//! The worker that completes *incomplete* keys: those whose record was damaged when a write
//! replaced it, so that they may lack siblings. The node's copy of such a key counts in no read
//! until every other replica has sent what it has.

use std::time::Duration;

use dynamokv_coordinator::{Membership, Replica, View};
use dynamokv_handoff::repair::node::replace_damaged;
use dynamokv_handoff::repair::{Hints, Repair};
use dynamokv_register::Acceptor;
use dynamokv_storage::ObjectKey;

use super::lost_records::Mender;
use crate::base::Base;
use crate::base::view::ViewPublisher;
use crate::base::workers::{Ended, Worker};
use crate::local::problems::redaction::KeyName;

/// Interval between attempts. It also limits the wait of keys that became incomplete by a repair,
/// which does not wake this worker.
const RETRY: Duration = Duration::from_secs(1);

/// Completes such keys, and replaces lost records, for as long as the node runs.
pub(crate) async fn run(
    base: &Base,
    repair: &Repair,
    replica: &Replica<ViewPublisher, Hints>,
    acceptor: &Acceptor,
    worker: &Worker,
) -> Ended {
    // The mender replaces the records that the engine has lost, some in each step.
    let mut mender = Mender::default();
    loop {
        for key in base.store.incomplete_keys() {
            let view = base.cluster.view();
            let completed = match complete(repair, &view, &key).await {
                Ok(true) => base.store.mark_complete(&key).map_err(Into::into),
                Ok(false) => continue,
                Err(error) => Err(error),
            };
            match completed {
                Ok(()) => tracing::info!(%key, "damaged record complete again"),
                Err(error) => worker.failed(format_args!("{}: {error}", KeyName(&key))),
            }
        }

        let goes_on = mender.step(base, repair, acceptor, worker).await;
        let pause = if goes_on { Duration::ZERO } else { RETRY };
        worker.rest_until(replica.damage_replaced(), pause).await;
    }
}

/// Returns whether nothing is missing any more.
async fn complete(repair: &Repair, view: &View, key: &ObjectKey) -> Result<bool, crate::Error> {
    // No read counts this node's copy of a key that it does not own.
    if !view.stores(view.me, key.token()) {
        return Ok(true);
    }
    // This fetches the copies of the other replicas, and returns whether all have answered.
    Ok(replace_damaged(repair, view, std::slice::from_ref(key)).await?)
}
