//! Tombstone garbage collection: deletes a tombstone once no replica can bring the old value back.
//!
//! The first owner of a partition asks every member whether it holds anything older than the
//! tombstone, and saves when all have confirmed that they do not. After the grace time it asks
//! again, and then all owners delete exactly this state. `docs/deletes.md` explains why that is
//! enough.

use std::collections::{BTreeMap, HashMap};
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::{Fence, Membership, PauseDetector, Refusal, ReplicaError, View};
use dynamokv_gossip::Status;
use dynamokv_handoff::{CollectRequest, CollectStep};
use dynamokv_ring::{NodeId, Token};
use dynamokv_storage::planted::{self, Bug};
use dynamokv_storage::{ObjectKey, StateHash, Tombstone, TombstoneConfirmation, WriteSeq};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::base::{Base, deref_to_base};
use crate::clock;
use crate::hints::Hints;
use crate::recipients::{accepted_by_all, by_recipient};
use crate::transport::Transport;
use crate::workers::{Ended, Worker};
use crate::{NodeConfig, expiry};

/// Greatest number of tombstones in one message.
const PAGE_ITEMS: usize = 256;
/// Greatest size of their keys together.
const PAGE_BYTES: usize = 1 << 20;
/// Greatest number of members that are asked at the same time.
const ASKED_AT_ONCE: usize = 32;
/// Longest time for a member to look the tombstones up and to sync.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Partitions scanned before the task yields.
const PARTITIONS_AT_ONCE: u32 = 64;
/// Greatest number of unconfirmed tombstones whose age is tracked. Others wait until these are
/// confirmed.
const MET_MAX: usize = 1 << 20;
/// Answer of a node in the minute after a pause of its process.
const PAUSED: &str = "this process was paused in the last minute; earlier operations may still run";

type Found = (ObjectKey, StateHash);

/// What the collection of tombstones uses, and what it waits for.
pub(crate) struct TombstoneGc<T> {
    pub(crate) base: Arc<Base<T>>,
    pub(crate) hints: Arc<Hints>,
    pub(crate) pauses: Arc<PauseDetector>,
    pub(crate) delays: Arc<Delays>,
}
deref_to_base!(TombstoneGc);

/// Members that prevent the deletion of tombstones, with the last reason of each.
#[derive(Default)]
pub(crate) struct Delays(Mutex<BTreeMap<NodeId, String>>);

impl Delays {
    /// Returns the members and their reasons.
    pub(crate) fn get(&self) -> BTreeMap<NodeId, String> {
        self.0.lock().clone()
    }

    fn replace(&self, now: BTreeMap<NodeId, String>) {
        let mut known = self.0.lock();
        if !now.keys().eq(known.keys()) {
            tracing::info!(members = ?now, "members that tombstones wait for");
        }
        *known = now;
    }
}

/// Collects tombstones for as long as the node runs.
pub(crate) async fn run<T: Transport>(gc: &TombstoneGc<T>, worker: &Worker) -> Ended {
    let mut first_seen = FirstSeen::default();
    let interval = Duration::from_millis(gc.config.tombstone_interval_ms);
    loop {
        worker.rest(interval).await;
        let view = gc.cluster.view();
        let mut round = Round {
            all_members: all_members(gc, &view),
            gc,
            worker,
            view,
            delays: BTreeMap::new(),
        };
        match round.run(&mut first_seen).await {
            Ok(()) => first_seen.end_round(),
            Err(error) => worker.note(error),
        }
        let delays = round.delays;
        gc.delays.replace(delays);
    }
}

/// Returns all members, and the nodes that have left the ring but may still deliver data.
fn all_members<T: Transport>(gc: &TombstoneGc<T>, view: &View) -> Vec<NodeId> {
    let members = view.current.members().iter().map(|member| member.id);
    let mut all_members: Vec<NodeId> = members.collect();
    gc.cluster.gossip().with(|gossip| {
        let leaving = gossip.members().filter(|state| {
            state.profile.status == Status::Leaving && !view.current.contains(state.id)
        });
        all_members.extend(leaving.map(|state| state.id));
    });
    all_members
}

/// When unconfirmed tombstones were first seen. An operation that began before a delete may still
/// store an older copy at a member that has just confirmed to have none, so members are asked only
/// after all such operations have ended.
#[derive(Default)]
struct FirstSeen {
    met: HashMap<StateHash, Instant>,
    /// The tombstones of the current round.
    meeting: HashMap<StateHash, Instant>,
}

impl FirstSeen {
    /// Returns whether the tombstone was first seen at least `after` ago.
    fn is_ripe(&mut self, tombstone: StateHash, now: Instant, after: Duration) -> bool {
        if self.is_full() {
            return false;
        }
        let since = self.met.get(&tombstone).copied().unwrap_or(now);
        self.meeting.insert(tombstone, since);
        now.saturating_duration_since(since) >= after
    }

    fn is_full(&self) -> bool {
        self.meeting.len() >= MET_MAX
    }

    /// Forgets tombstones that the finished round has not seen.
    fn end_round(&mut self) {
        self.met = std::mem::take(&mut self.meeting);
    }
}

/// What a tombstone still needs before it can be deleted.
#[derive(Debug, PartialEq, Eq)]
enum Lacks {
    Confirmation,
    Time,
    Nothing,
}

/// Checks a confirmation. It counts for one ring only, and after the grace time. One from the
/// future does not count, since a clock was set back.
fn lacks(proof: Option<TombstoneConfirmation>, change: u64, now_ms: u64, grace: Duration) -> Lacks {
    match proof.filter(|proof| proof.change == change && proof.since_ms <= now_ms) {
        None => Lacks::Confirmation,
        Some(proof) if Duration::from_millis(now_ms - proof.since_ms) < grace => Lacks::Time,
        Some(_) => Lacks::Nothing,
    }
}

/// Returns how long a confirmed tombstone is kept. Once all values that it covers have expired, no
/// old disk and no repeated write brings back anything that a reader could get.
fn grace(config: &NodeConfig, ttl_max_s: Option<NonZeroU64>) -> Duration {
    let expired = ttl_max_s.map_or(Duration::MAX, |ttl_s| {
        // The clock may have been behind at the confirmation, and be ahead now.
        Duration::from_secs(ttl_s.get()) + expiry::SKEW + 2 * clock::skew_max(config)
    });
    expired.min(config.tombstone_grace())
}

/// Tombstones that are asked about in one message.
#[derive(Default)]
struct Page {
    found: Vec<Found>,
    bytes: usize,
}

impl Page {
    /// Adds a tombstone. Returns all of them when there are enough for a message.
    fn push(&mut self, key: ObjectKey, hash: StateHash) -> Option<Vec<Found>> {
        self.bytes += key.key().len();
        self.found.push((key, hash));
        let is_full = self.found.len() >= PAGE_ITEMS || self.bytes >= PAGE_BYTES;
        is_full.then(|| std::mem::take(self).found)
    }
}

/// One scan of the tombstones of all partitions of which this node is the first owner.
struct Round<'a, T> {
    gc: &'a TombstoneGc<T>,
    worker: &'a Worker,
    view: Arc<View>,
    all_members: Vec<NodeId>,
    delays: BTreeMap<NodeId, String>,
}

impl<T: Transport> Round<'_, T> {
    /// Runs one round. Does nothing while a membership change is open, or while this node's clock
    /// differs from the others', since the grace time cannot be measured then.
    async fn run(&mut self, first_seen: &mut FirstSeen) -> Result<(), crate::Error> {
        let Some(now_ms) = self.gc.clock.confirmed_ms() else {
            return Ok(());
        };
        if self.view.next.is_some() {
            return Ok(());
        }
        let (gc, ring) = (self.gc, Arc::clone(&self.view.current));
        let (mut unproven, mut due) = (Page::default(), Page::default());
        for partition in ring.partition_ids() {
            let (done, total) = (partition.0 as usize + 1, ring.partitions() as usize);
            self.worker.progress(done, total, "partitions");
            if ring.owners_of(partition).first() != Some(&gc.me) {
                continue;
            }
            // There may be many partitions without a tombstone.
            if partition.0.is_multiple_of(PARTITIONS_AT_ONCE) {
                tokio::task::yield_now().await;
            }
            let mut after = None;
            loop {
                let range = ring.range_of(partition);
                // Most tombstones only wait, and their records are not worth reading.
                let is_wanted = |key: &_, proof| match self.lacks(key, proof, now_ms) {
                    Lacks::Confirmation => !first_seen.is_full(),
                    Lacks::Time => false,
                    Lacks::Nothing => true,
                };
                let found = gc
                    .store
                    .tombstones_where(range, after.as_ref(), PAGE_ITEMS, is_wanted);
                let (found, next) = match found {
                    Ok(found) => found,
                    Err(error) => {
                        self.worker
                            .failed(format_args!("partition {partition}: {error}"));
                        break;
                    }
                };
                for Tombstone { key, hash, proof } in found {
                    match self.lacks(&key, proof, now_ms) {
                        Lacks::Confirmation if self.is_ripe(first_seen, hash) => {
                            if let Some(page) = unproven.push(key, hash) {
                                unless_unreachable(self.worker, self.confirm(page).await)?;
                            }
                        }
                        Lacks::Nothing => {
                            if let Some(page) = due.push(key, hash) {
                                unless_unreachable(self.worker, self.delete_confirmed(page).await)?;
                            }
                        }
                        Lacks::Confirmation | Lacks::Time => {}
                    }
                }
                match next {
                    Some(next) => after = Some(next),
                    None => break,
                }
                tokio::task::yield_now().await;
            }
        }
        unless_unreachable(self.worker, self.confirm(unproven.found).await)?;
        unless_unreachable(self.worker, self.delete_confirmed(due.found).await)
    }

    fn lacks(&self, key: &ObjectKey, proof: Option<TombstoneConfirmation>, now_ms: u64) -> Lacks {
        let grace = if planted::is(Bug::TombstoneCollectedEarly) {
            Duration::ZERO
        } else {
            let keyspace = self.gc.keyspaces.get(key.keyspace());
            grace(
                &self.gc.config,
                keyspace.ttl_max_s.filter(|_| !keyspace.pending),
            )
        };
        lacks(proof, self.view.fence.number, now_ms, grace)
    }

    fn is_ripe(&self, first_seen: &mut FirstSeen, tombstone: StateHash) -> bool {
        let ripe_after = self.gc.config.operations_ended_after();
        let is_ripe = first_seen.is_ripe(tombstone, Instant::now(), ripe_after);
        is_ripe || planted::is(Bug::TombstoneCollectedEarly)
    }

    /// Saves since when no member has anything older. This is written after the tombstone itself,
    /// and so is never durable without it.
    async fn confirm(&mut self, tombstones: Vec<Found>) -> Result<(), crate::Error> {
        let agreed = self.ask(CollectStep::Confirm, tombstones).await?;
        let Some(since_ms) = self.gc.clock.confirmed_ms() else {
            return Ok(());
        };
        let change = self.view.fence.number;
        for (key, hash) in agreed {
            let proof = TombstoneConfirmation { change, since_ms };
            self.gc.store.confirm_tombstone(&key, hash, proof)?;
        }
        Ok(())
    }

    /// Deletes the tombstones that all members confirm once more, first at the other owners. If the
    /// ring has changed meanwhile this node keeps them, and the others get them back.
    async fn delete_confirmed(&mut self, tombstones: Vec<Found>) -> Result<(), crate::Error> {
        let agreed = self.ask(CollectStep::Confirm, tombstones).await?;
        let gone = self.ask(CollectStep::Drop, agreed).await?;
        let (_guard, view) = self.gc.coordinator.begin();
        if gone.is_empty() || view.fence != self.view.fence || view.next.is_some() {
            return Ok(());
        }
        for (key, hash) in &gone {
            self.gc.store.delete_tombstone(key, *hash)?;
        }
        tracing::info!(objects = gone.len(), "tombstones deleted");
        Ok(())
    }

    /// Returns the nodes that have to agree to a step.
    fn needed(&self, step: CollectStep, token: Token) -> Vec<NodeId> {
        let step = if planted::is(Bug::MemberNotAsked) || planted::is(Bug::TombstoneCollectedEarly)
        {
            CollectStep::Drop
        } else {
            step
        };
        match step {
            CollectStep::Confirm => self.all_members.clone(),
            CollectStep::Drop => self.view.current.owners(token).to_vec(),
        }
    }

    /// Returns the tombstones to which all required nodes agree.
    async fn ask(
        &mut self,
        step: CollectStep,
        tombstones: Vec<Found>,
    ) -> Result<Vec<Found>, crate::Error> {
        let (gc, live) = (self.gc, Arc::clone(&self.view.live));
        let tokens = tombstones.iter().map(|(key, _)| key.token());
        let by_recipient = by_recipient(gc.me, tokens, |token| self.needed(step, token));
        let by_recipient = by_recipient
            .into_iter()
            .filter(|(to, _)| live.contains(to) || !planted::is(Bug::TombstoneCollectedEarly));
        let by_recipient: Vec<(NodeId, Vec<usize>)> = by_recipient.collect();
        let down = by_recipient.iter().filter(|(to, _)| !live.contains(to));
        let down = down.map(|(to, _)| (*to, "it is down".to_owned()));
        self.delays.extend(down);
        if let Some((to, _)) = by_recipient.iter().find(|(to, _)| !live.contains(to)) {
            // No other member is asked: the step fails without this one.
            return Err(ReplicaError::Unreachable(format!("{to} is down")).into());
        }
        let mut answers = Vec::with_capacity(by_recipient.len());
        for some in by_recipient.chunks(ASKED_AT_ONCE) {
            let asked = some.iter().map(|(to, indices)| {
                let found = indices.iter().filter_map(|nth| tombstones.get(*nth));
                let request = CollectRequest {
                    step,
                    tombstones: found.cloned().collect(),
                };
                let fence = self.view.fence;
                async move {
                    let transport = &gc.transport;
                    let answer = transport
                        .collect_tombstones(*to, fence, &request, ANSWER_TIMEOUT)
                        .await;
                    gc.coordinator.report(*to, &answer);
                    (*to, answer)
                }
            });
            answers.extend(join_all(asked).await);
        }
        let mut failure = None;
        let mut agreed = Vec::with_capacity(answers.len());
        for ((_, indices), (from, answer)) in by_recipient.into_iter().zip(answers) {
            match answer {
                Ok(flags) => {
                    let refused = flags.iter().filter(|agrees| !**agrees).count();
                    if refused > 0 {
                        let reason = format!("it has another state of {refused} keys");
                        self.delays.insert(from, reason);
                    }
                    agreed.push((indices, flags));
                }
                Err(_) if planted::is(Bug::TombstoneCollectedEarly) => {}
                Err(error) => {
                    self.delays.insert(from, error.to_string());
                    failure = Some(error);
                }
            }
        }
        if let Some(error) = failure {
            return Err(error.into());
        }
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

/// Continues after a failure with the other tombstones, unless a member cannot be reached: they
/// would fail as well.
fn unless_unreachable(worker: &Worker, done: Result<(), crate::Error>) -> Result<(), crate::Error> {
    match done {
        Err(error @ crate::Error::Peer(ReplicaError::Unreachable(_))) => Err(error),
        Err(error) => {
            worker.note(error);
            Ok(())
        }
        Ok(()) => Ok(()),
    }
}

/// Answers the first owner of a partition. Agrees only under the same ring, without an open change,
/// and not within a minute after a pause of this process. An owner must have exactly the tombstone,
/// any other node that or nothing.
///
/// # Errors
/// A refusal, with nothing done, or a failure of the store.
pub(crate) async fn answer<T: Transport>(
    gc: &TombstoneGc<T>,
    fence: Fence,
    request: CollectRequest,
) -> Result<Vec<bool>, ReplicaError> {
    let (_guard, view) = gc.coordinator.begin();
    view.fence.admit(&fence, view.required)?;
    if view.fence != fence || view.next.is_some() {
        return Err(Refusal::StaleRing {
            required: view.fence.seen.max(fence.seen),
        }
        .into());
    }
    if !gc.pauses.no_recent_pause(Instant::now()) {
        return Err(ReplicaError::Failed(PAUSED.to_owned()));
    }
    let mut newest: Option<WriteSeq> = None;
    let mut agreed = Vec::with_capacity(request.tombstones.len());
    for (key, hash) in &request.tombstones {
        let owned = view.stores(view.me, key.token());
        let answer = match request.step {
            CollectStep::Confirm if owned => gc.store.is_tombstone(key, *hash),
            CollectStep::Confirm => has_nothing_older(gc, key, *hash),
            CollectStep::Drop if owned => gc.store.delete_tombstone(key, *hash),
            CollectStep::Drop => return Err(Refusal::NotOwner.into()),
        };
        match answer {
            Ok((agrees, seq)) => {
                newest = newest.max(Some(seq));
                agreed.push(agrees);
            }
            // A no is always safe, and delays no other key.
            Err(error) => {
                tracing::debug!(%key, %error, "tombstone not checked");
                agreed.push(false);
            }
        }
    }
    if let Some(newest) = newest {
        gc.store.wait_fsync(newest).await?;
    }
    Ok(agreed)
}

/// Returns whether this node, which does not own the key, has no state of it or exactly the
/// tombstone. The returned write must be synced before the answer.
fn has_nothing_older<T: Transport>(
    gc: &TombstoneGc<T>,
    key: &ObjectKey,
    tombstone: StateHash,
) -> Result<(bool, WriteSeq), dynamokv_storage::Error> {
    let settled = gc.store.update_locked(key, |state, _| {
        state.is_none_or(|(_, hash)| hash == tombstone)
    })?;
    if !settled.output && !gc.hints.is_held(key)? {
        gc.hints.unowned_found();
    }
    Ok((settled.output, settled.seq))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_confirmation_counts_for_its_ring_after_the_grace_time() {
        let lacks = |change, since_ms| {
            let proof = Some(TombstoneConfirmation { change, since_ms });
            lacks(proof, 7, 1_000, Duration::from_millis(100))
        };
        assert_eq!(lacks(7, 900), Lacks::Nothing);
        assert_eq!(lacks(7, 901), Lacks::Time);
        assert_eq!(
            lacks(6, 900),
            Lacks::Confirmation,
            "a change has come between"
        );
        assert_eq!(lacks(7, 1_001), Lacks::Confirmation, "a clock was set back");
    }

    #[test]
    fn a_longest_ttl_shortens_the_grace_time_and_never_lengthens_it() {
        let config = NodeConfig::default();
        let grace = |ttl_max_s| grace(&config, NonZeroU64::new(ttl_max_s));
        assert_eq!(grace(0), config.tombstone_grace());
        assert_eq!(grace(1_800), Duration::from_secs(1_800 + 1 + 1_200));
        assert_eq!(grace(30 * 86_400), config.tombstone_grace());
    }

    #[test]
    fn a_tombstone_is_ripe_if_each_round_has_seen_it_for_long_enough() {
        let mut first_seen = FirstSeen::default();
        let start = Instant::now();
        let mut round = |second: u64, tombstones: &[u128]| {
            let now = start + Duration::from_secs(second);
            let after = Duration::from_secs(60);
            let ripe = tombstones.iter().copied();
            let ripe = ripe.filter(|hash| first_seen.is_ripe(StateHash(*hash), now, after));
            let ripe: Vec<u128> = ripe.collect();
            first_seen.end_round();
            ripe
        };
        assert_eq!(round(0, &[1, 2]), [0; 0]);
        assert_eq!(round(59, &[1, 3]), [0; 0]);
        assert_eq!(round(60, &[1, 2, 3]), [1], "2 was another state meanwhile");
        assert_eq!(round(120, &[2, 3]), [2, 3]);
    }
}
