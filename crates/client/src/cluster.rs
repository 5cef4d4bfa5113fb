//! Keeps a client with one cluster, although nodes of others may take over its addresses.
//!
//! Each call is bound to the cluster in which it began. Its requests name that cluster, and a node
//! of another one refuses them. [`Transport`] has no argument for the id, so it goes with the task.
//!
//! Invariant: no attempt of a call names another cluster than its first.

use std::time::Duration;

use dynamokv_api::cluster_id::{self, CLUSTER_HEADER};
use dynamokv_api::{ErrorKind, Failure, Reason};
use dynamokv_ring::NodeId;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

use crate::shared::Shared;
use crate::transport::{AttemptError, Transport};

tokio::task_local! {
    /// The id of the cluster for which the requests of this task are meant.
    pub(crate) static CLUSTER: u64;
}

/// The last time at which the client has changed from one cluster to another.
#[derive(Clone, Copy)]
pub(crate) struct ClusterChange {
    pub(crate) from: u64,
    pub(crate) at: Instant,
}

/// Returns the cluster for which the requests of this task are meant; 0 if any will do.
pub(crate) fn current() -> u64 {
    CLUSTER.try_with(|id| *id).unwrap_or(0)
}

/// Names the cluster of the present call in the metadata of its request.
#[doc(hidden)]
pub fn attach_cluster_id(metadata: &mut MetadataMap) {
    let id = current();
    if id != 0
        && let Ok(id) = cluster_id::format(id).try_into()
    {
        metadata.insert(CLUSTER_HEADER, id);
    }
}

pub(crate) fn report_foreign(address: &str) {
    tracing::warn!("a node of another cluster runs at {address}, and is not used");
}

pub(crate) fn report_doubt(seed: &str, seeds: usize) {
    tracing::warn!(
        "most of the {seeds} given nodes do not answer for the cluster at {seed}; check that it \
         is the right one"
    );
}

/// Returns the error of a call that began before the client changed its cluster.
pub(crate) fn left_behind(may_be_applied: bool) -> AttemptError {
    let failure = if may_be_applied {
        let message = "the client has changed to another cluster, and the former one may have \
            applied the write; read the key before you write it again";
        Failure::new(ErrorKind::Unknown, Reason::Forgotten, message)
    } else {
        let message = "the client has changed to another cluster during the call; call again";
        Failure::new(ErrorKind::NotApplied, Reason::Unavailable, message)
    };
    AttemptError::said(failure, None)
}

impl<T: Transport> Shared<T> {
    pub(crate) fn cluster_id(&self) -> u64 {
        self.topology.lock().cluster_id()
    }

    /// Returns the cluster in which a retried write began, `age` ago. That is the former one if the
    /// client has changed clusters since.
    pub(crate) fn cluster_of_retry(&self, age: Duration) -> u64 {
        let change = self.state.lock().cluster_change;
        let later = change.filter(|change| change.at.elapsed() < age);
        later.map_or_else(|| self.cluster_id(), |change| change.from)
    }

    /// Records whether a node of another cluster has the address of a member, and reports it once.
    pub(crate) fn note_foreign(&self, node: NodeId, is_foreign: bool) {
        if !is_foreign {
            self.state.lock().foreign.remove(&node);
            return;
        }

        let topology = self.topology();
        if let Some(member) = topology.node(node)
            && self.state.lock().foreign.insert(node)
        {
            report_foreign(&member.address);
        }
    }

    /// Records that the client has left the cluster `from`, and reports it.
    pub(crate) fn note_cluster_change(&self, from: u64, to: u64) {
        let at = Instant::now();
        // What the client knew of the former cluster's clock does not hold for the new one.
        self.clock.set(0, at);

        let mut state = self.state.lock();
        state.cluster_change = Some(ClusterChange { from, at });
        state.cluster_changes += 1;
        state.foreign.clear();
        tracing::warn!("changed from cluster {from:016x} to {to:016x}, which the seeds now name");
    }
}
