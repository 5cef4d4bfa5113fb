//! The event loop of one operation: sends its actions out, and feeds replies and timers back into
//! the state machine.

use std::sync::Arc;

use dynamokv_ring::NodeId;
#[cfg(feature = "planted-bugs")]
use dynamokv_storage::planted::{self, Bug};
use dynamokv_storage::{Delta, ObjectKey, State, WriteSeq};
use futures_util::FutureExt;
use smallvec::SmallVec;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::{Instant, sleep_until};

use super::Shared;
use super::calls::Calls;
use crate::{
    DrainGuard, Fence, GetAction, GetOp, GetVerdict, HintSink, Membership, PutAction, PutOp,
    PutVerdict, ReadPlan, ReplicaAnswer, ReplicaError, ReplicaRead, ReplicaTransport, ReplicaWrite,
    WritePlan,
};

/// The write of a [`PutOp`].
pub(super) struct PutRun {
    pub(super) key: ObjectKey,
    pub(super) delta: Delta,
    pub(super) seq: WriteSeq,
    /// W for each ring to which it goes.
    pub(super) quorums: SmallVec<[usize; 2]>,
    pub(super) fence: Fence,
    /// Held to the end: membership changes wait for the operation.
    pub(super) guard: DrainGuard,
    /// Held until the client is answered.
    pub(super) permit: Option<OwnedSemaphorePermit>,
}

/// The read of a [`GetOp`].
pub(super) struct GetRun {
    pub(super) key: ObjectKey,
    pub(super) fence: Fence,
    /// Held to the end: membership changes wait for the operation.
    pub(super) guard: DrainGuard,
    /// Held until the client is answered.
    pub(super) permit: Option<OwnedSemaphorePermit>,
}

/// Runs a write to its end. `respond` receives the verdict, and the peer that refused because this
/// node's view is stale.
pub(super) async fn run_put<M: Membership, T: ReplicaTransport, H: HintSink>(
    shared: Arc<Shared<M, T, H>>,
    mut run: PutRun,
    plan: WritePlan,
    deadline: Instant,
    respond: oneshot::Sender<(PutVerdict, Option<NodeId>)>,
) {
    let me = plan.me;
    let hinted = matches!(plan.local, crate::LocalRole::HoldsFor(_));
    let mut op = PutOp::new(plan).needing(&run.quorums);
    let mut calls = Calls::new();
    let mut markers = Calls::new();
    let (replica, seq) = (&shared.replica, run.seq);
    calls.push(async move {
        #[cfg(feature = "planted-bugs")]
        if planted::is(Bug::FallbackNotDurable) && hinted {
            return (me, Ok(()));
        }
        let durable = if hinted {
            let synced = replica.store().wait_fsync(seq).await;
            synced.map_err(ReplicaError::from)
        } else {
            replica.wait_durable(seq).await
        };
        (me, durable)
    });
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
                PutAction::Send { to, hint_for } => {
                    let request = ReplicaWrite {
                        fence: run.fence,
                        key: run.key.clone(),
                        delta: run.delta.clone(),
                        hint_for,
                    };
                    calls.push(write_call(&shared, to, request, deadline));
                }
                PutAction::KeepMarker { target } => {
                    let kept = replica.keep_marker(&run.key, &run.delta, target);
                    markers.push(kept.map(move |kept| (target, kept)));
                }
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
        if op.is_finished() && (markers.is_empty() || Instant::now() >= deadline) {
            break;
        }
        tokio::select! {
            biased;
            Some((target, kept)) = markers.next() => {
                if let Err(error) = kept {
                    tracing::error!(%target, %error, "writing a hint failed");
                }
            }
            Some((node, result)) = calls.next() => {
                note(&shared, me, node, &result, &mut refused_by);
                op.on_reply(node, result.map_err(|error| error.to_string()));
            }
            () = &mut timer => {
                if timer.deadline() < deadline {
                    op.on_slow();
                } else {
                    op.on_deadline();
                }
                timer.as_mut().reset(deadline);
            }
        }
    }
    drop((background, run.guard));
}

/// Runs a read to its end, including repairs.
pub(super) async fn run_get<M: Membership, T: ReplicaTransport, H: HintSink>(
    shared: Arc<Shared<M, T, H>>,
    mut run: GetRun,
    plan: ReadPlan,
    deadline: Instant,
    respond: oneshot::Sender<(GetVerdict, Option<NodeId>)>,
) {
    let me = plan.me;
    let mut op = GetOp::new(plan);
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
    loop {
        while let Some(action) = op.poll_action() {
            match action {
                GetAction::Ask { node, as_fallback } => {
                    let request = ReplicaRead {
                        fence: run.fence,
                        key: run.key.clone(),
                        as_fallback,
                        known,
                    };
                    if node != me {
                        calls.push(read_call(&shared, node, request, deadline));
                        continue;
                    }
                    // This node comes first if it takes part, so that the others can compare with
                    // its hash.
                    let copy = shared.replica.read_own(&request);
                    note(&shared, me, node, &copy, &mut refused_by);
                    let answer = copy.map(|(copy, hash)| {
                        known = hash;
                        ReplicaAnswer::Copy(copy)
                    });
                    op.on_reply(me, answer.map_err(|error| error.to_string()));
                }
                GetAction::Respond(verdict) => {
                    if let Some(respond) = respond.take() {
                        // The caller may have gone.
                        let _ = respond.send((verdict, refused_by));
                    }
                    drop(run.permit.take());
                    background = Arc::clone(&shared.background).try_acquire_owned().ok();
                    if background.is_none() {
                        op.on_deadline();
                    }
                }
                GetAction::Repair { to, delta } => repairs.push((to, delta)),
            }
        }
        if op.is_finished() {
            break;
        }
        tokio::select! {
            biased;
            Some((node, result)) = calls.next() => {
                note(&shared, me, node, &result, &mut refused_by);
                op.on_reply(node, result.map_err(|error| error.to_string()));
            }
            () = &mut timer => {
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
    drop((background, run.guard));
}

/// Remembers the node that refused because this node's view is stale, and reports to the failure
/// detector.
pub(super) fn note<M: Membership, T: ReplicaTransport, H: HintSink, R>(
    shared: &Shared<M, T, H>,
    me: NodeId,
    node: NodeId,
    result: &Result<R, ReplicaError>,
    refused_by: &mut Option<NodeId>,
) {
    if let Err(ReplicaError::Refused(_)) = result {
        *refused_by = Some(node);
    }
    if node != me {
        shared.report(node, result);
    }
}

/// Read repair: best effort with bounded concurrency. What is not repaired now, a later read finds.
/// If many reads of a key find the same difference, one of them repairs it.
async fn repair<M: Membership, T: ReplicaTransport, H: HintSink>(
    shared: &Arc<Shared<M, T, H>>,
    fence: Fence,
    key: &ObjectKey,
    repairs: Vec<(NodeId, State)>,
) {
    for (to, delta) in repairs {
        let Ok(_permit) = shared.background.try_acquire() else {
            return;
        };
        let Some(_turn) = shared.repairs.begin(to, key) else {
            continue;
        };
        let request = ReplicaWrite {
            fence,
            key: key.clone(),
            delta: delta.into(),
            hint_for: None,
        };
        // Marks the request as a repair for the planted bug in the replica.
        #[cfg(feature = "planted-bugs")]
        let request = ReplicaWrite {
            hint_for: planted::is(Bug::RepairOverwrites).then_some(to),
            ..request
        };
        let result = if to == shared.membership.view().me {
            shared.replica.write(request).await
        } else {
            shared
                .transport
                .write(to, request, shared.config.timeout)
                .await
        };
        tracing::debug!(%to, ok = result.is_ok(), "read repair");
    }
}

/// Sends the request at once. The returned future is small, since it only waits for the answer.
fn write_call<M: Membership, T: ReplicaTransport, H: HintSink>(
    shared: &Shared<M, T, H>,
    to: NodeId,
    request: ReplicaWrite,
    deadline: Instant,
) -> impl Future<Output = (NodeId, Result<(), ReplicaError>)> + Send {
    let timeout = deadline.saturating_duration_since(Instant::now());
    let answer = shared.transport.write(to, request, timeout);
    answer.map(move |answer| (to, answer))
}

/// As [`write_call`].
fn read_call<M: Membership, T: ReplicaTransport, H: HintSink>(
    shared: &Shared<M, T, H>,
    to: NodeId,
    request: ReplicaRead,
    deadline: Instant,
) -> impl Future<Output = (NodeId, Result<ReplicaAnswer, ReplicaError>)> + Send {
    let timeout = deadline.saturating_duration_since(Instant::now());
    let answer = shared.transport.read(to, request, timeout);
    answer.map(move |answer| (to, answer))
}
