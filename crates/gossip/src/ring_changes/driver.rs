//! Takes one node through every change of the members.
//!
//! No node leads a change. A member proposes the next ring, and all nodes pass through the same
//! [`Stage`]s. A node enters a stage when all have gossiped the one before, except those that are
//! being removed.
//!
//! Invariant: a node gossips a stage only when the work of that stage is done and the stage is on
//! disk. So nodes are at most one stage apart, also after a crash, and each writes to the ring that
//! any other reads.
//!
//! The *host* is the application that keeps the data, and the *duty* of a stage is the work that it
//! must do first. A node's *mark* is the last stage that it has entered, and its *position* is the
//! ring state with that mark. `is_planted` switches on a deliberate bug, in tests only.

mod members;
mod requests;
#[cfg(test)]
pub(super) mod tests;

use std::collections::BTreeMap;
use std::future::pending;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};

pub use self::members::MemberState;
use super::joiners::Joiners;
use super::plan::{Action, Position, is_leaving, plan, replaces_live_member};
use super::{ChangeError, ChangeHost, HostError, SavedRing, is_planted};
use crate::{
    Gossip, GossipHandle, KEY_REMOVE, KEY_REPLACES, NodeId, RingState, Stage, StageMark, Status,
};

/// Settings of a [`ChangeDriver`]. By default the node joins the cluster that its seeds know.
#[derive(Clone, Debug, Default)]
pub struct ChangeConfig {
    /// The seeds that the gossip was given.
    pub seeds: Vec<String>,
    /// The cluster that this node creates, once all its seeds have answered that they know none. Only
    /// one node may have this. Without another seed, it creates a second cluster after losing its disk.
    pub founding: Option<Founding>,
    /// The dead member whose place this node takes, and which is removed for it. If that member is
    /// still live after 50 gossip intervals, this node [gives up](Departure::Refused).
    pub replaces: Option<NodeId>,
}

/// A new cluster.
#[derive(Clone, Debug)]
pub struct Founding {
    /// A random number other than 0.
    pub cluster_id: u64,
    /// The number of partitions (Q), a power of two. It never changes.
    pub partitions: u32,
    /// The number of copies of a key (N).
    pub replicas: usize,
}

/// Why a node takes no part in its cluster any more. It must serve nothing from then on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    /// It has left, and the members have all its data.
    Left,
    /// The others have gone on without it. It can join again only as a new node, without data.
    Removed,
    /// It was to replace a member that is live. Waiting on would remove that member at its next
    /// restart. It can join again only as a new node.
    Refused,
}

/// The gossip intervals that the failure detector may need to notice a crash, or a live node.
const DETECTION_INTERVALS: u32 = 50;

/// Runs joins, leaves, replacements and removals on one node, for any [`ChangeHost`].
///
/// A change waits until each node of its two rings is live or removed. Requests are served
/// meanwhile. Of two rival proposals, that of the lower id wins.
pub struct ChangeDriver<H> {
    gossip: GossipHandle,
    host: H,
    config: ChangeConfig,
    /// Held during a save, so that no older state overwrites a newer one.
    saved: Mutex<Option<SavedRing>>,
    /// The addresses that the last run of this node has saved.
    earlier_addresses: BTreeMap<NodeId, String>,
    joiners: Mutex<Joiners>,
    /// The last failure of the host, until a step succeeds.
    failure: watch::Sender<Option<String>>,
    departure: watch::Sender<Option<Departure>>,
    started: Instant,
}

impl<H: ChangeHost> ChangeDriver<H> {
    /// Continues where the node has stopped, with what the host has `saved` last. Call it on a new
    /// `gossip`, before that sends or answers anything.
    ///
    /// # Errors
    /// What was saved belongs to a cluster of another name, or the host fails.
    pub fn resume(
        gossip: GossipHandle,
        host: H,
        config: ChangeConfig,
        saved: Option<SavedRing>,
    ) -> Result<Self, ChangeError> {
        let is_new = |gossip: &Gossip| {
            let is_in =
                |it: &SavedRing| it.is_leaving || it.ring_state.current.contains(gossip.id());
            !saved.as_ref().is_some_and(is_in)
        };
        gossip.with(|gossip| {
            if !is_new(gossip) {
                gossip.set_status(Status::Up)?;
            } else if let Some(dead) = config.replaces {
                gossip.set_kv(KEY_REPLACES, dead.to_string())?;
                gossip.set_status(Status::Replacing)?;
            }

            let Some(saved) = &saved else { return Ok(()) };
            if saved.is_leaving && !is_planted("leave-forgotten") {
                gossip.set_status(Status::Leaving)?;
            }
            gossip.set_kv(KEY_REMOVE, &saved.removals).map(drop)
        })?;

        let position = saved.as_ref().map(position_of);
        let driver = Self {
            gossip,
            host,
            config,
            earlier_addresses: saved
                .as_ref()
                .map(|it| it.addresses.clone())
                .unwrap_or_default(),
            saved: Mutex::new(saved),
            joiners: Mutex::default(),
            failure: watch::Sender::new(None),
            departure: watch::Sender::new(None),
            started: Instant::now(),
        };
        if let Some(position) = position {
            driver.publish(&position)?;
        }
        Ok(driver)
    }

    /// Follows every change, until this node has left or was removed. Call it once, and
    /// [run](crate::run) the gossip beside it, which it stops at its end.
    pub async fn run(&self) -> Departure {
        let mut at = self.saved.lock().await.as_ref().map(position_of);
        let departure = loop {
            match self.step(&mut at).await {
                Ok(Some(departure)) => break departure,
                Ok(None) => drop(self.failure.send_replace(None)),
                Err(error) => {
                    let text = Some(error.to_string());
                    if self.failure.send_replace(text.clone()) != text {
                        tracing::warn!(%error, "membership change delayed");
                    }
                    self.pause().await;
                }
            }
        };

        self.gossip.stop().await;
        self.departure.send_replace(Some(departure));
        departure
    }

    /// Completes when [`run`](Self::run) does.
    pub async fn departed(&self) -> Departure {
        let mut departure = self.departure.subscribe();
        let seen = departure.wait_for(Option::is_some).await.map(|it| *it);
        match seen {
            Ok(Some(departure)) => departure,
            _ => pending().await,
        }
    }

    /// The host.
    pub fn host(&self) -> &H {
        &self.host
    }

    /// Carries out the next action.
    async fn step(&self, at: &mut Option<Position>) -> Result<Option<Departure>, ChangeError> {
        // Requests to leave or to remove a node must be durable before a change builds on them.
        self.save(None).await?;
        self.review_joiners().await;

        let action = self.gossip.with(|it| plan(it, &self.config, at.as_ref()))?;
        match action {
            Action::Wait => {
                let has_waited = self.started.elapsed() >= self.detection_time();
                if has_waited && self.gossip.with(|it| replaces_live_member(it)) {
                    self.gossip.with(|gossip| gossip.set_status(Status::Left))?;
                    return Ok(Some(Departure::Refused));
                }
                self.pause().await;
            }
            Action::Commit(next) => self.commit(at, next).await?,
            Action::Enter(ring_state, step) => {
                let is_done = self
                    .unless_outdated(&ring_state, self.do_duty(&ring_state, step))
                    .await;
                if !matches!(is_done, Ok(true)) {
                    // The duty may have routed requests by a stage that is not entered.
                    let mark = at.as_ref().and_then(|at| at.mark);
                    self.host
                        .route(&ring_state, mark)
                        .map_err(ChangeError::Host)?;
                    return is_done.map(|_| None);
                }

                let mark = Some(step);
                self.commit(at, Position { ring_state, mark }).await?;
                // Only a new stage is gossiped at once. If every commit were, a joiner that
                // switches between two rival changes would gossip without a pause.
                self.gossip.gossip_now();
            }
            Action::HandOver => {
                if let Some(at) = at
                    && self
                        .unless_outdated(&at.ring_state, self.hand_over())
                        .await?
                {
                    self.gossip.with(|gossip| gossip.set_status(Status::Left))?;
                    return Ok(Some(Departure::Left));
                }
            }
            Action::Stop => {
                // A node that has left and starts again is refused just like a removed one. It
                // counts as having left if it asked to, is in no ring, and can hand over.
                let is_out = |it: &mut Gossip| {
                    is_leaving(it)
                        && at
                            .as_ref()
                            .is_some_and(|at| !at.ring_state.in_a_ring(it.id()))
                };
                let handed_over = timeout(self.detection_time(), self.hand_over());
                let has_left = self.gossip.with(is_out) && matches!(handed_over.await, Ok(Ok(())));
                return Ok(Some(if has_left {
                    Departure::Left
                } else {
                    Departure::Removed
                }));
            }
        }
        Ok(None)
    }

    /// Does what a stage demands before it is entered.
    async fn do_duty(&self, ring_state: &RingState, step: StageMark) -> Result<(), HostError> {
        match step.stage {
            Stage::Double | Stage::ReadNew | Stage::SingleNew => {
                // This routes new requests by the stage, and waits for those that began before.
                self.host.route(ring_state, Some(step))?;
                if !is_planted("drain-skipped") {
                    self.host.drain().await;
                }
            }
            Stage::Streamed if !is_planted("gains-not-fetched") => {
                // The dead nodes that are being removed, from which nothing can be copied.
                let given_up = self.gossip.with(|gossip| gossip.given_up());
                self.host.fetch_gains(ring_state, &given_up).await?;
            }
            _ => {}
        }
        Ok(())
    }

    async fn hand_over(&self) -> Result<(), HostError> {
        if is_planted("left-without-handover") {
            return Ok(());
        }

        // A request that is still under way may yet store a write here for another node, so those
        // must end first.
        self.host.drain().await;
        self.host.hand_over().await
    }

    /// Awaits work of the host. Returns `false` as soon as it must be planned again: the ring state
    /// has changed, or a node that it may wait for was given up.
    async fn unless_outdated(
        &self,
        ring_state: &RingState,
        work: impl Future<Output = Result<(), HostError>>,
    ) -> Result<bool, ChangeError> {
        let given_up = self.gossip.with(|gossip| gossip.given_up());
        let is_outdated = |gossip: &mut Gossip| {
            // The work may wait for the very member that a new node asks to replace.
            let is_replaced =
                !is_planted("replacement-waits") && !gossip.request_replacements().is_empty();
            let is_given_up = !is_planted("dead-source-awaited") && gossip.given_up() != given_up;
            is_replaced
                || is_given_up
                || gossip.ring_state() != Some(ring_state)
                || gossip.is_removed()
        };
        let outdated = async {
            while !self.gossip.with(is_outdated) {
                self.pause().await;
                self.review_joiners().await;
            }
        };

        tokio::select! {
            biased;
            () = outdated => Ok(false),
            done = work => done.map(|()| true).map_err(ChangeError::Host),
        }
    }

    /// Puts a position into effect: first on disk, then for requests, and only then for the other
    /// nodes.
    async fn commit(&self, at: &mut Option<Position>, next: Position) -> Result<(), ChangeError> {
        let is_stage = at.as_ref().is_some_and(|at| at.mark != next.mark);
        if !(is_stage && is_planted("stage-not-saved")) {
            self.save(Some(&next)).await?;
        }

        self.publish(&next)?;
        *at = Some(next);
        Ok(())
    }

    /// Routes requests by a position, and then gossips it.
    fn publish(&self, Position { ring_state, mark }: &Position) -> Result<(), ChangeError> {
        self.host
            .route(ring_state, *mark)
            .map_err(ChangeError::Host)?;

        self.gossip.with(|gossip| {
            if let Some(mark) = *mark {
                let change = ring_state
                    .open
                    .as_ref()
                    .filter(|open| open.id() == mark.change);
                gossip.set_stage(mark, change)?;
            }
            // The ring state comes last: it withdraws the stage if a rival change has won
            // meanwhile.
            gossip.set_ring_state(ring_state.clone())
        })?;
        Ok(())
    }

    /// Saves this node's requests with a position, by default the last one, unless all is as saved.
    async fn save(&self, position: Option<&Position>) -> Result<(), ChangeError> {
        let mut saved = self.saved.lock().await;
        let position = position
            .cloned()
            .or_else(|| saved.as_ref().map(position_of));
        let Some(Position { ring_state, mark }) = position else {
            return Ok(());
        };

        let now = self.gossip.with(|gossip| {
            let address = |id| Some((id, self.address_of(gossip, id)?));
            SavedRing {
                addresses: ring_state
                    .needed()
                    .into_iter()
                    .filter_map(address)
                    .collect(),
                removals: gossip.kv(gossip.id(), KEY_REMOVE).unwrap_or("").to_owned(),
                is_leaving: is_leaving(gossip),
                ring_state,
                mark,
            }
        });
        if saved.as_ref() != Some(&now) {
            self.host.save(&now).await.map_err(ChangeError::Host)?;
            *saved = Some(now);
        }
        Ok(())
    }

    fn address_of(&self, gossip: &Gossip, id: NodeId) -> Option<String> {
        let earlier = || self.earlier_addresses.get(&id).cloned();
        gossip.address_of(id).map(str::to_owned).or_else(earlier)
    }

    /// Keeps the nodes that ask to join out of proposals while this node cannot call them.
    async fn review_joiners(&self) {
        let mut joiners = self.joiners.lock().await;
        self.gossip.with(|it| joiners.review(it, Instant::now()));
    }

    fn detection_time(&self) -> Duration {
        self.gossip.with(|gossip| gossip.config().interval) * DETECTION_INTERVALS
    }

    /// Waits for a gossip event, but at most one interval, since the answer of a seed causes no
    /// event.
    async fn pause(&self) {
        let interval = self.gossip.with(|gossip| gossip.config().interval);
        let _ = timeout(interval, self.gossip.version().changed()).await;
    }
}

fn position_of(saved: &SavedRing) -> Position {
    Position {
        ring_state: saved.ring_state.clone(),
        mark: saved.mark,
    }
}
