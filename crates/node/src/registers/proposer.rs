//! The phases of the protocol for one register.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::{Answer, AnswerKind, Error, Membership};
use dynamokv_handoff::Backoff;
use dynamokv_register::{Action, Outcome, Proposal, Register, Slot, Verdict, Vote};
use dynamokv_ring::{NodeId, PartitionId, WriteRings};
use dynamokv_storage::planted::{self, Bug};
use dynamokv_storage::{Error as StorageError, ObjectKey};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::Registers;
use super::peers::{Peers, epoch};
use super::queue::Queue;
use crate::base::lost;

/// Limits of the random pause before another attempt.
const PAUSES: Backoff = Backoff {
    min: Duration::from_millis(2),
    max: Duration::from_millis(128),
};

/// A quorum has accepted this node's ballot, and so has promised it the next one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Promise {
    accepted: u64,
    /// The promise ends when the quorums change.
    quorums: Option<(u64, WriteRings)>,
}

/// How many owners a phase asks and waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reach {
    /// Asks a quorum, and the others only if that fails or is slow.
    Fewest,
    /// Asks all, and waits for a quorum.
    Quorum,
    /// Waits for all that are not slow.
    All,
}

/// One read or one round, in as many attempts as it takes.
pub(super) struct Proposer<'a> {
    peers: Peers<'a>,
    key: &'a ObjectKey,
    encoded_key: Bytes,
    partition: PartitionId,
    deadline: Instant,
    /// Number of pauses so far.
    pauses: u32,
    /// The answers to the last phase.
    pub(super) answers: Vec<Answer>,
}

impl<'a> Proposer<'a> {
    pub(super) fn new(registers: &'a Registers, key: &'a ObjectKey, deadline: Instant) -> Self {
        let view = registers.cluster.view();
        let partition = view.current.partition_of(key.token());
        Self {
            peers: Peers::new(registers, view, partition),
            key,
            encoded_key: key.encode(),
            partition,
            deadline,
            pauses: 0,
            answers: Vec::new(),
        }
    }

    /// Decides the first commands of the queue, and returns their outcomes by their numbers.
    pub(super) async fn serve(&mut self, queue: &Queue) -> Result<Vec<(u64, Outcome)>, Error> {
        let registers = self.peers.registers;
        let mut promise = self.turn(queue).await?;
        let key = self.key;
        loop {
            let own = self.own_slot();
            if own.is_none() {
                self.replace_if_lost(queue)?;
            }
            // Reads, and clients that wait for a lock, write nothing if a quorum has one value.
            let look = |found, last| queue.look((registers, key), found, last);
            if let Some(last) = queue.last_of_lookers()
                && own
                    .as_ref()
                    .is_none_or(|own| look(own.register.clone(), last).is_some())
                && let Some(found) = Box::pin(self.read_chosen()).await
                && let Some(outcomes) = look(found, last)
            {
                return Ok(outcomes);
            }
            let prepared = match self.redeem(promise.take(), own) {
                None => Box::pin(self.prepare()).await,
                prepared => prepared,
            };
            if let Some((ballot, found)) = prepared {
                let batch = queue.propose((registers, key), found, ballot).await?;
                if planted::is(Bug::RefusedEarly) {
                    let mut refused = batch.outcomes.clone();
                    refused.retain(|(_, outcome)| outcome.verdict() != Verdict::Applied);
                    queue.answer(refused, &[], registers.me);
                }
                *promise = self.accept(ballot, &batch.register, Reach::Quorum).await;
                if promise.is_some() {
                    return Ok(batch.outcomes);
                }
            }
            self.refuse_if_full()?;
            self.pause().await?;
        }
    }

    /// Fails if the disk of this node is full, and no owner took part in the last attempt. Their
    /// disks are then most likely full too, and further attempts would only end at the deadline.
    fn refuse_if_full(&self) -> Result<(), Error> {
        let has_failed = |answer: &Answer| match &answer.kind {
            AnswerKind::Failed(reason) => reason != OUTBID && reason != LEARNER,
            other => matches!(other, AnswerKind::Down),
        };
        if self.answers.iter().all(has_failed) && self.has_live_quorum() {
            self.peers.registers.store.engine().check_room()?;
        }
        Ok(())
    }

    /// If the only copy of the register is damaged, deletes it for the commands that replace it.
    /// All others fail.
    fn replace_if_lost(&self, queue: &Queue) -> Result<(), Error> {
        let registers = self.peers.registers;
        let key = self.key;
        if !lost::has_only_copies(&self.peers.view) {
            return Ok(());
        }
        let read = registers.acceptor.read(self.partition, key);
        let Err(damage @ StorageError::Damaged { .. }) = read else {
            return Ok(());
        };
        let error = lost::error(registers.me, &damage.to_string());
        if !queue.keep_replacing(&error) {
            return Err(error);
        }
        Ok(registers.acceptor.delete_damaged(self.partition, key)?)
    }

    /// Writes the present value again, to all live owners.
    pub(super) async fn rewrite(&mut self) -> Result<(), Error> {
        let queue = Queue::of(self.peers.registers, self.key);
        let mut promise = self.turn(&queue).await?;
        let slow = self.peers.registers.slow();
        let mut rounds = pin!(self.rewrite_in_rounds());
        if let Ok(rewritten) = timeout(slow, &mut rounds).await {
            *promise = Some(rewritten?);
            return Ok(());
        }
        // Clients must not queue behind a repair that waits for a silent owner.
        drop(promise);
        rounds.await.map(drop)
    }

    async fn rewrite_in_rounds(&mut self) -> Result<Promise, Error> {
        loop {
            let began = Instant::now();
            let prepared = if planted::is(Bug::RegisterCopied) {
                let ballot = self.peers.registers.ballots.next();
                self.own_slot().map(|own| (ballot, own.register))
            } else {
                self.prepare().await
            };
            if let Some((ballot, register)) = prepared
                && let Some(promise) = self.accept(ballot, &register, Reach::All).await
                && self.own_slot().is_some_and(|own| own.accepted >= ballot)
            {
                return Ok(promise);
            }
            // A client whose round this attempt has interrupted needs time for a whole new one. On
            // busy nodes that is longer than any pause, and the two would outbid each other in
            // turn.
            sleep_until(self.deadline.min(Instant::now() + began.elapsed() * 2)).await;
            self.pause().await?;
        }
    }

    /// Returns the value if a quorum has accepted it at one ballot. It may have expired.
    pub(super) async fn read_chosen(&mut self) -> Option<Register> {
        let own = self.own_slot().unwrap_or_default();
        let action = Action::Read(self.proposal(own.accepted, Register::default()));
        let votes = self.gather(action, Reach::Fewest).await?;
        Some(match self.peers.owners.chosen(&votes)? {
            slot if slot.accepted == own.accepted => own.register,
            slot => slot.register.clone(),
        })
    }

    /// Phase 1. Returns the ballot, and the value to continue from.
    async fn prepare(&mut self) -> Option<(u64, Register)> {
        let ballot = self.peers.registers.ballots.next();
        let action = Action::Prepare(self.proposal(ballot, Register::default()));
        let votes = self.gather(action, Reach::Quorum).await?;
        Some((ballot, self.peers.owners.latest(&votes)?.register.clone()))
    }

    /// Returns what phase 1 would, if no other node is known to have proposed since the promise.
    fn redeem(&self, promise: Option<Promise>, own: Option<Slot>) -> Option<(u64, Register)> {
        let own = own.filter(|own| promise == Some(self.promise(own.accepted)))?;
        let is_last = own.promised == own.register.next_ballot(own.accepted)
            || planted::is(Bug::PromiseOutlivesStage);
        (is_last && self.has_live_quorum()).then_some((own.promised, own.register))
    }

    /// Phase 2. Returns the promise of the next ballot if the value is chosen.
    async fn accept(&mut self, ballot: u64, register: &Register, reach: Reach) -> Option<Promise> {
        let action = Action::Accept(self.proposal(ballot, register.clone()));
        self.gather(action, reach).await?;
        Some(self.promise(ballot))
    }

    /// Asks the owners, and returns their votes if they are a quorum. For a client, unproven voters
    /// count if the other owners fail or are slow: a majority that has restarted must answer.
    async fn gather(&mut self, action: Action, reach: Reach) -> Option<Vec<Vote>> {
        let peers = &self.peers;
        let deadline = self.deadline;
        let request = &peers.request(action);
        let live = peers.live();
        let unanswered = |node| {
            let kind = if live.contains(&node) {
                AnswerKind::Silent
            } else {
                AnswerKind::Down
            };
            Answer { node, kind }
        };
        self.answers = peers.owners.nodes().into_iter().map(unanswered).collect();
        let fewest = (1..=live.len()).find(|count| peers.owners.could_decide(&live[..*count]))?;
        let (first, mut rest) = live.split_at(if reach == Reach::Fewest {
            fewest
        } else {
            live.len()
        });
        let ask = |&node: &NodeId| async move { (node, peers.ask(node, request, deadline).await) };
        let mut calls: FuturesUnordered<_> = first.iter().map(ask).collect();
        let slow = peers.registers.slow();
        let may_trust = reach != Reach::All && !peers.registers.config.require_catch_up;
        let mut votes = Vec::new();
        let mut is_outbid = false;
        loop {
            let is_quorum = peers.owners.is_quorum(&votes);
            if is_quorum && reach != Reach::All {
                return Some(votes);
            }
            let last_resort = (may_trust && !is_outbid)
                .then(|| peers.owners.with_unproven(&votes))
                .flatten();
            let next = match timeout(slow, calls.next()).await {
                Ok(next) => next,
                Err(_) => {
                    self.suspect_silent(rest);

                    // After a refusal, another attempt is more promising than a slow owner.
                    if is_quorum || is_outbid || last_resort.is_some() || !rest.is_empty() {
                        None
                    } else {
                        calls.next().await
                    }
                }
            };
            let Some((node, answered)) = next else {
                if rest.is_empty() {
                    return is_quorum.then_some(votes).or(last_resort);
                }
                calls.extend(std::mem::take(&mut rest).iter().map(ask));
                continue;
            };
            let kind = match answered {
                Ok(mut response) => {
                    peers.registers.ballots.see(response.slot.promised);
                    is_outbid |= response.is_outbid;
                    match response.standings.pop().filter(|_| !response.is_outbid) {
                        Some(standing) => {
                            let counts = standing.counts() || may_trust && standing.is_voter;
                            let slot = response.slot;
                            votes.push(Vote {
                                node,
                                standing,
                                slot,
                            });
                            if counts {
                                AnswerKind::Replica
                            } else {
                                AnswerKind::Failed(LEARNER.to_owned())
                            }
                        }
                        None => AnswerKind::Failed(OUTBID.to_owned()),
                    }
                }
                Err(error) => AnswerKind::Failed(error.to_string()),
            };
            if let Some(answer) = self.answers.iter_mut().find(|answer| answer.node == node) {
                answer.kind = kind;
            }
        }
    }

    /// Suspects the owners that were asked in this phase, and have not answered.
    fn suspect_silent(&self, unasked: &[NodeId]) {
        for answer in &self.answers {
            if answer.kind == AnswerKind::Silent && !unasked.contains(&answer.node) {
                self.peers.registers.cluster.suspect(answer.node);
            }
        }
    }

    /// Waits before another attempt, which uses the current view. Fails if none can succeed.
    async fn pause(&mut self) -> Result<(), Error> {
        let registers = self.peers.registers;
        let until = Instant::now() + PAUSES.jittered(self.pauses + 1, registers.ballots.random());
        if until >= self.deadline || !self.has_live_quorum() {
            return Err(self.no_majority());
        }

        self.pauses += 1;
        sleep_until(until).await;
        self.peers = Peers::new(registers, registers.cluster.view(), self.partition);
        Ok(())
    }

    async fn turn<'q>(&self, queue: &'q Queue) -> Result<MutexGuard<'q, Option<Promise>>, Error> {
        let locked = timeout_at(self.deadline, queue.turn.lock()).await;
        locked.map_err(|_| Error::TooLate)
    }

    /// This node's slot, which may be unsynced or outdated.
    fn own_slot(&self) -> Option<Slot> {
        let registers = self.peers.registers;
        if !self.peers.view.stores(registers.me, self.key.token()) {
            return None;
        }
        registers.acceptor.read(self.partition, self.key).ok()
    }

    fn has_live_quorum(&self) -> bool {
        self.peers.owners.could_decide(&self.peers.live())
    }

    fn promise(&self, accepted: u64) -> Promise {
        let quorums = (epoch(&self.peers.view), self.peers.view.writes);
        let quorums = Some(quorums).filter(|_| !planted::is(Bug::PromiseOutlivesStage));
        Promise { accepted, quorums }
    }

    fn proposal(&self, ballot: u64, register: Register) -> Proposal {
        Proposal {
            key: self.encoded_key.clone(),
            ballot,
            register,
        }
    }

    fn no_majority(&mut self) -> Error {
        let answers = std::mem::take(&mut self.answers);
        Error::NoMajority { answers }
    }
}

const LEARNER: &str = "it has not caught up with the other owners yet";
const OUTBID: &str = "another request for the key came in between";
