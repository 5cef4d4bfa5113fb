//! Calls the nodes that want to join (*joiners*), and tells which of them may. A joiner is *lost*
//! if it is removed, stays silent, or keeps restarting during its change.
//!
//! Gossip is not enough: a node behind a firewall gossips, but takes no writes. Each member calls
//! by itself, so that any of them can become the one that proposes changes.
//!
//! A change with a lost joiner is aborted. That joiner is then on *probation*: it must answer for
//! some time before it is planned into a change again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dynamokv_coordinator::{Membership, ReplicaError};
use dynamokv_gossip::{ChangeId, Gossip, KEY_CHANGE, Stage, StageMark, WaitReason};
use dynamokv_ring::NodeId;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::Open;
use super::ledger::Ledger;
use crate::base::peer_request::{PeerRequest, peer_request};
use crate::base::{Base, joiner_copies};
use crate::membership::absence::GRACE_INTERVALS;

const TIMEOUT: Duration = Duration::from_secs(2);
/// Number of times that a joiner may restart during one change.
const RESTARTS_MAX: u32 = 5;
/// Gossip intervals for which a joiner must answer after its first abort. Each further one more
/// than doubles them.
const PROBATION_INTERVALS: u32 = 10;
/// Number of aborts after which a join is withdrawn. Each one makes tombstones wait anew.
pub(super) const ABORTS_MAX: usize = 6;

peer_request! {
    /// Asks a joiner whether it can take part. The answer is its stage as in gossip, or empty.
    11: ReportStage(() as message) -> String
}

/// What this member has seen of each joiner.
#[derive(Default)]
pub(crate) struct Joiners(Mutex<BTreeMap<NodeId, Record>>);

struct Record {
    answers: bool,
    /// Since when `answers` has had its value. A restart ends a time of answers too.
    since: Instant,
    next_call: Instant,
    /// The joiner's generation in gossip, which grows at each of its starts.
    generation: Option<u64>,
    /// The change in which `restarts` were counted.
    change: Option<ChangeId>,
    restarts: u32,
}

impl Joiners {
    /// Calls for as long as the node runs. `review` follows each round of calls.
    pub(crate) async fn watch(&self, base: &Base, review: impl Fn()) -> ! {
        let mut changes = base.cluster.changes();
        loop {
            let joiners = base.cluster.gossip().with(|gossip| known(gossip));
            self.0.lock().retain(|id, _| joiners.contains(id));
            if joiners.is_empty() {
                changes.changed().await;
                continue;
            }

            let is_due = |id: &NodeId| {
                let records = self.0.lock();
                records
                    .get(id)
                    .is_none_or(|record| record.next_call <= Instant::now())
            };
            let calls = joiners
                .into_iter()
                .filter(is_due)
                .map(|id| self.call(base, id));
            if !join_all(calls).await.is_empty() {
                review();
            }
            let _ = timeout(base.config.gossip_interval() / 4, changes.changed()).await;
        }
    }

    /// Returns whether each joiner of the change answers now, and has its data.
    pub(super) async fn are_ready(&self, base: &Base, open: &Open) -> bool {
        let marks = join_all(open.joiners().map(|id| self.call(base, id))).await;
        let stage = |mark: Option<StageMark>| mark?.stage_of(open.change.id());
        marks
            .into_iter()
            .all(|mark| stage(mark) >= Some(Stage::Streamed))
    }

    /// Returns the joiners of the change that are removed, stay silent, or keep restarting.
    pub(super) fn lost(&self, base: &Base, open: &Open) -> Vec<NodeId> {
        let removed = base.cluster.gossip().with(|gossip| gossip.removals());
        let grace = base.config.gossip_interval() * GRACE_INTERVALS;
        let has_failed = |record: &Record| {
            record.change == Some(open.change.id())
                && (!record.answers && record.since.elapsed() >= grace
                    || record.restarts > RESTARTS_MAX)
        };

        let records = self.0.lock();
        let is_lost = |id: &NodeId| removed.contains(id) || records.get(id).is_some_and(has_failed);
        open.joiners().filter(is_lost).collect()
    }

    /// Returns the live nodes that may not be planned into a change yet.
    pub(super) fn held(&self, base: &Base, ledger: &Ledger) -> BTreeMap<NodeId, WaitReason> {
        let waiting = base.cluster.gossip().with(|gossip| {
            let is_outside = |id| {
                gossip
                    .ring_state()
                    .is_some_and(|ring_state| !ring_state.in_a_ring(id))
            };
            let mut joiners = known(gossip);
            joiners.retain(|id| gossip.is_live(*id) && is_outside(*id));
            joiners
        });

        let records = self.0.lock();
        let reason = |id: NodeId| {
            let Some(record) = records.get(&id).filter(|record| record.answers) else {
                return Some(WaitReason::Silent);
            };
            // The factor is 0 before the first abort, and then 1, 3, 7 and so on.
            let factor = (1 << ledger.aborts_by(id).min(ABORTS_MAX)) - 1;
            let probation = base.config.gossip_interval() * PROBATION_INTERVALS * factor;
            (record.since.elapsed() < probation).then_some(WaitReason::Probation)
        };
        waiting
            .into_iter()
            .filter_map(|id| Some((id, reason(id)?)))
            .collect()
    }

    /// Returns the stage of a joiner, if it answers and has one.
    async fn call(&self, base: &Base, id: NodeId) -> Option<StageMark> {
        let answer = match base.cluster.gossip().with(|gossip| gossip.is_live(id)) {
            true => ReportStage(()).ask(base, id, TIMEOUT).await.ok(),
            false => None,
        };
        self.note(base, id, answer.is_some());
        answer?.parse().ok()
    }

    fn note(&self, base: &Base, id: NodeId, answers: bool) {
        let gossip = base.cluster.gossip();
        let generation = gossip.with(|gossip| gossip.member(id).map(|state| state.generation));
        let change = gossip.with(|gossip| gossip.ring_state()?.open_id());
        let is_cut_off = gossip.with(|gossip| is_in_minority(gossip));

        let now = Instant::now();
        let mut records = self.0.lock();
        let record = records.entry(id).or_insert(Record {
            answers,
            since: now,
            next_call: now,
            generation,
            change,
            restarts: 0,
        });

        // Silence tells nothing of the joiner while this member is the one that is cut off.
        let has_restarted = record.generation != generation;
        let begins_anew = if answers { has_restarted } else { is_cut_off };
        if record.answers != answers || begins_anew {
            record.since = now;
        }

        record.restarts = match record.change == change {
            true => record.restarts + u32::from(has_restarted),
            false => 0,
        };
        // A joiner that does not answer is called four times as often.
        record.next_call = now + base.config.gossip_interval() / if answers { 1 } else { 4 };
        record.answers = answers;
        record.generation = generation;
        record.change = change;
    }
}

/// Answers the call of a member with the text of this node's stage.
pub(crate) fn answer(base: &Base) -> Result<String, ReplicaError> {
    let has_old_copies = joiner_copies::too_old(base, &base.cluster.view())?.is_some();
    if has_old_copies || base.cluster.is_quarantined() {
        return Err(ReplicaError::Failed("this node cannot join yet".to_owned()));
    }

    let gossip = base.cluster.gossip();
    Ok(gossip.with(|gossip| {
        gossip
            .kv(base.me, KEY_CHANGE)
            .unwrap_or_default()
            .to_owned()
    }))
}

/// Returns the nodes that join or want to; none unless this node is a member.
fn known(gossip: &Gossip) -> BTreeSet<NodeId> {
    let Some(ring_state) = gossip
        .ring_state()
        .filter(|ring_state| ring_state.current.contains(gossip.local().id))
    else {
        return BTreeSet::new();
    };

    let waiting = gossip
        .members()
        .filter(|state| state.profile.status.wants_in());
    let waiting = waiting
        .map(|state| state.id)
        .filter(|id| gossip.is_live(*id));
    let planned = ring_state.open.iter().flat_map(|open| open.target.ids());
    waiting
        .chain(planned)
        .filter(|id| !ring_state.current.contains(*id))
        .collect()
}

fn is_in_minority(gossip: &Gossip) -> bool {
    gossip.ring_state().is_some_and(|ring_state| {
        let down = ring_state.current.ids().filter(|id| !gossip.is_live(*id));
        !ring_state.current.keeps_majority_without(&down.collect())
    })
}
