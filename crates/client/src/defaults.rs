//! The defaults of [`Transport::exchange`] and [`Transport::open_stream`].
//!
//! They call the required methods, whose types have no room for a deadline or a mark. Most such
//! transports wrap a [`Grpc`](crate::Grpc), so these fields bypass the wrapper in a task-local
//! value.

use std::cell::Cell;
use std::sync::Once;
use std::time::Duration;

use dynamokv_api::Failure;
use dynamokv_proto::older_peers;
use dynamokv_proto::pb::{self, reply::Outcome};
use futures_util::stream::{BoxStream, StreamExt, TryStreamExt};
use tokio::sync::mpsc::Receiver;

use crate::wire::{Marks, Received};
use crate::{AttemptError, ErrorKind, Reason, Transport, fallback};

tokio::task_local! {
    static BYPASS: Bypass;
}

/// What the required methods cannot carry of one call.
struct Bypass {
    deadline_ms: Option<u64>,
    outcome: Cell<Option<Result<Marks, AttemptError>>>,
}

/// Gives a call the deadline that has bypassed a wrapper. Returns whether there is such a wrapper.
pub(crate) fn restore_deadline(call: &mut pb::Call) -> bool {
    BYPASS
        .try_with(|bypass| call.deadline_ms = bypass.deadline_ms)
        .is_ok()
}

/// Lets the marks or the failure of a call bypass a wrapper, if there is one.
pub(crate) fn keep_outcome(outcome: &Result<Received, AttemptError>) {
    let marks = outcome.as_ref().map(|received| received.marks.clone());
    let _ = BYPASS.try_with(|bypass| bypass.outcome.set(Some(marks.map_err(Clone::clone))));
}

pub(crate) async fn exchange(
    transport: &(impl Transport + ?Sized),
    address: &str,
    calls: pb::Calls,
    timeout: Duration,
) -> Result<pb::Replies, AttemptError> {
    let bypass = Bypass {
        deadline_ms: calls.calls.iter().filter_map(|call| call.deadline_ms).min(),
        outcome: Cell::default(),
    };
    let sent = BYPASS.scope(bypass, async {
        let attempt = |request| transport.attempt(address, request, timeout);
        let result = fallback::exchange(calls, attempt).await;
        (result, BYPASS.with(|bypass| bypass.outcome.take()))
    });

    match sent.await {
        (Ok(mut message), Some(Ok(marks))) => {
            if let Some(reply) = message.replies.first_mut() {
                marks.attach_to(reply);
            }
            Ok(message)
        }
        (Err(told), Some(Err(whole))) if told.cause == whole.cause => Err(whole),
        (Ok(message), None) => {
            static WARNED: Once = Once::new();
            WARNED.call_once(|| warn_of_missing("exchange"));
            Ok(message)
        }
        (result, _) => result,
    }
}

pub(crate) fn open_stream(
    transport: &(impl Transport + ?Sized),
    address: &str,
    calls: Receiver<pb::Calls>,
) -> BoxStream<'static, Result<pb::Replies, AttemptError>> {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| warn_of_missing("open_stream"));

    let replies = fallback::open_stream(transport, address, calls);
    replies.map_ok(name_missing_method).boxed()
}

/// A watch arrives as a call without an operation. That is no fault of the node's release.
fn name_missing_method(mut message: pb::Replies) -> pb::Replies {
    for reply in &mut message.replies {
        if let Some(Outcome::Failure(failure)) = &mut reply.outcome
            && older_peers::lacks_operation(&failure.clone().into())
        {
            *failure = missing("open_stream").into();
        }
    }
    message
}

/// Returns the failure of a call that the default of a method cannot carry.
pub(crate) fn missing(method: &str) -> Failure {
    let message =
        format!("the client's transport cannot carry this call; implement `Transport::{method}`");
    Failure::new(ErrorKind::Precondition, Reason::FeatureOff, message)
}

fn warn_of_missing(method: &str) {
    let help = format!("implement `Transport::{method}`, or a late attempt can undo a later write");
    tracing::warn!(help, "transport drops deadlines and marks");
}
