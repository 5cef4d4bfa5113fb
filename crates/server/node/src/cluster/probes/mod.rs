//! Probes the peers whose circuit breakers ask for that, so that no client waits to find out
//! whether one is healthy. [`self_test`] answers such probes.
//!
//! Requests avoid a peer after a failure. A *probe* then asks that peer for its health, and the
//! answer decides whether it stays avoided. `reach` checks whether this node reaches enough
//! members.

pub(crate) mod reach;
pub(crate) mod self_test;

use std::pin::pin;
use std::time::Duration;

use dynamokv_coordinator::quorum::PeerHealth;
use dynamokv_coordinator::replication::Config;
use dynamokv_coordinator::{Membership, ReplicaError};
use dynamokv_ring::NodeId;
use futures_util::stream::{FuturesUnordered, StreamExt};
use prost::Message;
use tokio::time::{sleep, timeout};

use crate::base::Base;
use crate::base::peer_request::{PeerRequest, peer_request};
use crate::base::workers::{Ended, Worker};
use crate::local::problems::Kind;

/// Shortest timeout of a probe. An operator may set `slow-ms` below the time of a healthy sync, to
/// hedge reads early.
const TIMEOUT_MIN: Duration = Duration::from_millis(100);

peer_request! {
    /// Probes the health of a peer.
    8: ProbeHealth(() as message) -> Health
}

#[derive(Message)]
pub(crate) struct Health {
    /// What impairs the peer, for operators.
    #[prost(string, optional, tag = "1")]
    pub(crate) impairment: Option<String>,
}

/// Returns the time that a probe allows for the disk, and again for the network.
fn probe_timeout(base: &Base) -> Duration {
    Duration::from_millis(base.config.slow_ms).max(TIMEOUT_MIN)
}

/// Probes for as long as the node runs.
pub(crate) async fn run(base: &Base, worker: &Worker) -> Ended {
    let mut probes = FuturesUnordered::new();
    loop {
        let _idle = worker.resting();
        tokio::select! {
            biased;
            wanted = base.cluster.breakers.wanted_probes() => {
                probes.extend(wanted.into_iter().map(|(peer, pause)| probe(base, peer, pause)));
            }
            Some(()) = probes.next() => worker.did(1, "probes"),
        }
    }
}

async fn probe(base: &Base, peer: NodeId, pause: Duration) {
    sleep(pause).await;
    if !await_live(base, peer).await {
        base.problems.clear(Kind::Avoided, peer);
        return base.cluster.breakers.forget(peer);
    }

    let fault = match ask(base, peer).await.map(|health| health.impairment) {
        Ok(Some(impairment)) => Some((PeerHealth::Impaired, impairment)),
        // An earlier release does not know this peer request.
        Ok(None) | Err(ReplicaError::Failed(_)) => None,
        Err(error) => Some((PeerHealth::Unreachable, error.to_string())),
    };
    match &fault {
        Some((_, reason)) => base.problems.set(Kind::Avoided, peer, reason),
        None => base.problems.clear(Kind::Avoided, peer),
    }

    let found = fault.map_or(PeerHealth::Healthy, |(found, _)| found);
    base.cluster.breakers.probed(peer, found);
}

/// Waits while a member is down. Returns false if the peer is no member.
async fn await_live(base: &Base, peer: NodeId) -> bool {
    let mut changes = base.cluster.changes();
    loop {
        let view = base.cluster.view();
        if view.live.contains(&peer) || !view.has_member(peer) {
            return view.has_member(peer);
        }

        // A member that is down has a problem of another kind.
        base.problems.clear(Kind::Avoided, peer);
        changes.changed().await;
    }
}

/// Returns what impairs a peer. A late peer is avoided at once, but has the time of a request
/// before it counts as unreachable: that decides whether this node is ready.
async fn ask(base: &Base, peer: NodeId) -> Result<Health, ReplicaError> {
    let limit = Duration::from_millis(base.config.timeout_ms);
    // A probe allows its timeout once for the disk and once for the network, and more across zones.
    let late = match base.cluster.view().shares_zone(peer) {
        true => probe_timeout(base) * 2,
        false => probe_timeout(base) * Config::FAR_FACTOR,
    };

    let mut answer = pin!(ProbeHealth(()).ask(base, peer, limit.max(late)));
    if let Ok(answer) = timeout(late, &mut answer).await {
        return answer;
    }

    base.cluster.breakers.failed(peer);
    answer.await
}
