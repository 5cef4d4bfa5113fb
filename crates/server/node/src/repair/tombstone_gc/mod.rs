//! Tombstone garbage collection: deletes a tombstone once no node can bring the old value back.
//!
//! The first live owner of a partition, its *collector*, collects its tombstones. Each goes through
//! these steps:
//!
//! 1. **Wait** until the operations that began before the delete have ended ([`ripe_after`]).
//! 2. **Confirm.** Every member is asked, since a fallback or a former owner may have an old value
//!    too. An owner agrees if it has exactly this tombstone, any other member if it has that or
//!    nothing. If all agree, the collector saves the time and the number of the ring.
//! 3. **Wait for the grace time.** After it, any copy of a disk that still has the old value is too
//!    old to be restored. A membership change voids the confirmation.
//! 4. **Remove.** Every member is asked again. Then the other owners delete the tombstone, and the
//!    collector last, so that it can try again after a failure.
//!
//! [`schedule`] decides which step is next, and shortens the way for values that expire. The
//! [`DueQueue`] is a queue in memory of the tombstones that are due soon; writes and [`search`]
//! fill it. [`answer`] is the side of the members that are asked.
//!
//! While a member is absent or a membership change is open, only [`obsolete`] tombstones go, by step
//! 4 among the live members. Fallbacks then delete their copies and hints too. Other tombstones
//! leave the due queue until the [`Presence`] changes.
//!
//! A tombstone is *obsolete* if all values that it replaces have expired, and an *owner* is a
//! replica. `planted::is` enables a deliberate bug, in tests only.
//!
//! Invariant: a tombstone that is not obsolete is deleted only after every member has agreed,
//! durably, under one ring and with no membership change open. `docs/internals/deletes.md` shows for each
//! place of an old value why that is enough.

pub(crate) mod holders;
mod member;
mod obsolete;
mod presence;
mod schedule;
mod search;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::{Membership, PauseDetector, ReplicaError, View};
use dynamokv_handoff::CollectStep;
use dynamokv_handoff::repair::Hints;
use dynamokv_handoff::repair::node::accepted_by_all;
use dynamokv_ring::{NodeId, Token};
use dynamokv_storage::{ObjectKey, StateHash, TombstoneConfirmation, planted};
use parking_lot::Mutex;
use tokio::time::Instant;

use self::holders::Vote;
pub(crate) use self::member::answer;
use self::presence::{Presence, has_majorities};
pub(crate) use self::presence::{is_collector, is_in_minority};
use self::schedule::{Needs, Schedule};
use self::search::Search;
use crate::NodeConfig;
use crate::base::workers::{Ended, Worker};
use crate::base::{Base, deref_to_base};
use crate::local::words::counted;
use crate::repair::due_queue::DueQueue;

/// Greatest number of tombstones in one message.
const PAGE_ITEMS: usize = 256;
/// Greatest size of their keys together.
const PAGE_BYTES: usize = 1 << 20;
/// Longest time between two looks at the due queue.
const EVERY: Duration = Duration::from_secs(1);
/// Longest pause after a member has not answered.
const AFTER_FAILURE: Duration = Duration::from_secs(5);
/// Answer of a node in the minute after a pause of its process.
const PAUSED: &str = "this process was paused in the last minute; earlier operations may still run";

/// A tombstone as a request names it: its key, and the hash of its exact state.
type Found = (ObjectKey, StateHash);

/// What the collection of tombstones uses, and what it waits for.
pub(crate) struct TombstoneGc {
    pub(crate) base: Arc<Base>,
    pub(crate) hints: Arc<Hints>,
    pub(crate) pauses: Arc<PauseDetector>,
    pub(crate) due_queue: Arc<DueQueue>,
    pub(crate) delays: Arc<Delays>,
}
deref_to_base!(TombstoneGc);

impl TombstoneGc {
    fn presence(&self, view: &View) -> Presence {
        self.cluster
            .gossip()
            .with(|gossip| Presence::of(view, gossip))
    }

    /// Returns the present rules, or `None` if the clock is too uncertain to measure ages.
    fn schedule(&self, view: &View) -> Option<Schedule<'_>> {
        Some(Schedule {
            config: &self.config,
            keyspaces: &self.keyspaces,
            change: view.fence.number,
            now_ms: self.clock.confirmed_ms()?,
        })
    }
}

/// Members that prevent the deletion of tombstones, with the last reason of each.
#[derive(Default)]
pub(crate) struct Delays(Mutex<BTreeMap<NodeId, String>>);

impl Delays {
    /// Returns the members and their reasons.
    pub(crate) fn get(&self) -> BTreeMap<NodeId, String> {
        self.0.lock().clone()
    }

    fn forget(&self, member: NodeId) {
        self.0.lock().remove(&member);
    }

    fn replace(&self, now: BTreeMap<NodeId, String>) {
        let mut known = self.0.lock();
        if !now.keys().eq(known.keys()) {
            tracing::info!(members = ?now, "members that tombstones wait for");
        }
        *known = now;
    }
}

/// Returns how long a tombstone must be known before members are asked. An operation that began
/// before a delete may still store an older copy at a member that has just confirmed to have none.
pub(crate) fn ripe_after(config: &NodeConfig) -> Duration {
    if planted::is("tombstone-collected-early") {
        return Duration::ZERO;
    }
    config.operations_ended_after()
}

/// Collects tombstones for as long as the node runs.
pub(crate) async fn run(gc: &TombstoneGc, worker: &Worker) -> Ended {
    let interval = Duration::from_millis(gc.config.tombstone_interval_ms);
    let mut search = Search::default();
    let mut collector = Collector {
        gc,
        worker,
        view: gc.cluster.view(),
        presence: Presence::default(),
        awaits_members: false,
        period_ends: Instant::now(),
        deleted: 0,
        delays: BTreeMap::new(),
    };

    loop {
        collector.period_ends = Instant::now() + interval;
        while Instant::now() < collector.period_ends {
            let began = Instant::now();
            match collector.step(&mut search).await {
                Ok(Some(overdue)) => worker.pace(gc.coordinator.pace(), began, overdue).await,
                Ok(None) => worker.rest(interval.min(EVERY)).await,
                Err(error) => {
                    worker.note(error);
                    worker.rest(interval.min(AFTER_FAILURE)).await;
                }
            }
        }
        collector.end_period();
    }
}

/// The tombstones of one step, by what they need.
#[derive(Default)]
struct Due {
    confirmation: Vec<Found>,
    removal: Vec<Found>,
    /// How long the first entry had waited beyond its time; `None` if no entry was due.
    overdue: Option<Duration>,
}

/// Works in periods of `tombstone-interval-ms`. A tombstone whose step fails waits for the next one.
struct Collector<'a> {
    gc: &'a TombstoneGc,
    worker: &'a Worker,
    /// The view of the present step.
    view: Arc<View>,
    presence: Presence,
    /// Whether a tombstone has left the due queue since the presence was last complete.
    awaits_members: bool,
    period_ends: Instant,
    deleted: usize,
    delays: BTreeMap<NodeId, String>,
}

impl Collector<'_> {
    /// Tells operators what the period has deleted, and which members have delayed it.
    fn end_period(&mut self) {
        let deleted = std::mem::take(&mut self.deleted);
        if deleted > 0 {
            tracing::info!(objects = deleted, "tombstones deleted");
        }

        let mut delays = std::mem::take(&mut self.delays);
        if self.awaits_members {
            let absent = self.presence.absent.iter();
            delays.extend(absent.map(|node| (*node, "it is down".to_owned())));
        }
        self.gc.delays.replace(delays);
    }

    /// Handles a page of tombstones, and returns how overdue it was. Returns `None` if nothing is
    /// due, or the clock is too uncertain to measure ages.
    async fn step(&mut self, search: &mut Search) -> Result<Option<Duration>, crate::Error> {
        let gc = self.gc;
        self.view = gc.cluster.view();
        let presence = gc.presence(&self.view);
        if presence != self.presence {
            search.request_pass();
            self.awaits_members &= !presence.is_complete();

            // What a member has delayed while it was away must not be reported beyond its return.
            let were_absent = self.presence.absent.iter();
            for returned in were_absent.filter(|id| !presence.absent.contains(id)) {
                self.delays.remove(returned);
                gc.delays.forget(*returned);
            }
            self.presence = presence;
        }

        // After a start, the store counts its tombstones for the metrics, a page in each step.
        let counted = gc.store.count_tombstones(PAGE_ITEMS);
        let is_counting = counted
            .inspect_err(|error| self.worker.note(error))
            .unwrap_or(false);

        let Some(schedule) = gc.schedule(&self.view) else {
            return Ok(is_counting.then_some(Duration::ZERO));
        };

        // Fill the due queue, and advance the tombstones that are due.
        let has_searched = search.step(gc, &self.view, &schedule, self.worker);
        let due = self.take_due(&schedule);
        let confirmed = self.confirm(&due.confirmation, &schedule).await;
        let removed = self.remove(&due.removal).await;

        // Tombstones that did not advance are tried again in the next period, also after an error.
        // A hash covers the key too, so it identifies its tombstone.
        let done: BTreeSet<_> = confirmed.iter().chain(&removed).flatten().collect();
        let asked = due.confirmation.iter().chain(&due.removal);
        for (key, hash) in asked.filter(|(_, hash)| !done.contains(hash)) {
            gc.due_queue.put_back(key, *hash, self.period_ends);
        }

        confirmed.and(removed)?;
        Ok(due
            .overdue
            .or((has_searched || is_counting).then_some(Duration::ZERO)))
    }

    /// Takes a page of due tombstones from the due queue, and sorts them by their next step. Drops
    /// those whose key was written since, that another node collects, or that wait for members.
    fn take_due(&mut self, schedule: &Schedule<'_>) -> Due {
        let gc = self.gc;
        let now = Instant::now();
        let mut due = Due::default();
        let mut bytes = 0;

        for (key, hash, at) in std::iter::from_fn(|| gc.due_queue.take_due(now)).take(PAGE_ITEMS) {
            due.overdue.get_or_insert(now - at);
            if !is_collector(&self.view, key.token()) {
                continue;
            }

            let found = gc.store.tombstone(&key, hash);
            let found = found.inspect_err(|error| self.worker.note(error));
            let Ok(Some((state, proof))) = found else {
                continue;
            };

            let needs = if self.presence.is_complete() {
                schedule.needs(&key, proof, state.context().expires_by_ms())
            } else {
                let has_majorities = has_majorities(&self.view, key.token());
                schedule.needs_among_live(&key, proof, &state, has_majorities)
            };

            bytes += key.key().len();
            match needs {
                Needs::Members => self.awaits_members = true,
                Needs::Confirmation => due.confirmation.push((key, hash)),
                Needs::Removal => due.removal.push((key, hash)),
                Needs::Time(left) => self.wait(&key, hash, left, schedule),
            }
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        due
    }

    /// Puts a tombstone back on the due queue, due after `left`. If that is after the next search
    /// of the index, the tombstone takes no memory: a search finds it again.
    fn wait(&self, key: &ObjectKey, hash: StateHash, left: Duration, schedule: &Schedule<'_>) {
        if left <= schedule.horizon() {
            self.gc.due_queue.put_back(key, hash, Instant::now() + left);
        }
    }

    /// Asks all members, saves a confirmation for each tombstone to which all agree, and returns
    /// these tombstones. The confirmation follows its tombstone in the log, so it cannot survive a
    /// crash that loses the tombstone.
    async fn confirm(
        &mut self,
        tombstones: &[Found],
        schedule: &Schedule<'_>,
    ) -> Result<Vec<StateHash>, crate::Error> {
        let agreed = self.ask_to_confirm(tombstones).await?;
        let Some(since_ms) = self.gc.clock.confirmed_ms() else {
            return Ok(Vec::new());
        };

        let change = self.view.fence.number;
        for (key, hash) in &agreed {
            let proof = TombstoneConfirmation { change, since_ms };
            self.gc.store.confirm_tombstone(key, *hash, proof)?;
            self.wait(key, *hash, schedule.grace(key), schedule);
        }
        Ok(agreed.into_iter().map(|(_, hash)| hash).collect())
    }

    /// Asks the live members, deletes the tombstones to which all agree, and returns them. The
    /// other nodes delete first. If only some do, a retry succeeds once anti-entropy has returned
    /// the tombstone to them.
    async fn remove(&mut self, tombstones: &[Found]) -> Result<Vec<StateHash>, crate::Error> {
        let mut gone = self.ask_to_confirm(tombstones).await?;

        // Other zones go first. While this node waited for them, its anti-entropy would return the
        // tombstones to a near owner that had already deleted them.
        for is_near in [false, true] {
            let is_asked = |view: &View, node| view.shares_zone(node) == is_near;
            gone = self.ask(CollectStep::Drop, gone, is_asked).await?;
        }
        if gone.is_empty() {
            return Ok(Vec::new());
        }

        // If a membership change has begun meanwhile, the answers may not cover all members. This
        // node keeps its tombstones then, and anti-entropy returns them to the other owners.
        let (_guard, view) = self.gc.coordinator.begin();
        if view.fence != self.view.fence || view.next.is_some() != self.view.next.is_some() {
            return Ok(Vec::new());
        }

        for (key, hash) in &gone {
            member::delete(self.gc, key, |_, stored| stored == *hash)?;
        }
        self.deleted += gone.len();
        self.worker.did(gone.len() as u64, "tombstones");
        Ok(gone.into_iter().map(|(_, hash)| hash).collect())
    }

    /// Returns the nodes that have to agree to a step.
    fn needed(&self, step: CollectStep, token: Token) -> Vec<NodeId> {
        let step = if planted::is("member-not-asked") || planted::is("tombstone-collected-early") {
            CollectStep::Drop
        } else {
            step
        };

        // While all members are there, only the owners are told to delete: fallbacks lose their
        // copies by delivering them.
        let mut nodes = self.presence.live.clone();
        if step == CollectStep::Drop && self.presence.is_complete() {
            let owners = self.view.current.owners(token);
            nodes.retain(|node| owners.contains(node));
        }
        nodes
    }

    /// Returns the tombstones that all live members confirm.
    async fn ask_to_confirm(&mut self, tombstones: &[Found]) -> Result<Vec<Found>, crate::Error> {
        self.ask(CollectStep::Confirm, tombstones.to_vec(), |_, _| true)
            .await
    }

    /// Returns the tombstones to which all required nodes agree, as far as they are asked.
    async fn ask(
        &mut self,
        step: CollectStep,
        tombstones: Vec<Found>,
        is_asked: impl Fn(&View, NodeId) -> bool,
    ) -> Result<Vec<Found>, crate::Error> {
        if tombstones.is_empty() {
            return Ok(tombstones);
        }

        let gc = self.gc;
        let needed = |token| {
            let mut nodes = self.needed(step, token);
            nodes.retain(|node| is_asked(&self.view, *node));
            nodes
        };
        let votes = holders::ask(gc, self.view.fence, step, &tombstones, needed).await;

        // Collect the votes, and note for operators which members delay the collection.
        let mut failure = None;
        let mut agreed = Vec::with_capacity(votes.len());
        for Vote {
            from,
            indices,
            answer,
        } in votes
        {
            match answer {
                Ok(flags) => {
                    let refused = flags.iter().filter(|agrees| !**agrees).count();
                    if refused > 0 {
                        let keys = counted(refused, "key", "keys");
                        let reason = format!("it has another state of {keys}");
                        self.delays.insert(from, reason);
                    }
                    agreed.push((indices, flags));
                }
                Err(_) if planted::is("tombstone-collected-early") => {}
                Err(error) => {
                    self.delays.insert(from, error.to_string());
                    failure = Some(error);
                }
            }
        }
        if let Some(error) = failure {
            return Err(error.into());
        }

        // After a pause of this process, one of its operations may still be sending an old value.
        if !gc.pauses.no_recent_pause(Instant::now()) {
            return Err(ReplicaError::Failed(PAUSED.to_owned()).into());
        }

        let agreed = accepted_by_all(tombstones.len(), &agreed);
        let found = tombstones.into_iter().zip(agreed);
        Ok(found
            .filter_map(|(found, agreed)| agreed.then_some(found))
            .collect())
    }
}
