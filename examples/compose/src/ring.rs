//! `dynamokv-ring`: the members determine the ring, and the ring the owners of each key.
//!
//! A request is routed by a [`View`]: a snapshot of the ring, of the next ring during a change, and
//! of the live nodes. A node that is down stays in the ring, so a failure moves no data.

use std::sync::Arc;

use dynamokv_coordinator::{Fence, Membership, View};
use dynamokv_gossip::{ClusterFacts, GossipHandle, StageMark};
use dynamokv_ring::NodeId;
use dynamokv_rpc::ClusterRings;
use tokio::sync::watch;

use crate::{Result, now};

/// The latest view of this node.
pub(crate) struct Routing {
    view: watch::Sender<Arc<View>>,
    gossip: GossipHandle,
}

impl Routing {
    pub(crate) fn new(gossip: GossipHandle) -> Result<Self> {
        let me = gossip.with(|gossip| gossip.id());
        let no_cluster = ClusterRings::of(None)?.view(me, None);
        let view = watch::Sender::new(Arc::new(no_cluster));
        Ok(Self { view, gossip })
    }

    /// Begins a phase in which requests use the rings of `facts`, as the stage of `mark` demands.
    pub(crate) fn route_by(&self, facts: &ClusterFacts, mark: Option<StageMark>) -> Result<()> {
        let rings = ClusterRings::of(Some(facts))?;
        self.view.send_modify(|view| {
            *view = Arc::new(View {
                phase: view.phase + 1,
                live: view.live.clone(),
                ..rings.view(view.me, mark)
            });
        });
        Ok(())
    }

    /// Subscribes to the views from now on.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<View>> {
        self.view.subscribe()
    }

    /// Completes when the view meets a condition.
    pub(crate) async fn until(&self, holds: impl Fn(&View) -> bool) {
        // The wait fails only without a sender, and `self` has it.
        let _ = self.subscribe().wait_for(|view| holds(view)).await;
    }
}

impl Membership for Routing {
    fn view(&self) -> Arc<View> {
        self.view.borrow().clone()
    }

    /// Failed requests show a crash sooner than missing heartbeats do.
    fn report(&self, node: NodeId, reached: bool) {
        self.gossip.with(|gossip| match reached {
            true => gossip.report_success(node, now()),
            false => gossip.report_failure(node, now()),
        });
    }

    async fn catch_up(&self, _with: NodeId, stale: Fence) {
        self.gossip.gossip_now();
        self.until(|view| view.fence != stale).await;
    }
}

/// Copies the verdicts of the failure detector into the view.
pub(crate) async fn follow_liveness(routing: Arc<Routing>) {
    let Routing { view, gossip } = routing.as_ref();
    let mut news = gossip.version();
    news.mark_changed();

    while news.changed().await.is_ok() {
        let live = gossip.with(|gossip| gossip.live().collect());
        view.send_modify(|view| Arc::make_mut(view).live = Arc::new(live));
    }
}
