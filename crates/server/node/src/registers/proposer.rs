//! The proposer of CASPaxos, for one linearizable key (a *register*). It runs *rounds* among the
//! key's replicas (*owners*), each in these steps:
//!
//! 1. *Prepare:* a quorum of owners promises a new ballot, and reports what it has accepted.
//! 2. The waiting commands are applied to the value with the highest ballot.
//! 3. *Accept:* a quorum accepts the result, which is then *chosen*.
//!
//! A proposer that is outbid, or finds no quorum, tries again after a random pause. There are two
//! shortcuts. An accept also promises the next ballot, so the node that wrote last skips the
//! prepare. And commands that change nothing need neither phase if a quorum reports the same
//! accepted ballot.
//!
//! An owner's *slot* has its promised ballot and accepted value for the key. An owner that may lack
//! earlier votes is a *learner* until it has caught up; the others are *voters*. The *near owner*
//! proposes for the callers in its zone while no other node does; see `forward`. `planted::is`
//! enables a deliberate bug, in tests only.
//!
//! The *fast path* batches the messages of a phase with those of other keys, and succeeds only if a
//! majority answers alike. An owner is *quiet* if it owes an answer, and has sent nothing for a few
//! of its usual round trips. A *hedge* is to go on without such an owner.
//!
//! Invariant: every outcome, a refusal too, rests on a value that was chosen, and was the latest at
//! some time after the command arrived. A value that only a minority has accepted may yet be lost.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::quorum::Wait;
use dynamokv_coordinator::{Answer, AnswerKind, Error, Membership, ReplicaError};
use dynamokv_handoff::Backoff;
use dynamokv_register::{Action, Proposal, Register, Response, Slot, Verdict, Vote};
use dynamokv_ring::{NodeId, PartitionId, WriteRings};
use dynamokv_storage::planted;
use dynamokv_storage::{Error as StorageError, ObjectKey};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::acceptors::{Acceptors, Nodes, Outgoing, epoch};
use super::batch::QueuedOutcome;
use super::fast_path::Phase;
use super::queue::Queue;
use super::splices::SplicedAccept;
use super::{Registers, fast_path};
use crate::base::lost;

/// Limits of the random pause before another attempt.
const PAUSES: Backoff = Backoff {
    min: Duration::from_millis(2),
    max: Duration::from_millis(128),
};

/// The near owner takes a key over from another proposer after so long without a round.
const QUIET: Duration = Duration::from_secs(10);

/// A quorum has promised this node a ballot: by accepting its last round, or [ahead](super::ahead).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Promise {
    /// The ballot of the value that the quorum has; 0 if it has none.
    accepted: u64,
    ballot: u64,
    /// The promise is void under other quorums, whose owners have not given it. `None` only with a
    /// planted bug.
    quorums: Option<Quorums>,
}

impl Promise {
    /// Returns whether a slot has seen no other proposer since.
    fn is_for(&self, slot: &Slot) -> bool {
        slot.accepted == self.accepted && slot.promised == self.ballot
    }
}

/// Identifies the quorums of one stage of a membership change.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Quorums {
    /// Grows twice in a change: when the next ring begins to vote, and when it has all values.
    epoch: u64,
    writes: WriteRings,
}

/// The result of phase 1.
struct Prepared {
    /// The ballot that a quorum has promised.
    ballot: u64,
    /// Has the value from which phase 2 must continue.
    found: Slot,
}

/// What a phase asks of each owner.
enum Asked<'a> {
    Plain(&'a Outgoing),
    Spliced(Arc<SplicedAccept>),
}

impl Asked<'_> {
    async fn send(
        &self,
        acceptors: &Acceptors<'_>,
        to: NodeId,
        deadline: Instant,
    ) -> Result<Response, ReplicaError> {
        match self {
            Self::Plain(request) => acceptors.ask(to, request, deadline).await,
            Self::Spliced(accept) => Box::pin(Arc::clone(accept).ask(to, deadline)).await,
        }
    }

    fn wait(&self) -> Option<Wait> {
        match self {
            Self::Plain(request) => request.wait(),
            Self::Spliced(_) => Some(Wait::Write),
        }
    }
}

/// How many owners a phase asks and waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    /// Asks a quorum, and the others only if that fails or is slow.
    Fewest,
    /// Asks all, and waits for a quorum.
    Quorum,
    /// Asks all, and waits for all that are not slow. For repairs, which should reach every owner.
    All,
}

/// When a rewrite is done.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    /// A quorum and this node have accepted one of its rounds.
    Chosen,
    /// Also when this node has accepted any round above the ballots that it had seen before. That
    /// round continues from every value chosen earlier. On a busy key with far owners, the rewrite
    /// may never win one itself.
    CaughtUp,
}

/// The responses to one phase so far.
struct Tally {
    votes: Vec<Vote>,
    /// Whether an owner has promised a higher ballot.
    is_outbid: bool,
    /// Whether unproven voters count as a last resort.
    may_trust: bool,
}

impl Tally {
    /// Adds the response of an owner. Returns how replies and errors show it.
    fn add(&mut self, node: NodeId, mut response: Response) -> AnswerKind {
        self.is_outbid |= response.is_outbid;
        let Some(voter_state) = response.voter_states.pop().filter(|_| !response.is_outbid) else {
            return AnswerKind::Failed(OUTBID.to_owned());
        };

        // The vote of a learner is kept too, since all owners together are a quorum.
        let counts = voter_state.counts() || self.may_trust && voter_state.is_voter;
        self.votes.push(Vote {
            node,
            voter_state,
            slot: response.slot,
        });

        if counts {
            AnswerKind::Replica
        } else {
            AnswerKind::Failed(LEARNER.to_owned())
        }
    }
}

/// One read or one round, in as many attempts as it takes.
pub(super) struct Proposer<'a> {
    acceptors: Acceptors<'a>,
    key: &'a ObjectKey,
    encoded_key: Bytes,
    partition: PartitionId,
    deadline: Instant,
    /// Number of pauses so far.
    pauses: u32,
    /// The answers to the last phase.
    pub(super) answers: Vec<Answer>,
    /// Whether an owner has responded in that phase, even as a learner or with a higher ballot.
    has_response: bool,
    /// Whether the acceptor of this node has failed in that phase.
    has_failed_here: bool,
}

impl<'a> Proposer<'a> {
    pub(super) fn new(registers: &'a Registers, key: &'a ObjectKey, deadline: Instant) -> Self {
        let view = registers.cluster.view();
        let partition = view.current.partition_of(key.token());
        Self {
            acceptors: Acceptors::new(registers, view, partition),
            key,
            encoded_key: key.encode(),
            partition,
            deadline,
            pauses: 0,
            answers: Vec::new(),
            has_response: false,
            has_failed_here: false,
        }
    }

    /// Decides the first commands of the queue, and returns their outcomes, each with the arrival
    /// number of its command. Returns none if it has declined commands instead.
    pub(super) async fn serve(
        &mut self,
        registers: &Arc<Registers>,
        queue: &Queue,
    ) -> Result<Vec<QueuedOutcome>, Error> {
        let mut promise = self.turn(queue).await?;
        let key = self.key;
        // Keyspaces take turns on the threads of the runtime, so that one cannot delay all others.
        let time_slice = || registers.slices.ready(key.keyspace().as_str());

        loop {
            time_slice().await;
            let own = self.own_slot();
            if own.is_none() {
                self.replace_if_lost(queue)?;
            }

            if queue.may_decline() && !self.suits_near_owner(queue, *promise, own.as_ref()) {
                queue.decline(registers.me);
                return Ok(Vec::new());
            }

            // Reads, and conditional writes that are refused, need no round if a quorum agrees on
            // the value. They are first tried on this node's copy, to spare a read that would be in
            // vain.
            let dry_run = |found, last| queue.dry_run(registers, key, found, last);
            if let Some(last) = queue.last_if_read_only()
                && own
                    .as_ref()
                    .is_none_or(|own| dry_run(own.register.clone(), last).is_some())
                && let Some(found) = Box::pin(self.read_chosen(Reach::Fewest)).await
                && let Some(outcomes) = dry_run(found, last)
            {
                return Ok(outcomes);
            }

            // Phase 1, unless the last round has left a promise.
            let prepared = match self.redeem(promise.take(), own) {
                None => {
                    let prepared = Box::pin(self.prepare_soon(registers)).await;
                    time_slice().await;
                    prepared
                }
                prepared => prepared,
            };

            // Phase 2.
            if let Some(prepared) = prepared {
                let found = prepared.found.register.clone();

                // Phase 1 may have found a value with a ttl, which the near owner must leave to the
                // first owner. The commands that are not declined go on with this ballot, or a
                // steady flow of declined ones would starve them.
                if queue.may_decline() && queue.would_lease(registers, key, found.clone()) {
                    queue.decline(registers.me);
                    if !queue.has_commands() {
                        return Ok(Vec::new());
                    }
                }

                // A command with a ttl may arrive while a slow program runs.
                let batch = queue
                    .propose(registers, key, found, prepared.ballot)
                    .await?;
                if batch.register.expires_ms.is_some() && queue.may_decline() {
                    queue.decline(registers.me);
                    return Ok(Vec::new());
                }

                if planted::is("refused-early") {
                    let mut refused = batch.outcomes.clone();
                    refused.retain(|it| it.outcome.verdict() != Verdict::Applied);
                    queue.answer(refused, &[], registers.me);
                }
                *promise = self.accept_soon(registers, prepared, &batch.register).await;
                if promise.is_some() {
                    return Ok(batch.outcomes);
                }
            }

            self.refuse_if_full()?;
            self.pause().await?;
        }
    }

    /// Returns whether this node may propose although it is not the first owner of the key.
    ///
    /// It has one attempt, and only while no other node proposes, so two nodes never outbid each
    /// other in turn. It leaves values with a ttl to the first owner, where the commands of all
    /// zones meet: only the process that has granted a lease can end it on time.
    fn suits_near_owner(
        &self,
        queue: &Queue,
        promise: Option<Promise>,
        own: Option<&Slot>,
    ) -> bool {
        let registers = self.acceptors.registers;
        let Some(own) = own.filter(|_| self.pauses == 0) else {
            return false;
        };
        let register = &own.register;

        let has_proposed_last = promise.is_some_and(|promise| promise.is_for(own));

        // Rounds without phase 1 draw no new ballot, so the time of the last write counts too.
        let since_write_ms = registers.clock.now_ms().abs_diff(register.time_ms);
        let since_ballot = registers.ballots.age(own.promised);
        let is_quiet = since_ballot.min(Duration::from_millis(since_write_ms)) >= QUIET;

        (has_proposed_last || is_quiet)
            && register.expires_ms.is_none()
            && !queue.would_lease(registers, self.key, register.clone())
    }

    /// Fails if the disk of this node is full, and no owner took part in the last attempt. Their
    /// disks are then most likely full too, and further attempts would only end at the deadline.
    fn refuse_if_full(&self) -> Result<(), Error> {
        let is_silent = |answer: &Answer| answer.kind == AnswerKind::Silent;
        let have_all_failed = !self.has_response && !self.answers.iter().any(is_silent);

        if have_all_failed && self.acceptors.has_live_quorum() {
            self.acceptors.registers.store.engine().check_free_space()?;
        }
        Ok(())
    }

    /// If the only copy of the register is damaged, deletes it for the commands that replace it.
    /// All others fail.
    fn replace_if_lost(&self, queue: &Queue) -> Result<(), Error> {
        let registers = self.acceptors.registers;
        let key = self.key;
        if !lost::has_only_copies(&self.acceptors.view) || registers.would_stall(self.partition) {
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
    pub(super) async fn rewrite(&mut self, goal: Goal) -> Result<(), Error> {
        let queue = Queue::of(self.acceptors.registers, self.key);
        let mut promise = self.turn(&queue).await?;

        let slow = self.acceptors.registers.slow();
        let mut rounds = pin!(self.rewrite_in_rounds(goal));
        if let Ok(rewritten) = timeout(slow, &mut rounds).await {
            *promise = rewritten?;
            return Ok(());
        }

        // Clients must not queue behind a repair that waits for a silent owner.
        tracing::debug!("slow linearizable repair yields");
        drop(promise);
        rounds.await.map(drop)
    }

    /// Runs rounds that change nothing, until the goal is reached. Returns a promise if it won one.
    async fn rewrite_in_rounds(&mut self, goal: Goal) -> Result<Option<Promise>, Error> {
        // A ballot above all that this node has seen so far; see `Goal::CaughtUp`.
        let unseen = self.acceptors.registers.ballots.next();
        // On a link with little bandwidth the deadline is far off, so that one slow attempt can
        // finish. Retries must end sooner.
        let retries_end = Instant::now() + super::scan::TIMEOUT;
        loop {
            let began = Instant::now();
            let prepared = if planted::is("register-copied") {
                let ballot = self.acceptors.registers.ballots.next();
                self.own_slot().map(|own| Prepared { ballot, found: own })
            } else {
                self.prepare().await
            };
            if let Some(Prepared { ballot, found }) = prepared
                && let Some(promise) = self.accept(ballot, &found.register, Reach::All).await
                && self.own_slot().is_some_and(|own| own.accepted >= ballot)
            {
                return Ok(Some(promise));
            }

            // Further attempts would only write the value on the other owners again and again.
            if self.has_failed_here {
                self.acceptors.registers.store.engine().check_free_space()?;
            }

            // A client whose round this attempt has interrupted needs time for a whole new one. On
            // busy nodes that is longer than any pause, and the two would outbid each other in
            // turn.
            if !self.has_caught_up(goal, unseen).await? {
                if Instant::now() >= retries_end {
                    return Err(self.no_majority());
                }
                sleep_until(self.deadline.min(Instant::now() + began.elapsed() * 2)).await;
            }
            if self.has_caught_up(goal, unseen).await? {
                return Ok(None);
            }
            self.pause().await?;
        }
    }

    /// Returns whether the goal is to catch up, and this node has accepted `ballot` or a higher
    /// one. Waits until that is synced.
    async fn has_caught_up(&self, goal: Goal, ballot: u64) -> Result<bool, Error> {
        if goal != Goal::CaughtUp || self.own_slot().is_none_or(|own| own.accepted < ballot) {
            return Ok(false);
        }

        let registers = self.acceptors.registers;
        if let Some(written) = registers.acceptor.last_write(self.partition)? {
            registers.store.wait_fsync(written).await?;
        }
        Ok(true)
    }

    /// Returns the value if a quorum has accepted it at one ballot. It may have expired.
    pub(super) async fn read_chosen(&mut self, reach: Reach) -> Option<Register> {
        // Owners that have accepted the same ballot as this node do not send their value.
        let own = self.own_slot().unwrap_or_default();
        let action = Action::Read(self.proposal(own.accepted, Register::default()));
        let votes = self.gather(action, reach).await?;

        Some(match self.acceptors.owners.chosen(&votes)? {
            slot if slot.accepted == own.accepted => own.register,
            slot => slot.register.clone(),
        })
    }

    /// Runs phase 1 for a key that has never had a value, unless a write has arrived already, and
    /// keeps the promise for that write.
    pub(super) async fn prepare_ahead(&mut self, registers: &Arc<Registers>, queue: &Queue) {
        if !queue.has_commands()
            && let Ok(mut promise) = queue.turn.try_lock()
            && let Some(own) = self.own_slot()
            && own.accepted == 0
            && !promise.is_some_and(|promise| promise.is_for(&own))
            && let Some(Prepared { ballot, .. }) = self.prepare_own(registers, own).await
        {
            *promise = Some(self.promise(0, ballot));
        }
    }

    /// Phase 1. Returns `None` if no quorum has promised the ballot.
    async fn prepare(&mut self) -> Option<Prepared> {
        let ballot = self.acceptors.registers.ballots.next();
        let action = Action::Prepare(self.proposal(ballot, Register::default()));
        let votes = self.gather(action, Reach::Quorum).await?;
        let found = self.acceptors.owners.latest(&votes)?.clone();
        Some(Prepared { ballot, found })
    }

    /// As [`prepare`](Self::prepare), on the fast path if that decides it.
    async fn prepare_soon(&mut self, registers: &Arc<Registers>) -> Option<Prepared> {
        if let Some(own) = self.own_slot()
            && let Some(prepared) = self.prepare_own(registers, own).await
        {
            return Some(prepared);
        }
        Box::pin(self.prepare()).await
    }

    /// Phase 1 on the fast path. It succeeds only if a majority has the value of this node.
    async fn prepare_own(&mut self, registers: &Arc<Registers>, own: Slot) -> Option<Prepared> {
        // Until the switch `format-11` is on, members may run release 0.1.1.
        if !registers.has_format_11() {
            return None;
        }

        registers.ballots.see(own.promised);
        let ballot = registers.ballots.next();
        let mut proposal = self.proposal(ballot, Register::default());
        // The owners compare their value with this node's by its ballot and its *horizon*, the
        // version above which it remembers all writes.
        proposal.base = own.accepted;
        proposal.register.horizon = own.register.horizon;

        self.run_fast(registers, Phase::Prepare, proposal).await?;
        Some(Prepared { ballot, found: own })
    }

    /// Uses the promise that this node has kept in place of phase 1, unless its own slot shows that
    /// another node has proposed since. If one has done so unnoticed, phase 2 is outbid.
    fn redeem(&self, promise: Option<Promise>, own: Option<Slot>) -> Option<Prepared> {
        let promise = promise.filter(|it| *it == self.promise(it.accepted, it.ballot))?;
        let own = own.filter(|own| own.accepted == promise.accepted)?;
        let is_last = promise.is_for(&own) || planted::is("promise-outlives-stage");

        // A write that is proposed without a live quorum would end as unknown, not as "not
        // applied".
        (is_last && self.acceptors.has_live_quorum()).then_some(Prepared {
            ballot: own.promised,
            found: own,
        })
    }

    /// Phase 2. Returns the promise of the next ballot if the value is chosen.
    async fn accept(&mut self, ballot: u64, register: &Register, reach: Reach) -> Option<Promise> {
        let action = Action::Accept(self.proposal(ballot, register.clone()));
        self.gather(action, reach).await?;
        Some(self.promise(ballot, register.next_ballot(ballot)))
    }

    /// As [`accept`](Self::accept) by a quorum. If that is worth it, it sends only *splices*: the
    /// byte ranges that differ from what phase 1 has found. Otherwise it tries the fast path first.
    async fn accept_soon(
        &mut self,
        registers: &Arc<Registers>,
        Prepared { ballot, found }: Prepared,
        register: &Register,
    ) -> Option<Promise> {
        let proposal = self.proposal(ballot, register.clone());
        if let Some(spliced) = SplicedAccept::new(registers, &self.acceptors, &proposal, &found) {
            Box::pin(self.gather_for(&Asked::Spliced(spliced), Reach::Quorum)).await?;
        } else if self
            .run_fast(registers, Phase::Accept, proposal)
            .await
            .is_none()
        {
            Box::pin(self.accept(ballot, register, Reach::Quorum)).await?;
        }
        Some(self.promise(ballot, register.next_ballot(ballot)))
    }

    /// Runs a phase on the fast path. Returns `None` unless a majority has granted it there.
    async fn run_fast(
        &mut self,
        registers: &Arc<Registers>,
        phase: Phase,
        proposal: Proposal,
    ) -> Option<()> {
        let view = &self.acceptors.view;
        let answers =
            fast_path::run_phase(registers, view, self.key, phase, proposal, self.deadline);
        self.answers = answers.await?;
        Some(())
    }

    /// As [`gather_for`](Self::gather_for), with one request for all owners.
    async fn gather(&mut self, action: Action, reach: Reach) -> Option<Vec<Vote>> {
        let request = self.acceptors.request(action);
        self.gather_for(&Asked::Plain(&request), reach).await
    }

    /// Asks the owners, and returns their votes if they are a quorum.
    ///
    /// Voters that have not caught up since their start are *unproven*: their disk may be an old
    /// copy, whose vote could undo a write. They count as a last resort, when the other owners have
    /// failed or are slow; otherwise one restart while another owner is down would stop the key.
    /// They never do with `require-catch-up`, and for [`Reach::All`] only to move a partition.
    async fn gather_for(&mut self, request: &Asked<'_>, reach: Reach) -> Option<Vec<Vote>> {
        let acceptors = &self.acceptors;
        let deadline = self.deadline;
        let live = acceptors.live();

        let unanswered = |node| {
            let kind = if live.contains(&node) {
                AnswerKind::Silent
            } else {
                AnswerKind::Down
            };
            Answer { node, kind }
        };
        self.has_response = false;
        self.has_failed_here = false;
        self.answers = acceptors
            .owners
            .nodes()
            .into_iter()
            .map(unanswered)
            .collect();

        // Ask the first owners. Nothing is sent if the live ones cannot be a quorum.
        let fewest =
            (1..=live.len()).find(|count| acceptors.owners.could_decide(&live[..*count]))?;
        let (first, mut unasked) = live.split_at(match reach {
            Reach::Fewest => fewest,
            Reach::Quorum | Reach::All => live.len(),
        });
        let ask =
            |&node: &NodeId| async move { (node, request.send(acceptors, node, deadline).await) };
        let mut calls: FuturesUnordered<_> = first.iter().map(ask).collect();

        let asked = Instant::now();
        let slow = acceptors.registers.slow();
        let mut tally = Tally {
            votes: Vec::new(),
            is_outbid: false,
            may_trust: match reach {
                Reach::All => acceptors.moves_with_unproven(),
                Reach::Fewest | Reach::Quorum => !acceptors.registers.config.require_catch_up,
            },
        };
        loop {
            let is_quorum = acceptors.owners.is_quorum(&tally.votes);
            if is_quorum && reach != Reach::All {
                return Some(tally.votes);
            }
            let last_resort = (tally.may_trust && !tally.is_outbid)
                .then(|| acceptors.owners.with_unproven(&tally.votes))
                .flatten();

            // Wait for the next response. A slow owner is waited for only if there is no other way
            // on: enough votes, a new attempt after being outbid, or further owners to ask. The
            // last two ways are taken as soon as the silent owners are quiet. Unproven voters are
            // trusted only after the whole wait for a slow owner.
            let wait = request
                .wait()
                .filter(|_| tally.is_outbid || !unasked.is_empty());
            let next = tokio::select! {
                biased;
                next = timeout(slow, calls.next()) => next.ok(),
                () = self.until_all_quiet(unasked, wait, asked) => None,
            };
            let next = match next {
                Some(next) => next,
                None => {
                    self.suspect_silent(unasked);
                    let can_go_on = is_quorum
                        || tally.is_outbid
                        || last_resort.is_some()
                        || !unasked.is_empty();
                    if can_go_on { None } else { calls.next().await }
                }
            };

            // Without a response, ask the remaining owners, or end with the votes so far.
            let Some((node, answered)) = next else {
                if unasked.is_empty() {
                    return is_quorum.then_some(tally.votes).or(last_resort);
                }
                calls.extend(std::mem::take(&mut unasked).iter().map(ask));
                continue;
            };

            // Count the response. The next ballot of this node will be above the one in it.
            let kind = match answered {
                Ok(response) => {
                    acceptors.registers.ballots.see(response.slot.promised);
                    self.has_response = true;
                    tally.add(node, response)
                }
                Err(error) => {
                    self.has_failed_here |= node == acceptors.registers.me;
                    AnswerKind::Failed(error.to_string())
                }
            };
            if let Some(answer) = self.answers.iter_mut().find(|answer| answer.node == node) {
                answer.kind = kind;
            }
        }
    }

    /// Returns the owners that were asked in this phase, and have not answered.
    fn silent(&self, unasked: &[NodeId]) -> impl Iterator<Item = NodeId> {
        let is_silent = |it: &&Answer| it.kind == AnswerKind::Silent && !unasked.contains(&it.node);
        self.answers.iter().filter(is_silent).map(|it| it.node)
    }

    fn suspect_silent(&self, unasked: &[NodeId]) {
        for node in self.silent(unasked) {
            self.acceptors.registers.cluster.suspect(node);
        }
    }

    /// Completes when all silent owners are quiet, if the budget for hedges allows going on without
    /// them. Never does without a `wait`, or while this node's own vote is missing.
    async fn until_all_quiet(&self, unasked: &[NodeId], wait: Option<Wait>, asked: Instant) {
        let registers = self.acceptors.registers;
        let silent: Nodes = self.silent(unasked).collect();
        let Some(wait) = wait.filter(|_| !silent.contains(&registers.me)) else {
            return pending().await;
        };

        let coordinator = &registers.coordinator;
        for node in silent {
            coordinator.until_quiet(node, wait, asked).await;
        }
        if !coordinator.silences().take_hedge(Instant::now().into_std()) {
            pending::<()>().await;
        }
    }

    /// Waits before another attempt, which uses the current view. Fails if none can succeed.
    async fn pause(&mut self) -> Result<(), Error> {
        let registers = self.acceptors.registers;
        let until = Instant::now() + PAUSES.jittered(self.pauses + 1, registers.ballots.random());
        if until >= self.deadline || !self.acceptors.has_live_quorum() {
            return Err(self.no_majority());
        }

        self.pauses += 1;
        sleep_until(until).await;
        self.acceptors = Acceptors::new(registers, registers.cluster.view(), self.partition);
        Ok(())
    }

    /// Waits until no other round of this node runs for the key. The lock holds the last promise.
    async fn turn<'q>(&self, queue: &'q Queue) -> Result<MutexGuard<'q, Option<Promise>>, Error> {
        let locked = timeout_at(self.deadline, queue.turn.lock()).await;
        locked.map_err(|_| Error::TooLate)
    }

    fn own_slot(&self) -> Option<Slot> {
        let acceptors = &self.acceptors;
        acceptors.registers.own_slot(&acceptors.view, self.key)
    }

    fn promise(&self, accepted: u64, ballot: u64) -> Promise {
        let quorums = Quorums {
            epoch: epoch(&self.acceptors.view),
            writes: self.acceptors.view.writes,
        };
        let quorums = (!planted::is("promise-outlives-stage")).then_some(quorums);
        Promise {
            accepted,
            ballot,
            quorums,
        }
    }

    fn proposal(&self, ballot: u64, register: Register) -> Proposal {
        Proposal {
            key: self.encoded_key.clone(),
            ballot,
            register,
            ..Proposal::default()
        }
    }

    fn no_majority(&mut self) -> Error {
        let answers = std::mem::take(&mut self.answers);
        Error::NoMajority { answers }
    }
}

const LEARNER: &str = "it has not caught up with the other replicas yet";
const OUTBID: &str = "another request for the key came in between";
