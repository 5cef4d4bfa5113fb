//! The [`View`] by which a store routes: the rings that the present stage of a membership change
//! calls for, and the nodes that gossip counts as live.
//!
//! A node that is down stays in the ring, so a failure moves no data.
//!
//! A node's *mark* is the last stage of a membership change that it has entered. Each change of the
//! routing begins a new *phase*, so that a stage can wait for the requests of earlier phases to
//! end.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::sync::Arc;

use dynamokv_coordinator::{Fence, Membership, View};
use dynamokv_gossip::{Error, GossipHandle, RingState, StageMark};
use dynamokv_ring::NodeId;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::ClusterRings;
use crate::repair::{Event, Host, Task};

/// The [`Membership`] of a [`Store`](super::Store).
pub struct Routing {
    view: watch::Sender<Arc<View>>,
    gossip: GossipHandle,
    /// The step of repair that fails again and again, for each node with which one does.
    stuck: Mutex<BTreeMap<NodeId, String>>,
}

/// Returns R and W in a ring that keeps this number of copies.
pub(super) fn majority(copies: usize) -> NonZeroUsize {
    NonZeroUsize::MIN.saturating_add(copies / 2)
}

impl Routing {
    pub(super) fn new(gossip: GossipHandle) -> Result<Self, Error> {
        let me = gossip.with(|gossip| gossip.id());
        let no_cluster = ClusterRings::of(None)?.view(me, None);
        let view = watch::Sender::new(Arc::new(no_cluster));
        Ok(Self {
            view,
            gossip,
            stuck: Mutex::default(),
        })
    }

    /// Begins a phase in which requests use the rings of `ring_state`, as the stage of `mark`
    /// demands. Without a ring state, the node refuses all requests, also those of other nodes.
    pub(super) fn route_by(
        &self,
        ring_state: Option<&RingState>,
        mark: Option<StageMark>,
    ) -> Result<(), Error> {
        let rings = ClusterRings::of(ring_state)?;
        self.view.send_modify(|view| {
            *view = Arc::new(View {
                phase: view.phase + 1,
                live: view.live.clone(),
                ..rings.view(view.me, mark)
            });
        });
        Ok(())
    }

    /// Describes a step of repair that keeps failing with a live node, such as for a full disk.
    pub(super) fn trouble(&self) -> Option<String> {
        let live = self.view().live.clone();
        let stuck = self.stuck.lock();
        let (node, reason) = stuck.iter().find(|(node, _)| live.contains(node))?;
        Some(format!("A step with node {node} keeps failing: {reason}"))
    }

    /// Completes when the view meets a condition.
    pub(super) async fn until(&self, holds: impl Fn(&View) -> bool) {
        // The wait fails only without a sender, and `self` has it.
        let _ = self.view.subscribe().wait_for(|view| holds(view)).await;
    }

    /// Copies the nodes that the failure detector counts as live into the view, for as long as it
    /// is polled.
    pub(super) async fn follow_liveness(self: Arc<Self>) {
        let mut news = self.gossip.version();
        // This makes the first iteration run at once.
        news.mark_changed();

        while news.changed().await.is_ok() {
            let live = Arc::new(self.gossip.with(|gossip| gossip.live().collect()));
            self.view
                .send_modify(|view| Arc::make_mut(view).live = live);
        }
    }
}

impl Membership for Routing {
    fn view(&self) -> Arc<View> {
        self.view.borrow().clone()
    }

    fn read_quorum(&self, copies: usize) -> Option<NonZeroUsize> {
        Some(majority(copies))
    }

    fn write_quorum(&self, copies: usize) -> Option<NonZeroUsize> {
        Some(majority(copies))
    }

    /// Failed requests show a crash sooner than missing heartbeats do.
    fn report(&self, node: NodeId, reached: bool) {
        let now = Instant::now().into_std();
        self.gossip.with(|gossip| match reached {
            true => gossip.report_success(node, now),
            false => gossip.report_failure(node, now),
        });
    }

    /// A peer has refused a request since this node's view, named by `stale`, is outdated. This
    /// gossips at once, and waits for a newer one.
    async fn catch_up(&self, _with: NodeId, stale: Fence) {
        self.gossip.gossip_now();
        self.until(|view| view.fence != stale).await;
    }
}

impl Host for Routing {
    fn changed(&self) -> BoxFuture<'static, ()> {
        let mut views = self.view.subscribe();
        Box::pin(async move { drop(views.changed().await) })
    }

    fn removals(&self) -> BTreeSet<NodeId> {
        self.gossip.with(|gossip| gossip.removals())
    }

    fn report(&self, task: Task, event: Event<'_>) {
        event.log(task);
        match event {
            Event::Stuck { node, reason, .. } => {
                drop(self.stuck.lock().insert(node, reason.to_owned()))
            }
            Event::Unstuck { node } => drop(self.stuck.lock().remove(&node)),
            _ => {}
        }
    }
}
