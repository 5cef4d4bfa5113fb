//! `Client::stats` and `Client::ping`: the counters of a client and a health check, for monitoring.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use dynamokv_ring::Token;

use crate::prepare::Prepared;
use crate::retry::{Kind, Sent};
use crate::shared::Shared;
use crate::transport::Transport;
use crate::wire::Request;
use crate::{Client, Options, Result};

/// What a client has done since it connected, and its current view of the nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// Requests that were retried.
    pub retries: u64,
    /// Reads that were also sent to another replica because the first was slow.
    pub hedges: u64,
    /// Known nodes.
    pub nodes: usize,
    /// Nodes that failed and have not answered since; they are used only if no other is left.
    pub nodes_avoided: usize,
    /// Members whose address a node of another cluster has.
    pub nodes_foreign: usize,
    /// How often the client has followed its seeds to another cluster, as after a restore.
    pub cluster_changes: u64,
}

/// Counters of attempts.
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    retries: AtomicU64,
    hedges: AtomicU64,
}

impl Attempts {
    pub(crate) fn count(&self, sent: Sent) {
        let count = match sent {
            Sent::First | Sent::Again => return,
            Sent::Retry => &self.retries,
            Sent::Hedge => &self.hedges,
        };
        count.fetch_add(1, Relaxed);
    }
}

impl<T: Transport> Client<T> {
    /// Returns the statistics of this client and its clones. O(nodes).
    pub fn stats(&self) -> Stats {
        let Shared {
            attempts, state, ..
        } = &*self.shared;
        let topology = self.topology();
        let state = state.lock();
        let nodes = topology.nodes().iter();
        Stats {
            retries: attempts.retries.load(Relaxed),
            hedges: attempts.hedges.load(Relaxed),
            nodes: topology.nodes().len(),
            nodes_foreign: nodes
                .clone()
                .filter(|node| state.foreign.contains(&node.id))
                .count(),
            cluster_changes: state.cluster_changes,
            nodes_avoided: nodes
                .filter(|node| state.breakers.is_avoided(node.id))
                .count(),
        }
    }

    /// Checks that a node answers. Tries them one after the other, as for a read.
    ///
    /// # Errors
    /// Fails if no node answers. See [`Error`](crate::Error).
    pub async fn ping(&self) -> Result<()> {
        let random = self.shared.state.lock().random.u64(..);
        let prepared = Prepared {
            // Any node will do.
            token: Token(random),
            kind: Kind::Read,
            request: Request::Ping,
        };
        let options = Options {
            hedge: false,
            ..self.options.clone()
        };
        self.shared.call(prepared, &options).await.map(drop)
    }
}
