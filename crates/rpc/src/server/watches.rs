//! Runs the watches of gRPC clients, alone in a call or many on one pipeline.
//!
//! A watch that waits does not count as a request in progress, on the server or in its pipeline,
//! and holds no memory of the budget. The store limits the number of watches instead.

use std::collections::BTreeMap;
use std::future::pending;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use dynamokv_api::{Caller, ErrorKind, Failure, Reason, Store};
use dynamokv_security::Access;
use dynamokv_serve::{Freshness, Session};
use futures_util::StreamExt;
use futures_util::future::{BoxFuture, FutureExt, Shared, select};
use prost::Message;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::{Stopping, batch};
use crate::pb::{self, call::Operation};

/// Greatest number of watches of one pipeline, with those whose replies are not sent yet.
const WATCHES_MAX: usize = 32_768;
/// While the unsent replies of a pipeline's watches have this size, further watches end with a
/// failure in place of their reply.
const UNSENT_BYTES_MAX: usize = 64 << 20;

/// Completes when the watches of a gRPC call must end, since the connection is closing or the
/// caller has lost its access; see [`Session::interruption`].
pub(super) type Interruption = Shared<BoxFuture<'static, Failure>>;

pub(super) fn interruption_of<M>(call: &tonic::Request<M>) -> Interruption {
    let header = |name: &'static str| call.metadata().get(name)?.to_str().ok();
    match call.extensions().get::<Arc<Session>>() {
        Some(session) => session.interruption(header).boxed().shared(),
        None => pending().boxed().shared(),
    }
}

/// As [`interruption_of`], for a stream. Its watches must not keep it open once it reads no more.
pub(super) fn interruption_of_stream<M>(
    call: &tonic::Request<M>,
    stopping: Stopping,
) -> Interruption {
    let message = "the server is closing this stream; watch again with the same token";
    let ended =
        stopping.map(move |()| Failure::new(ErrorKind::NotApplied, Reason::NotMember, message));
    let first = select(interruption_of(call), ended);
    first.map(|first| first.factor_first().0).boxed().shared()
}

/// Returns whether a call begins or cancels a watch.
pub(super) fn concerns_watch(call: &pb::Call) -> bool {
    matches!(
        call.operation,
        Some(Operation::Watch(_) | Operation::CancelWatch(_))
    )
}

/// Runs one watch until it is answered or interrupted. `carried` is the timeout of its gRPC call.
///
/// This is no `async fn`, whose future would keep room for the call during the whole wait.
pub(super) fn run<'a>(
    store: &'a dyn Store,
    caller: &'a dyn Caller,
    call: pb::Call,
    carried: Option<Duration>,
    interruption: Interruption,
) -> impl Future<Output = pb::Reply> + Send + 'a {
    let id = call.id;
    let calls = std::iter::once((0, detached(call)));
    let times = (carried, Duration::ZERO);
    // A watch only reads, so a pause of the process does not matter to it.
    let mut replies = batch::start(store, caller, calls, times, &Freshness::default());

    async move {
        tokio::select! {
            biased;
            failure = interruption => pb::Reply::failed(id, failure),
            ended = replies.next() => match ended {
                Some(ended) => ended.reply,
                None => pb::Reply::failed(id, Failure::mismatch()),
            },
        }
    }
}

/// Copies a call, since its key would keep the buffer of the whole message for the time of the
/// wait.
fn detached(call: pb::Call) -> pb::Call {
    pb::Call::decode(call.encode_to_vec().as_slice()).unwrap_or(call)
}

/// The watches of one pipeline. Each has a task, so that a client that does not read holds up no
/// read that it shares with others. Dropping them ends all.
pub(super) struct Watches {
    pub(super) interruption: Interruption,
    tasks: JoinSet<pb::Reply>,
    /// The size of the replies of the tasks that have ended.
    unsent_bytes: Arc<AtomicUsize>,
    /// By the id of the call. Dropping a sender cancels its watch.
    waiting: BTreeMap<u64, Option<oneshot::Sender<()>>>,
}

impl Watches {
    pub(super) fn new() -> Self {
        Self {
            interruption: pending().boxed().shared(),
            tasks: JoinSet::new(),
            unsent_bytes: Arc::default(),
            waiting: BTreeMap::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Begins or cancels a watch.
    pub(super) fn take(
        &mut self,
        store: &Arc<dyn Store>,
        caller: &Arc<dyn Caller>,
        call: pb::Call,
    ) -> Result<(), Failure> {
        let id = call.id;
        if let Some(Operation::CancelWatch(_)) = call.operation {
            self.waiting.entry(id).and_modify(|cancel| *cancel = None);
            return Ok(());
        }
        self.check_room(id)?;

        let (cancel, cancelled) = oneshot::channel();
        self.waiting.insert(id, Some(cancel));

        let store = Arc::clone(store);
        let caller = Arc::clone(caller);
        let interruption = self.interruption.clone();
        let unsent_bytes = Arc::clone(&self.unsent_bytes);
        // Boxed, so that its memory is released before the wait.
        let call = Box::new(call);
        self.tasks.spawn(Access::current().scope(async move {
            let watched = run(&*store, &*caller, *{ call }, None, interruption);
            let mut reply = tokio::select! {
                biased;
                _ = cancelled => pb::Reply::failed(id, cancellation()),
                reply = watched => reply,
            };

            if unsent_bytes.load(Relaxed) >= UNSENT_BYTES_MAX {
                reply = pb::Reply::failed(id, backlog());
            }
            unsent_bytes.fetch_add(reply.encoded_len(), Relaxed);
            reply
        }));
        Ok(())
    }

    pub(super) fn cancel_all(&mut self) {
        self.waiting.values_mut().for_each(|cancel| *cancel = None);
    }

    /// Returns the reply of a watch that has ended, or arranges a wake-up for the next one.
    pub(super) fn next_reply(&mut self, context: &mut Context<'_>) -> Option<pb::Reply> {
        if self.is_empty() {
            return None;
        }

        match self.tasks.poll_join_next(context) {
            Poll::Ready(Some(Ok(reply))) => {
                self.waiting.remove(&reply.id);
                self.unsent_bytes.fetch_sub(reply.encoded_len(), Relaxed);
                Some(reply)
            }
            Poll::Ready(Some(Err(error))) => resume_unwind(error.try_into_panic().ok()?),
            Poll::Ready(None) | Poll::Pending => None,
        }
    }

    fn check_room(&self, id: u64) -> Result<(), Failure> {
        if self.waiting.contains_key(&id) {
            let message =
                format!("id: {id} belongs to a watch that is still waiting; use another one");
            return Err(Failure::malformed(message));
        }
        if self.waiting.len() < WATCHES_MAX {
            return Ok(());
        }

        let message = format!("this pipeline has {WATCHES_MAX} watches, its limit; open another");
        let mut failure = Failure::new(ErrorKind::Overloaded, Reason::TooManyWatches, message);
        failure.limit = Some(WATCHES_MAX as u64);
        Err(failure)
    }
}

fn backlog() -> Failure {
    let message =
        format!("{UNSENT_BYTES_MAX} bytes of replies are unread; read them, and watch again");
    Failure::new(ErrorKind::Overloaded, Reason::Overloaded, message)
}

fn cancellation() -> Failure {
    let message = "the watch was cancelled";
    Failure::new(ErrorKind::NotApplied, Reason::Other, message)
}
