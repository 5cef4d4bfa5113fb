//! Builds the [`View`] by which this node routes requests: the rings, and which nodes are live. It
//! follows gossip and this node's stage in the open membership change.
//!
//! During a membership change there are two rings, the current and the next one. A *mark* names the
//! stage that this node has reached in the change. The *fence* of a view tells other nodes how far
//! this one is; `fences` explains it, with lags and seals. The *phase* is a number that grows with
//! each view. *Forgotten* partitions are those that await a refill.
//!
//! `planted::is` enables a deliberate bug in tests, and is false otherwise.

mod breakers;
mod fences;
mod notifier;
mod report_throttle;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use dynamokv_api::NodeNames;
use dynamokv_coordinator::quorum::PeerHealth;
use dynamokv_coordinator::{Fence, Membership, View};
use dynamokv_gossip::{Gossip, GossipHandle, KEY_RECOVERING, RingState, Stage, StageMark};
use dynamokv_handoff::repair::node::OwnPartitionsCache;
use dynamokv_handoff::store::ClusterRings;
use dynamokv_ring::{NodeId, PartitionId, Placement};
use dynamokv_storage::planted;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::base::view::breakers::SharedBreakers;
use crate::base::view::notifier::{ViewNotifier, ViewSubscriber};
use crate::base::view::report_throttle::ReportThrottle;
use crate::local::config::Quorums;
use crate::local::problems::gossiped::full_nodes;

/// Interval between gossip exchanges while a request waits for a newer view.
const CATCH_UP_EVERY: Duration = Duration::from_millis(50);

/// Publishes the current view, and wakes tasks when it has changed.
pub(crate) struct ViewPublisher {
    me: NodeId,
    quorums: Quorums,
    gossip: GossipHandle,
    view: ArcSwap<View>,
    names: watch::Sender<NodeNames>,
    inputs: Mutex<ViewInputs>,
    reports: ReportThrottle,
    pub(crate) breakers: SharedBreakers,
    pub(crate) own_partitions: OwnPartitionsCache,
    changes: Arc<ViewNotifier>,
    /// The number of the last membership change whose cleanup has finished.
    cleaned_up: watch::Sender<Option<u64>>,
    /// Whether this node is in [`quarantine`](crate::recovery::quarantine) and serves no requests.
    quarantined: AtomicBool,
    /// The nodes that report a full disk or memory, as of the last view.
    full: ArcSwap<BTreeSet<NodeId>>,
    /// Whether there are any, so that a usual read costs one load.
    has_full: AtomicBool,
}

/// What the view depends on beside gossip.
struct ViewInputs {
    /// The stage by whose rules this node routes requests.
    mark: Option<StageMark>,
    /// The last stage that this node has [sealed](fences).
    sealed: Option<StageMark>,
    /// Rebuilt only when the ring state changes.
    rings: ClusterRings,
    /// The number of the latest ring that this node is [prepared](ViewPublisher::allow_ring) for.
    allowed_ring: u64,
    /// Nodes known before the start that gossip has not met yet. They count as live until a request
    /// to them fails.
    assumed_live: BTreeSet<NodeId>,
    /// See [`View::forgotten`].
    forgotten: Arc<BTreeSet<PartitionId>>,
}

impl ViewPublisher {
    pub(crate) fn new(
        me: NodeId,
        quorums: Quorums,
        gossip: GossipHandle,
        mark: Option<StageMark>,
        assumed_live: BTreeSet<NodeId>,
        forgotten: BTreeSet<PartitionId>,
    ) -> Result<Self, crate::Error> {
        let rings = gossip.with(|gossip| ClusterRings::of(gossip.ring_state()))?;
        let inputs = ViewInputs {
            mark,
            // A sealed stage refuses senders of the stage before. Seals are not saved, so a start
            // assumes one.
            sealed: mark,
            rings,
            allowed_ring: 0,
            assumed_live,
            forgotten: Arc::new(forgotten),
        };
        let view = gossip.with(|gossip| snapshot(me, gossip, &inputs, 0));

        Ok(Self {
            me,
            quorums,
            names: watch::Sender::new(
                gossip.with(|gossip| names_in(gossip, &NodeNames::default())),
            ),
            gossip,
            view: ArcSwap::from_pointee(view),
            full: ArcSwap::default(),
            has_full: AtomicBool::default(),
            inputs: Mutex::new(inputs),
            reports: ReportThrottle::default(),
            breakers: SharedBreakers::default(),
            own_partitions: OwnPartitionsCache::default(),
            changes: Arc::default(),
            cleaned_up: watch::Sender::new(None),
            quarantined: AtomicBool::new(false),
        })
    }

    pub(crate) fn gossip(&self) -> &GossipHandle {
        &self.gossip
    }

    /// Subscribes to changes of the view.
    pub(crate) fn changes(&self) -> ViewSubscriber {
        self.changes.subscribe()
    }

    /// Wakes the subscribers for news on membership that is no part of the view.
    pub(crate) fn wake(&self) {
        self.changes.notify();
    }

    pub(crate) fn fence(&self) -> Fence {
        self.view.load().fence
    }

    /// Returns the names of nodes, separated by commas.
    pub(crate) fn names(&self, nodes: impl IntoIterator<Item = NodeId>) -> String {
        let names = self.names.borrow();
        let names: Vec<String> = nodes.into_iter().map(|id| names.of(id)).collect();
        names.join(", ")
    }

    /// Returns a message with the names of nodes in place of their ids.
    pub(crate) fn with_names(&self, message: &str) -> String {
        self.names.borrow().in_text(message)
    }

    /// Subscribes to the names of all known nodes.
    pub(crate) fn node_names(&self) -> watch::Receiver<NodeNames> {
        self.names.subscribe()
    }

    /// Returns the members that are being removed, and whose data cannot be read any more. See
    /// [`Gossip::given_up`].
    pub(crate) fn given_up(&self) -> BTreeSet<NodeId> {
        self.gossip.with(|gossip| gossip.given_up())
    }

    /// Returns the other members in this node's zone that are up, not avoided by their circuit
    /// breaker, and not being refilled. O(members).
    pub(crate) fn near_sources(&self) -> BTreeSet<NodeId> {
        let view = self.view();
        let others = view.live.iter().copied().filter(|id| *id != self.me);
        others
            .filter(|id| view.shares_zone(*id) && !self.is_avoided(*id) && !self.is_recovering(*id))
            .collect()
    }

    /// Applies the rules of a stage from now on. Returns the phase of the new view.
    pub(crate) fn act_on(&self, mark: Option<StageMark>) -> u64 {
        self.inputs.lock().mark = mark;
        self.refresh()
    }

    /// Lets the view follow gossip up to the ring with this number. The partitions that this node
    /// has gained without their data must be marked for a refill first, or it would answer "not
    /// found" for them.
    pub(crate) fn allow_ring(&self, number: u64) {
        let mut inputs = self.inputs.lock();
        if inputs.allowed_ring < number {
            inputs.allowed_ring = number;
            self.republish(inputs);
        }
    }

    /// Makes this node the first member of a new cluster. It needs no refill.
    pub(crate) fn bootstrap_cluster(&self, ring_state: RingState) -> Result<(), crate::Error> {
        let mut inputs = self.inputs.lock();
        inputs.rings = ClusterRings::of(Some(&ring_state))?;
        self.gossip
            .with(|gossip| gossip.set_ring_state(ring_state))?;
        self.republish(inputs);
        Ok(())
    }

    /// Publishes a new view from the current state of gossip. Returns its phase.
    pub(crate) fn refresh(&self) -> u64 {
        self.republish(self.inputs.lock())
    }

    fn republish(&self, mut inputs: MutexGuard<'_, ViewInputs>) -> u64 {
        let old = self.view.load_full();
        let view = self.gossip.with(|gossip| {
            let ring_state = gossip.ring_state();
            let was_unknown = inputs.rings.ring_state().is_none();
            let rings_of = inputs.rings.ring_state();
            // The view keeps its rings until `allow_ring` admits a later one.
            let is_allowed = rings_of.zip(ring_state).is_none_or(|(old, new)| {
                new.current.number <= old.current.number.max(inputs.allowed_ring)
            });
            if is_allowed && rings_of != ring_state {
                match ClusterRings::of(ring_state) {
                    Ok(rings) => inputs.rings = rings,
                    // Gossip accepts only a valid ring state.
                    Err(error) => {
                        tracing::error!(%error, "invalid ring in the cluster metadata")
                    }
                }
            }

            // A node saves the ring state before it becomes a member. If the first ring state that
            // it gets already lists it, its disk was emptied since.
            if was_unknown
                && ring_state.is_some_and(|ring_state| ring_state.current.contains(self.me))
            {
                tracing::warn!(
                    "data directory of a member was emptied: all partitions are refilled"
                );
                inputs.forgotten = Arc::new(inputs.rings.current().partition_ids().collect());
            }
            snapshot(self.me, gossip, &inputs, old.phase)
        });

        let phase = view.phase;
        // Tell the other nodes whether this one may lack writes.
        let has_refill = awaiting_refill(&view).next().is_some();
        let recovering = if has_refill { "1" } else { "" };
        // The value is short and the key exists from the start, so this cannot fail.
        let _ = self
            .gossip
            .with(|gossip| gossip.set_kv(KEY_RECOVERING, recovering));

        let full = self.gossip.with(|gossip| full_nodes(gossip));
        self.has_full.store(!full.is_empty(), Ordering::Release);
        self.full.store(Arc::new(full));

        let before = self.names.borrow().clone();
        let names = self.gossip.with(|gossip| names_in(gossip, &before));
        self.names.send_replace(names);
        self.view.store(Arc::new(view));
        drop(inputs);
        self.changes.notify();
        phase
    }

    /// Returns whether this node is in [`quarantine`](crate::recovery::quarantine) and serves no
    /// requests.
    pub(crate) fn is_quarantined(&self) -> bool {
        self.quarantined.load(Ordering::Acquire)
    }

    pub(crate) fn set_quarantined(&self, quarantined: bool) {
        if self.quarantined.swap(quarantined, Ordering::AcqRel) != quarantined {
            self.changes.notify();
        }
    }

    pub(crate) async fn quarantine_began(&self) {
        self.await_quarantine(true).await;
    }

    pub(crate) async fn quarantine_ended(&self) {
        self.await_quarantine(false).await;
    }

    async fn await_quarantine(&self, wanted: bool) {
        let mut changes = self.changes();
        while self.is_quarantined() != wanted {
            changes.changed().await;
        }
    }

    /// Excludes this node's copies of all partitions from reads until they are refilled.
    pub(crate) fn begin_full_refill(&self) {
        let mut inputs = self.inputs.lock();
        inputs.forgotten = Arc::new(inputs.rings.current().partition_ids().collect());
        self.republish(inputs);
    }

    /// Excludes this node's copies of these partitions from reads until they are refilled.
    pub(crate) fn begin_refill(&self, partitions: &BTreeSet<PartitionId>) {
        let mut inputs = self.inputs.lock();
        inputs.forgotten = Arc::new(&*inputs.forgotten | partitions);
        self.republish(inputs);
    }

    /// Counts this node's copies of these partitions in reads again.
    pub(crate) fn end_refill(&self, partitions: &BTreeSet<PartitionId>) {
        let mut inputs = self.inputs.lock();
        let left = inputs.forgotten.difference(partitions).copied().collect();
        inputs.forgotten = Arc::new(left);
        self.republish(inputs);
    }

    /// Records that the cleanup after change `number` has finished: this node holds only data that
    /// it owns.
    pub(crate) fn cleanup_done(&self, number: u64) {
        self.cleaned_up.send_replace(Some(number));
    }

    /// The number of the last change whose cleanup has finished.
    pub(crate) fn last_cleanup(&self) -> watch::Receiver<Option<u64>> {
        self.cleaned_up.subscribe()
    }
}

/// Returns the partitions that this node must refill, and owns in either ring. The loss of a disk
/// marks the others too, and no refill ends that mark.
pub(crate) fn awaiting_refill(view: &View) -> impl Iterator<Item = PartitionId> {
    let is_owned = |id: &PartitionId| {
        let mut rings = std::iter::once(&view.current).chain(&view.next);
        rings.any(|ring| ring.owns(view.me, *id))
    };
    view.forgotten.iter().copied().filter(is_owned)
}

/// Gossip keeps no name of a node that has left, so that comes from `before`.
fn names_in(gossip: &Gossip, before: &NodeNames) -> NodeNames {
    let met = gossip.members().map(|node| (node.id, &*node.profile.name));
    let unmet = gossip.remembered().map(|node| (node.id, &*node.name));
    let present: BTreeMap<NodeId, &str> = unmet.chain(met).collect();
    let left = before.iter().filter(|(id, _)| !present.contains_key(id));
    let left = left.map(|(id, name)| (id, name, true));
    // The flag says whether a node has left.
    NodeNames::new(left.chain(present.iter().map(|(id, name)| (*id, *name, false))))
}

/// Builds the view that follows the one with this `phase`.
fn snapshot(me: NodeId, gossip: &Gossip, inputs: &ViewInputs, phase: u64) -> View {
    let mut view = inputs.rings.view(me, inputs.mark);

    // A change may go on without some nodes. So the fence tells this node's *lag*: how many of two
    // steps, writing to the next ring and reading from it, it has yet to take. `required` refuses
    // senders whose lag is too great.
    let stage = inputs.rings.stage(inputs.mark);
    let open = view.fence.number + 1;
    if let Some(stage) = stage.filter(|_| !planted::is("lag-not-told")) {
        view.fence.seen = Fence::lagging(open, stage.lag());
    }
    if let Some(oldest) = Stage::oldest_admitted(stage, inputs.sealed == inputs.mark) {
        view.required = Fence::lagging(open, oldest.lag());
    }

    let unmet = |id: &NodeId| view.has_member(*id) && gossip.address_of(*id).is_none();
    let live: BTreeSet<NodeId> = gossip
        .live()
        .chain(inputs.assumed_live.iter().copied().filter(unmet))
        .collect();

    View {
        forgotten: Arc::clone(&inputs.forgotten),
        phase: phase + 1,
        live: Arc::new(live),
        ..view
    }
}

impl Membership for ViewPublisher {
    fn view(&self) -> Arc<View> {
        self.view.load_full()
    }

    fn read_quorum(&self, copies: usize) -> Option<NonZeroUsize> {
        Some(self.quorums.read_of(copies))
    }

    fn write_quorum(&self, copies: usize) -> Option<NonZeroUsize> {
        Some(self.quorums.write_of(copies))
    }

    fn is_recovering(&self, node: NodeId) -> bool {
        self.gossip
            .with(|gossip| gossip.kv(node, KEY_RECOVERING).is_some())
    }

    fn is_full(&self, node: NodeId) -> bool {
        self.has_full.load(Ordering::Acquire)
            && self.full.load().contains(&node)
            && !planted::is("full-replica-counted")
    }

    fn suspect(&self, node: NodeId) {
        if node != self.me {
            self.breakers.suspect(node);
        }
    }

    #[inline]
    fn is_avoided(&self, node: NodeId) -> bool {
        self.breakers.health(node) != PeerHealth::Healthy
    }

    fn report(&self, node: NodeId, reached: bool) {
        let now = Instant::now();
        if !reached {
            self.report_unanswered(node, now);
        } else if self.reports.should_report(node, true, now) {
            self.gossip
                .with(|gossip| gossip.report_success(node, now.into_std()));
        }
    }

    fn report_unanswered(&self, node: NodeId, asked: Instant) {
        // A node may answer gossip and still swallow requests, so a probe judges it in any case.
        if node != self.me {
            self.breakers.failed(node);
        }

        let now = Instant::now();
        if !self.reports.should_report(node, false, now) {
            return;
        }
        if self.inputs.lock().assumed_live.remove(&node) {
            self.refresh();
        }
        self.gossip
            .with(|gossip| gossip.report_failure_since(node, asked.into_std(), now.into_std()));
    }

    async fn catch_up(&self, _with: NodeId, seen: Fence) {
        let mut changes = self.changes();
        while self.fence() == seen {
            self.gossip.gossip_now();
            // After a timeout the next exchange may reach a node that knows the newer view.
            let _ = tokio::time::timeout(CATCH_UP_EVERY, changes.changed()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use dynamokv_coordinator::replication::testing::check_membership;
    use dynamokv_gossip::{Config, LocalNode};
    use dynamokv_ring::Member;

    use super::*;
    use crate::NodeConfig;

    #[tokio::test]
    async fn the_membership_of_a_node_conforms() {
        let me = NodeId(1);
        let now = std::time::Instant::now();
        let local = LocalNode::new(me, 1, "n1:7070");
        let mut gossip = Gossip::new(Config::new("test"), local, Vec::new(), 1, now).unwrap();
        let ring_state = RingState::bootstrap(1, "test", 8, 3, Member::new(me)).unwrap();
        gossip.set_ring_state(ring_state).unwrap();
        let quorums = NodeConfig::default().quorums();
        let gossip = GossipHandle::new(gossip);
        let members = ViewPublisher::new(me, quorums, gossip, None, [].into(), [].into());
        check_membership(&members.unwrap());
    }
}
