//! The event loop of one operation: sends its actions out, and feeds replies and timers back into
//! the state machine.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_quorum::{
    PutAction, PutOp, PutVerdict, ReadAction, ReadOp, ReadPlan, ReadVerdict, WritePlan,
};
use futures_util::FutureExt;
use smallvec::SmallVec;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::{Instant, sleep_until};

use super::calls::Calls;
use super::{Durable, Shared};
use crate::{
    DrainGuard, Fence, Found, Hints, LocalRole, Membership, NodeId, Read, Refusal, ReplicaError,
    Transport, Write,
};

/// The timers of tokio have this resolution.
const TICK_MIN: Duration = Duration::from_millis(1);

/// The write of a [`PutOp`].
pub(super) struct PutRun<K, V> {
    pub(super) key: K,
    pub(super) value: V,
    /// The sync of this node's copy, if that was written already.
    pub(super) applied: Option<Durable>,
    /// Whether the value was given, not applied here. Such a value has only its hints to reach a
    /// silent node, and the store of this node may begin its merge only when that is polled.
    pub(super) is_given: bool,
    /// W for each ring to which it goes.
    pub(super) quorums: SmallVec<[usize; 2]>,
    pub(super) fence: Fence,
    /// Held until the client is answered.
    pub(super) permit: Option<OwnedSemaphorePermit>,
}

/// The read of a [`ReadOp`].
pub(super) struct GetRun<K> {
    pub(super) key: K,
    pub(super) fence: Fence,
    /// Whether one node more than R is asked from the start.
    pub(super) probes: bool,
    /// Held until the client is answered.
    pub(super) permit: Option<OwnedSemaphorePermit>,
}

/// Runs a write to its end. `respond` receives the verdict, and the peer that refused because this
/// node's view is stale. The guard is dropped last: membership changes and a stop wait for it.
pub(super) async fn run_put<S: Hints, M: Membership, T: Transport<S::Key, S::Value>>(
    _guard: DrainGuard,
    shared: Arc<Shared<S, M, T>>,
    mut run: PutRun<S::Key, S::Value>,
    plan: WritePlan,
    deadline: Instant,
    respond: oneshot::Sender<(PutVerdict, Option<NodeId>)>,
) {
    let me = plan.me;
    let mut calls = Calls::new();
    let mut hints = Calls::new();
    let keep = |target| {
        let (key, value) = (run.key.clone(), run.value.clone());
        shared.replica.keep(target, key, value).boxed()
    };
    match (run.applied.take(), plan.local) {
        (Some(durable), _) => calls.push(me, durable),
        (None, LocalRole::HoldsFor(target)) => calls.push(me, keep(Some(target))),
        (None, LocalRole::Owner) if plan.has_own_copy() => calls.push(me, keep(None)),
        (None, LocalRole::Owner) => {}
    }
    let mut op = PutOp::new(plan).needing(&run.quorums);
    let mut respond = Some(respond);
    let mut background = None;
    let mut refused_by = None;
    let slow = Instant::now() + shared.config.slow_after;
    let timer = sleep_until(slow.min(deadline));
    tokio::pin!(timer);
    op.start();
    loop {
        while let Some(action) = op.poll_action() {
            match action {
                PutAction::Send { to, hint_for } if to == me => calls.push(me, keep(hint_for)),
                PutAction::Send { to, hint_for } => {
                    let request = Write {
                        fence: run.fence,
                        to: Some(to),
                        key: run.key.clone(),
                        value: run.value.clone(),
                        hint_for,
                    };
                    let timeout = deadline.saturating_duration_since(Instant::now());
                    calls.push(to, shared.transport.write(to, request, timeout).boxed());
                }
                PutAction::KeepMarker { target } => hints.push(target, keep(Some(target))),
                PutAction::Respond(verdict) => {
                    if let Some(respond) = respond.take() {
                        // If the caller has gone, the write continues.
                        let _ = respond.send((verdict, refused_by));
                    }
                    drop(run.permit.take());
                    background = Arc::clone(&shared.background).try_acquire_owned().ok();
                    if background.is_none() {
                        op.on_deadline();
                    }
                }
            }
        }
        let is_stored = hints.is_empty() && !(run.is_given && calls.nodes().any(|node| node == me));
        if op.is_finished() && (is_stored || Instant::now() >= deadline) {
            break;
        }
        tokio::select! {
            biased;
            Some((target, kept)) = hints.next() => {
                if let Err(error) = kept {
                    tracing::error!(%target, %error, "writing a hint failed");
                }
            }
            Some((node, result)) = calls.next() => {
                note(&shared, me, node, &result, &mut refused_by);
                op.on_reply(node, result.map_err(|error| shared.reason(node, &error)));
            }
            () = &mut timer => {
                let now = timer.deadline();
                if now >= deadline || (now > slow && op.responded()) {
                    op.on_deadline();
                } else if now == slow {
                    op.on_slow();
                }
                // A crash loses the hints that are not written yet, so they do not wait for the
                // deadline where nothing else would make up for them.
                let next = if run.is_given { now + shared.config.slow_after } else { deadline };
                timer.as_mut().reset(next.max(now + TICK_MIN).min(deadline));
            }
        }
    }
    drop(background);
}

/// Runs a read to its end, including repairs.
pub(super) async fn run_get<S: Hints, M: Membership, T: Transport<S::Key, S::Value>>(
    _guard: DrainGuard,
    shared: Arc<Shared<S, M, T>>,
    mut run: GetRun<S::Key>,
    plan: ReadPlan,
    deadline: Instant,
    respond: oneshot::Sender<(ReadVerdict<S::Value>, Option<NodeId>)>,
) {
    let me = plan.me;
    let mut op = ReadOp::new(plan);
    let mut calls = Calls::new();
    let mut known = None;
    let mut respond = Some(respond);
    let mut refused_by = None;
    let slow = Instant::now() + shared.config.slow_after;
    let timer = sleep_until(slow.min(deadline));
    tokio::pin!(timer);
    let mut repairs = Vec::new();
    let mut background = None;
    op.start();
    if run.probes {
        op.on_slow();
    }
    loop {
        while let Some(action) = op.poll_action() {
            match action {
                // This node comes first if it is an owner, so that the others can compare with its
                // hash.
                ReadAction::Ask { node, as_fallback } if node == me => {
                    let found = shared.replica.read(Read {
                        as_fallback,
                        ..Read::new(run.fence, &run.key)
                    });
                    note(&shared, me, node, &found, &mut refused_by);
                    if let Ok(Found::Copy { hash, .. }) = &found {
                        known = *hash;
                    }
                    op.on_reply(me, found.map_err(|error| shared.reason(node, &error)));
                }
                ReadAction::Ask { node, as_fallback } => {
                    let request = Read {
                        fence: run.fence,
                        to: Some(node),
                        key: run.key.clone(),
                        as_fallback,
                        known,
                    };
                    let asked = Instant::now();
                    let timeout = deadline.saturating_duration_since(asked);
                    let read = shared.transport.read(node, request, timeout);
                    calls.push(node, read.map(move |result| (asked, result)).boxed());
                }
                ReadAction::Respond(verdict) => {
                    if let Some(respond) = respond.take() {
                        // The caller may have gone.
                        let _ = respond.send((verdict, refused_by));
                    }
                    drop(run.permit.take());
                    if op.is_finished() {
                        continue;
                    }
                    background = Arc::clone(&shared.background).try_acquire_owned().ok();
                    if background.is_none() {
                        op.on_deadline();
                    }
                }
                ReadAction::Repair { to, delta } => repairs.push((to, delta)),
            }
        }
        if op.is_finished() {
            break;
        }
        tokio::select! {
            biased;
            Some((node, (asked, result))) = calls.next() => {
                if result.is_ok() {
                    shared.latencies.note(node, asked.elapsed());
                }
                note(&shared, me, node, &result, &mut refused_by);
                op.on_reply(node, result.map_err(|error| shared.reason(node, &error)));
            }
            () = &mut timer => {
                for silent in calls.nodes() {
                    shared.latencies.note(silent, shared.config.slow_after);
                }
                let slow = timer.deadline();
                if slow < deadline {
                    op.on_slow();
                } else {
                    op.on_deadline();
                }
                timer.as_mut().reset((slow + shared.config.slow_after).min(deadline));
            }
        }
    }
    if !repairs.is_empty() {
        // Rare work is boxed, so that the future of a normal read stays small.
        Box::pin(repair(&shared, run.fence, &run.key, repairs)).await;
    }
    drop(background);
}

/// Remembers the node that refused because this node's view is stale, and reports to the failure
/// detector.
pub(super) fn note<S: Hints, M: Membership, T: Transport<S::Key, S::Value>, R>(
    shared: &Shared<S, M, T>,
    me: NodeId,
    node: NodeId,
    result: &Result<R, ReplicaError>,
    refused_by: &mut Option<NodeId>,
) {
    // No newer view helps with another cluster.
    if matches!(result, Err(ReplicaError::Refused(refusal)) if *refusal != Refusal::OtherCluster) {
        *refused_by = Some(node);
    }
    if node != me {
        shared.report(node, result);
    }
}

/// Read repair: best effort with bounded concurrency. What is not repaired now, a later read finds.
/// If many reads of a key find the same difference, one of them repairs it.
async fn repair<S: Hints, M: Membership, T: Transport<S::Key, S::Value>>(
    shared: &Arc<Shared<S, M, T>>,
    fence: Fence,
    key: &S::Key,
    repairs: Vec<(NodeId, S::Value)>,
) {
    for (to, delta) in repairs {
        let Ok(_permit) = shared.background.try_acquire() else {
            return;
        };
        let Some(_turn) = shared.repairs.begin(to, key) else {
            continue;
        };
        let result = shared.send(to, Write::new(fence, key.clone(), delta)).await;
        tracing::debug!(%to, ok = result.is_ok(), "read repair");
    }
}
