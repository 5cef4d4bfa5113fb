//! Probes of avoided nodes, so that no request of the caller has to find out whether one is back.

use std::sync::{Arc, Weak};
use std::time::Duration;

use dynamokv_proto::pb;
use dynamokv_ring::NodeId;

use crate::shared::Shared;
use crate::transport::{Cause, Request, Transport};

impl<T: Transport> Shared<T> {
    /// Avoids a node that a request did not reach, until it answers a probe. Its address may have
    /// changed, so the topology is refreshed.
    pub(crate) fn note_unreachable(self: &Arc<Self>, node: NodeId) {
        let pause = self.state.lock().health.failed(node);
        if let Some(pause) = pause {
            tokio::spawn(probe_while_avoided(Arc::downgrade(self), node, pause));
        }
        self.stale.notify_one();
    }

    /// Returns whether the node needs another probe.
    async fn probe(&self, node: NodeId) -> bool {
        if !self.state.lock().health.is_avoided(node) {
            return false;
        }
        let topology = self.topology();
        let Some(member) = topology.node(node) else {
            self.state.lock().health.keep(|other| other != node);
            return false;
        };
        let known = Some(topology.version());
        let request = Request::Topology(pb::TopologyRequest { known });
        let asked = self.ask(node, &member.address, request, self.config.attempt_timeout);
        let is_silent = asked
            .await
            .is_err_and(|failed| !matches!(failed.cause, Cause::Said(_)));
        if !is_silent {
            self.state.lock().health.probed(node);
        }
        is_silent
    }
}

async fn probe_while_avoided<T: Transport>(client: Weak<Shared<T>>, node: NodeId, pause: Duration) {
    tokio::time::sleep(pause).await;
    while let Some(shared) = client.upgrade() {
        if !shared.probe(node).await {
            return;
        }
        drop(shared);
        tokio::time::sleep(PROBE_PAUSE).await;
    }
}

const PROBE_PAUSE: Duration = Duration::from_millis(500);
