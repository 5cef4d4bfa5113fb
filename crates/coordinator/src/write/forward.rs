//! Forwards a write to the *owners* (replicas) of its key, until one of them has coordinated it.
//!
//! 1. The write goes to one live owner. If that fails or is silent, the next one gets the same
//!    write, and after the last one this node coordinates it. It does not if all owners are full:
//!    they go on answering reads, which would never look for the write on fallbacks.
//! 2. Silent attempts stay open, and the first success is the answer. An error that every node
//!    would give, such as an invalid request, stops further attempts.
//! 3. Without a success, the outcome is unknown if any attempt may have been applied.
//!
//! Several attempts may thus be applied. They share an idempotency key, and replicas merge their
//! values into one by *marks*, which name the request of a value. Until all nodes know marks, this
//! node issues no such key, and a write without one is passed on only after a certain failure.
//! An addition to a counter never has one: no mark could take it out of the totals again.
//!
//! Invariant: where the last writer wins, no attempt begins after the answer, since it would undo
//! later writes. Each attempt has a deadline, and the answer waits for those of all open attempts.
//!
//! An attempt is *open* while its outcome is not known, and a *hedge* is a further attempt beside
//! an open one. `planted::is` switches on a deliberate bug, which tests must find.
//!
//! An owner is *quiet* if its answer is overdue, *avoided* while its circuit breaker is open, and
//! *full* without free space. To *suspect* it is to have its health checked by a *probe*. A `local`
//! write needs a majority in this node's zone, and an `each-zone` write one in every zone.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_quorum::Wait;
use dynamokv_quorum::zones::ZoneQuorum;
use dynamokv_replication::Config;
use dynamokv_ring::{NodeId, Token};
use dynamokv_storage::planted;
use dynamokv_storage::{Error as StorageError, crdt};
use futures_util::future::{BoxFuture, Either, ready, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use smallvec::SmallVec;
use tokio::sync::{OwnedSemaphorePermit, SemaphorePermit};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::apply::milliseconds;
use super::own::OwnWrites;
use super::{AdmittedWrite, TimeLimits};
use crate::{
    Coordinator, Error, ErrorKind, Fence, Forwarded, HintSink, Membership, PutReply, PutRequest,
    ReplicaError, ReplicaTransport, Retry, View, WriteOptions,
};

/// An owner may be silent one millisecond longer for each so many bytes of the value.
const BYTES_PER_MS: usize = 8 << 10;

/// Pause before a write tries again to get a permit for a hedge.
const HEDGE_PAUSE: Duration = Duration::from_millis(50);

type Outcome = Result<PutReply, Error>;

impl<M: Membership, T: ReplicaTransport, H: HintSink> Coordinator<M, T, H> {
    pub(super) async fn forward(
        &self,
        view: Arc<View>,
        mut request: PutRequest,
        mut admitted: AdmittedWrite,
    ) -> Outcome {
        let has_marks = self.shared.replica.store().has_marks();
        let is_addition = crdt::is_addition(&request.key, request.content_type.as_deref());
        let is_retryable = has_marks && !is_addition && !planted::is("forwarded-once");
        if is_retryable && request.idempotency_key.is_none() {
            request.idempotency_key = Some(self.issue_idempotency_key());
        }

        let options = self.put_options(&request, admitted.write_options);
        admitted.write_options.each_zone = options.zone_quorum == Some(ZoneQuorum::EachZone);

        let is_local = options.zone_quorum == Some(ZoneQuorum::Local);
        let mut owners = self.other_live_owners(&view, request.key.token(), is_local);
        // The caller may name the owner to ask first, or this node to ask none.
        match admitted.write_options.coordinator.take() {
            Some(node) if node == view.me => owners.clear(),
            Some(node) => owners.make_contiguous().sort_by_key(|owner| *owner != node),
            None => {}
        }

        let mut forwarding = Forwarding {
            coordinator: self,
            request: &request,
            fence: view.fence,
            time: admitted.time,
            write_options: admitted.write_options,
            has_marks,
            crosses_zones: self.crosses_zones(&view, &request, admitted.write_options),
            owners,
            with_space: view.read_ring().owners(request.key.token()).into(),
            permit: Some(admitted.permit),
            open: Vec::new(),
            answers: FuturesUnordered::new(),
            next_at: None,
            hedging: None,
        };
        let outcome = forwarding.run().await;

        // Wait until no open attempt can begin any more.
        let last_deadline = forwarding.open.iter().map(|open| open.give_up_at).max();
        if let Some(deadline) = last_deadline.filter(|_| admitted.write_options.last_writer) {
            sleep_until(deadline).await;
        }
        outcome
    }

    /// The nodes that this one may forward a write to: those of its zone first, quiet and avoided
    /// ones last. For a `local` write, a quiet one stays before the other zones.
    fn other_live_owners(&self, view: &View, token: Token, is_local: bool) -> VecDeque<NodeId> {
        let mut owners = Vec::new();
        for owner in view.write_sets(token).iter().copied().flatten() {
            if *owner != view.me && view.live.contains(owner) && !owners.contains(owner) {
                owners.push(*owner);
            }
        }

        owners.sort_by_key(|owner| !view.shares_zone(*owner));
        self.order_by_health(view, &mut owners, is_local);
        owners.into()
    }

    /// Returns whether a write needs another zone even if all owners are healthy.
    fn crosses_zones(
        &self,
        view: &View,
        request: &PutRequest,
        write_options: WriteOptions,
    ) -> bool {
        view.write_sets(request.key.token()).iter().any(|owners| {
            let near = owners.iter().filter(|it| view.shares_zone(**it)).count();
            near < owners.len()
                && (write_options.each_zone || near < self.copies_needed(view, request))
        })
    }

    /// Returns a key that no other node or start issues.
    fn issue_idempotency_key(&self) -> Bytes {
        let options = self.shared.replica.store().options();
        let number = self.shared.keys_issued.fetch_add(1, Relaxed);
        let parts = [options.node, options.random_seed, number].map(u64::to_le_bytes);
        Bytes::copy_from_slice(parts.as_flattened())
    }

    /// Sends one attempt. A lost answer makes its outcome unknown; after other failures of the
    /// transport it is not applied.
    async fn ask_owner(
        &self,
        owner: NodeId,
        fence: Fence,
        request: &PutRequest,
        write_options: WriteOptions,
        deadline: Instant,
    ) -> Outcome {
        let asked = Instant::now();
        let timeout = deadline.saturating_duration_since(asked);
        let forwarded = Forwarded {
            fence,
            put: request.clone(),
        };

        let transport = &self.shared.general.transport().0;
        let answer = pin!(transport.forward_with(owner, forwarded, write_options, timeout));

        // This write waits on for a quiet owner, but later ones choose another.
        let quiet = pin!(self.until_quiet(owner, Wait::Relay, asked));
        let answer = match select(answer, quiet).await {
            Either::Left((answer, _)) => answer,
            Either::Right(((), answer)) => answer.await,
        };

        // An owner in this zone may be healthy, and silent only because it waits for a zone that is
        // cut off. If it were avoided, `local` reads would go to that other zone. So its silence is
        // not reported as a failure, and a probe decides.
        let may_wait_for_others = || {
            let view = self.shared.membership.view();
            view.shares_zone(owner) && self.crosses_zones(&view, request, write_options)
        };
        if matches!(answer, Err(ReplicaError::Lost(_))) && may_wait_for_others() {
            self.shared.membership.suspect(owner);
        } else {
            self.report_as(Wait::Relay, owner, &answer, asked, deadline);
        }

        if let Ok(Err(error)) = &answer
            && error.kind().retry() != Retry::Never
        {
            self.shared.membership.suspect(owner);
        }

        answer.map_err(|error| match error {
            ReplicaError::Refused(refusal) => refusal.into(),
            ReplicaError::Unreachable(_) | ReplicaError::Failed(_) => {
                Error::unnamed(owner, ErrorKind::NotApplied, error.to_string())
            }
            _ => self.unknown(request, owner, &error),
        })?
    }
}

/// Returns the reason of an error if the node has refused a write because its disk or memory is
/// full.
pub(crate) fn lack_of_space(error: &Error) -> Option<&str> {
    match error {
        Error::Storage(StorageError::DiskFull { .. }) => Some("disk_full"),
        Error::Storage(StorageError::MemoryFull { .. }) => Some("memory_full"),
        Error::Reported { reason, .. } if matches!(&**reason, "disk_full" | "memory_full") => {
            Some(reason)
        }
        _ => None,
    }
}

/// An attempt that was sent to an owner.
#[derive(Clone, Copy, PartialEq, Eq)]
struct OwnerAttempt {
    owner: NodeId,
    /// When the next node is asked. Where the last writer wins, the attempt does not begin later.
    give_up_at: Instant,
    /// Whether its deadline is by the owner's clock, not by that of this node.
    is_by_owners_clock: bool,
}

/// The end of an attempt.
struct Finished {
    /// `None` for the attempt on this node, or one that was too late to be sent.
    attempt: Option<OwnerAttempt>,
    outcome: Outcome,
}

impl Finished {
    fn here(outcome: Outcome) -> Self {
        Self {
            attempt: None,
            outcome,
        }
    }
}

/// The attempts of one write.
struct Forwarding<'a, M, T, H> {
    coordinator: &'a Coordinator<M, T, H>,
    request: &'a PutRequest,
    fence: Fence,
    time: TimeLimits,
    write_options: WriteOptions,
    has_marks: bool,
    /// Whether each attempt takes a round trip to another zone.
    crosses_zones: bool,
    /// The owners that were not asked yet.
    owners: VecDeque<NodeId>,
    /// The owners that have not refused the write for lack of free space.
    with_space: SmallVec<NodeId, 4>,
    /// The admission of the write, which the attempt on this node uses up. `None` once no further
    /// attempt may be made.
    permit: Option<OwnedSemaphorePermit>,
    /// The attempts whose outcome is not known.
    open: Vec<OwnerAttempt>,
    answers: FuturesUnordered<BoxFuture<'a, Finished>>,
    /// When the next node is asked, unless an answer comes first.
    next_at: Option<Instant>,
    /// The right to ask further nodes while one is silent.
    hedging: Option<SemaphorePermit<'a>>,
}

impl<M: Membership, T: ReplicaTransport, H: HintSink> Forwarding<'_, M, T, H> {
    async fn run(&mut self) -> Outcome {
        // The error of an attempt that may have been applied takes precedence over any refusal.
        let mut uncertain = None;
        let mut refusal = Error::TooLate;

        self.ask_next();
        while let Some(Finished { attempt, outcome }) = self.next_answer().await {
            // An attempt with an unknown outcome stays open: it may yet be applied.
            let retry = outcome.as_ref().err().map(|error| error.kind().retry());
            if retry != Some(Retry::IfIdempotent) {
                self.open.retain(|open| Some(*open) != attempt);
            }
            let Err(error) = outcome else {
                return outcome;
            };

            match (error, attempt) {
                (error, _) if retry == Some(Retry::IfIdempotent) => uncertain = Some(error),
                (error, _) if retry == Some(Retry::Never) => {
                    self.permit = None;
                    refusal = error;
                }
                // The owner's clock may be ahead, so that it would refuse every deadline of this
                // node. Ask it once more, with a deadline by the clock that it has reported.
                (Error::DeadlinePassed { clock_ms }, Some(attempt))
                    if !attempt.is_by_owners_clock && self.permit.is_some() =>
                {
                    self.ask(attempt.owner, Some(clock_ms));
                    continue;
                }
                (error, Some(attempt))
                    if lack_of_space(&error).is_some() && !planted::is("full-owners-bypassed") =>
                {
                    self.with_space.retain(|owner| *owner != attempt.owner);
                    if self.with_space.is_empty() && self.owners.is_empty() {
                        self.permit = None;
                        refusal = error;
                    }
                }
                // This owner has done nothing, and the next node may succeed.
                (_, Some(_)) => {}
                (error, None) => refusal = error,
            }
            self.ask_next();
        }

        Err(uncertain.unwrap_or(refusal))
    }

    /// Waits for the next outcome, and asks further nodes while there is none.
    async fn next_answer(&mut self) -> Option<Finished> {
        while let Some(next_at) = self.next_at {
            match timeout_at(next_at, self.answers.next()).await {
                Ok(answer) => return answer,
                Err(_) => self.hedge(),
            }
        }
        self.answers.next().await
    }

    /// Asks the next node beside a silent owner. Under overload all owners are silent, so only a
    /// limited number of writes may add to their load.
    fn hedge(&mut self) {
        let shared = &self.coordinator.shared;
        let silent = self.open.last().map(|attempt| attempt.owner);
        let is_down = silent.is_some_and(|owner| !shared.membership.view().live.contains(&owner));
        if let Some(owner) = silent {
            shared.membership.suspect(owner);
        }

        self.hedging = self
            .hedging
            .take()
            .or_else(|| shared.hedges.try_acquire().ok());
        if self.hedging.is_some() || is_down {
            self.ask_next();
        } else {
            self.next_at = Some(Instant::now() + HEDGE_PAUSE);
        }
    }

    /// Makes the next attempt, if one is allowed.
    fn ask_next(&mut self) {
        self.next_at = None;

        // Without an idempotency key, an attempt beside an open one could write the value twice.
        let is_second_write = !self.open.is_empty()
            && self.request.idempotency_key.is_none()
            && !planted::is("addition-sent-twice");
        if is_second_write || self.permit.is_none() {
            return;
        }

        match self.owners.pop_front() {
            Some(owner) => self.ask(owner, None),
            None => self.coordinate(),
        }
    }

    /// Sends the write to an owner. Its deadline counts from `owners_clock_ms`, if the owner has
    /// just reported its clock.
    fn ask(&mut self, owner: NodeId, owners_clock_ms: Option<u64>) {
        let Self {
            coordinator,
            request,
            fence,
            time,
            ..
        } = *self;
        if let Err(error) = coordinator.check_in_time(&time, self.write_options) {
            self.permit = None;
            self.answers.push(ready(Finished::here(Err(error))).boxed());
            return;
        }

        let timeout = self.timeout();
        let mut write_options = self.next_write_options();

        // A hedge needs a deadline too. A key remembers a mark for long only if the write is known
        // to be a retry, which the first attempt is not. If that attempt wins, its mark is soon
        // forgotten, and a late hedge would count as a new write.
        let is_hedge = self.has_marks && !self.open.is_empty();
        if is_hedge || write_options.last_writer || write_options.deadline_ms.is_some() {
            let now_ms = (coordinator.shared.wall_clock)();
            let mut window_ms = write_options
                .deadline_ms
                .unwrap_or(u64::MAX)
                .saturating_sub(now_ms);

            // These attempts must begin before the next node is asked. An *element* is a part of a
            // counter, set or map. A first attempt at a plain value may take until the caller's
            // deadline, since marks make it harmless if it is late.
            if is_hedge || write_options.last_writer || crdt::is_element(&request.key) {
                window_ms = window_ms.min(milliseconds(timeout));
            }
            write_options.deadline_ms =
                Some(owners_clock_ms.unwrap_or(now_ms).saturating_add(window_ms));
        }

        let attempt = OwnerAttempt {
            owner,
            give_up_at: Instant::now() + timeout,
            is_by_owners_clock: owners_clock_ms.is_some(),
        };
        self.open.push(attempt);
        self.next_at = Some(attempt.give_up_at);

        let outcome = coordinator.ask_owner(owner, fence, request, write_options, time.deadline);
        let finished = outcome.map(move |outcome| Finished {
            attempt: Some(attempt),
            outcome,
        });
        self.answers.push(finished.boxed());
    }

    /// Makes the last attempt, on this node.
    fn coordinate(&mut self) {
        let Some(permit) = self.permit.take() else {
            return;
        };
        let admitted = AdmittedWrite {
            permit,
            time: self.time,
            write_options: self.next_write_options(),
        };

        let outcome = OwnWrites::begin(self.coordinator, 1).run_one(self.request, admitted);
        self.answers.push(outcome.map(Finished::here).boxed());
    }

    fn next_write_options(&self) -> WriteOptions {
        let mut write_options = self.write_options;
        write_options.repeated |= self.has_marks && !self.open.is_empty();
        write_options
    }

    /// Returns for how long an owner may be silent before the next node is asked.
    fn timeout(&self) -> Duration {
        let left = self.time.deadline.saturating_duration_since(Instant::now());
        if !self.has_marks {
            // Without marks, two attempts that are both applied may stay two values, so hedges must
            // be rare.
            return left / 2;
        }

        // This owner and each later one get a share of the time. The attempt on this node gets
        // three, since it waits for the silent owners too.
        let shares = u32::try_from(self.owners.len() + 4).unwrap_or(u32::MAX);
        let slow_after = self.coordinator.shared.slow_after;
        let longest = match self.crosses_zones {
            true => slow_after.saturating_mul(Config::FAR_FACTOR),
            false => slow_after,
        };
        let share = (left / shares).clamp(slow_after / 4, longest);

        let bytes = self.request.value.as_ref().map_or(0, Bytes::len);
        let transfer = Duration::from_millis((bytes / BYTES_PER_MS) as u64);
        left.min(share + transfer)
    }
}
