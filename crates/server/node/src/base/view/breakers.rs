//! The circuit breakers of this node, one for each peer, which its requests share.
//!
//! Requests avoid a peer that has failed or is suspected, until a *probe* finds it healthy. The
//! breakers only ask for probes, and `cluster::probes` sends them.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dynamokv_coordinator::quorum::{Breakers, PeerHealth};
use dynamokv_ring::NodeId;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use tokio::time::Instant;

/// [`Breakers`] behind a lock, and the probes that they ask for.
#[derive(Default)]
pub(crate) struct SharedBreakers {
    breakers: RwLock<Breakers>,
    /// Spares requests the lock while all peers are healthy.
    avoids_any: AtomicBool,
    /// The probes that no task has taken yet, each with its pause.
    wanted: Mutex<Vec<(NodeId, Duration)>>,
    is_wanted: Notify,
}

impl SharedBreakers {
    #[inline]
    pub(crate) fn health(&self, peer: NodeId) -> PeerHealth {
        if self.avoids_any.load(Relaxed) {
            self.breakers.read().health(peer)
        } else {
            PeerHealth::Healthy
        }
    }

    pub(crate) fn failed(&self, peer: NodeId) {
        self.update(peer, |breakers, now| breakers.failed(peer, now));
    }

    pub(crate) fn suspect(&self, peer: NodeId) {
        self.update(peer, |breakers, now| breakers.suspect(peer, now));
    }

    pub(crate) fn probed(&self, peer: NodeId, found: PeerHealth) {
        self.update(peer, |breakers, now| breakers.probed(peer, found, now));
    }

    pub(crate) fn forget(&self, peer: NodeId) {
        self.update(peer, |breakers, _| {
            breakers.forget(peer);
            None
        });
    }

    /// Waits until peers need probes. Returns them, each with the pause before its probe.
    pub(crate) async fn wanted_probes(&self) -> Vec<(NodeId, Duration)> {
        self.is_wanted.notified().await;
        std::mem::take(&mut self.wanted.lock())
    }

    fn update(
        &self,
        peer: NodeId,
        change: impl FnOnce(&mut Breakers, std::time::Instant) -> Option<Duration>,
    ) {
        let mut breakers = self.breakers.write();
        let pause = change(&mut breakers, Instant::now().into_std());
        self.avoids_any.store(breakers.avoids_any(), Relaxed);
        drop(breakers);

        if let Some(pause) = pause {
            self.wanted.lock().push((peer, pause));
            self.is_wanted.notify_one();
        }
    }
}
