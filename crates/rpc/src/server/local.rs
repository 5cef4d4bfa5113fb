//! Serves the calls of the service `Store` to callers in the same process, without a socket.
//!
//! Each call runs in a task that the server owns, as it does behind a socket. So a caller holds
//! nothing of the store, even if it stops polling.
//!
//! Invariant: no write begins that was sent before a *pause*, a time in which the process did not
//! run.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::{ErrorKind, Failure, Reason, Store, Trusted};
use dynamokv_security::Access;
use dynamokv_serve::{Freshness, Limit, PauseDetector};
use futures_util::future::FutureExt;
use futures_util::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::Status;

use super::pipeline::{Charged, Pipeline};
use super::{Load, ServerConfig, Stopping, batch};
use crate::{RequestId, failure_in, less_response_time, pb, status_of};

const WAKING_CHECK_EVERY: Duration = Duration::from_millis(20);

/// A server for callers in this process. It may serve one store after another. Dropping it ends all
/// calls, and its channels then fail for good.
#[doc(hidden)]
#[derive(Default)]
pub struct LocalServer(LocalChannel);

/// Sends calls to a [`LocalServer`], as a caller with every role.
#[doc(hidden)]
#[derive(Clone, Default)]
pub struct LocalChannel(Arc<Mutex<State>>);

#[derive(Default)]
enum State {
    #[default]
    Closed,
    Open(Open),
    Dropped,
}

struct Open {
    store: Arc<dyn Store>,
    pauses: Arc<PauseDetector>,
    requests: Limit,
    timeout_max: Duration,
    stop_grace: Duration,
    runtime: Handle,
    tasks: JoinSet<()>,
    /// Dropping it completes `stopping`.
    stop: oneshot::Sender<()>,
    stopping: Stopping,
}

/// What the task of a call gets from the server.
struct Admitted {
    store: Arc<dyn Store>,
    /// The pause-free period in which the call was sent.
    sent: Freshness,
    timeout_max: Duration,
    stopping: Stopping,
}

impl LocalServer {
    /// Returns a channel to this server.
    pub fn channel(&self) -> LocalChannel {
        self.0.clone()
    }

    /// Serves `store` on the current runtime. The calls count as client requests of `load`.
    pub fn open(
        &self,
        store: Arc<dyn Store>,
        config: &ServerConfig,
        load: Load,
        pauses: Arc<PauseDetector>,
    ) {
        let (stop, stopped) = oneshot::channel();
        self.enter(State::Open(Open {
            store,
            pauses,
            requests: load.clients,
            timeout_max: config.timeout_max,
            stop_grace: config.stop_grace,
            runtime: Handle::current(),
            tasks: JoinSet::new(),
            stop,
            stopping: stopped.map(drop).boxed().shared(),
        }));
    }

    /// Refuses new calls, waits for those in progress, and releases the store.
    pub async fn close(&self) {
        let State::Open(mut open) = self.enter(State::Closed) else {
            return;
        };
        drop(open.stop);

        let finished = async { while open.tasks.join_next().await.is_some() {} };
        let _ = tokio::time::timeout(open.stop_grace, finished).await;
        open.tasks.shutdown().await;
    }

    /// Returns the former state, so that it is dropped outside the lock.
    fn enter(&self, state: State) -> State {
        std::mem::replace(&mut self.0.0.lock(), state)
    }
}

impl Drop for LocalServer {
    fn drop(&mut self) {
        self.enter(State::Dropped);
    }
}

impl LocalChannel {
    /// Runs calls as `Store.Batch` does. Dropping the future cancels them.
    ///
    /// # Errors
    /// A refusal of all calls, or an unknown outcome if `timeout` passes or the server is dropped.
    pub async fn batch(&self, calls: pb::Calls, timeout: Duration) -> Result<pb::Replies, Failure> {
        self.outlast_pause(timeout).await;

        let (mut answer, answered) = oneshot::channel();
        self.spawn(|admitted| {
            RequestId::inherit(async move {
                let replies = tokio::select! {
                    biased;
                    () = answer.closed() => return,
                    replies = admitted.batch(calls, timeout) => replies,
                };
                // The caller may have stopped waiting.
                let _ = answer.send(replies);
            })
        })?;

        match tokio::time::timeout(timeout, answered).await {
            Ok(answer) => answer.unwrap_or_else(|_| Err(interrupted())),
            Err(_) => {
                let message = format!("no answer within {timeout:?}");
                Err(Failure::new(ErrorKind::Unknown, Reason::Other, message))
            }
        }
    }

    /// Runs calls as `Store.Pipeline` does. A failure holds for all calls without a reply. If the
    /// stream ends without one, these calls had no effect.
    pub fn pipeline(
        &self,
        calls: mpsc::Receiver<pb::Calls>,
    ) -> BoxStream<'static, Result<pb::Replies, Failure>> {
        // `None` marks the end, because an aborted task closes the channel too.
        let (output, received) = mpsc::channel(1);
        let spawned = self.spawn(|admitted| async move {
            let forward = async {
                let mut replies = admitted
                    .pipeline(calls)
                    .map(Some)
                    .chain(stream::iter([None]));
                while let Some(message) = replies.next().await
                    && output.send(message).await.is_ok()
                {}
            };
            tokio::select! {
                biased;
                () = output.closed() => {}
                () = forward => {}
            }
        });
        if let Err(refusal) = spawned {
            return stream::iter([Err(refusal)]).boxed();
        }

        let replies = stream::try_unfold(received, |mut received| async move {
            let message = received.recv().await.ok_or_else(interrupted)?;
            Ok(message.transpose()?.map(|message| (message, received)))
        });
        replies.boxed()
    }

    /// Delays a new call for the moment after a pause in which the node would refuse it. Its
    /// caller has no other node to turn to.
    async fn outlast_pause(&self, within: Duration) {
        let is_waking = || matches!(&*self.0.lock(), State::Open(open) if open.is_waking());

        let began = Instant::now();
        while is_waking() && began.elapsed() < within {
            tokio::time::sleep(WAKING_CHECK_EVERY).await;
        }
    }

    /// Admits a call, and runs it in a task of the server.
    fn spawn<F>(&self, call: impl FnOnce(Admitted) -> F) -> Result<(), Failure>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        // This task may serve a client of a proxy, which leaves the check of its token to the node.
        // A local call is not checked, so that client would get every role.
        if Access::is_forwarded() {
            let message = "a local client cannot call for another identity; connect by a socket";
            return Err(Failure::new(ErrorKind::Denied, Reason::Denied, message));
        }

        let mut state = self.0.lock();
        let open = match &mut *state {
            State::Open(open) => open,
            State::Closed => return Err(closed()),
            State::Dropped => return Err(stopped()),
        };
        // A task that has ended keeps its memory until it is joined.
        while open.tasks.try_join_next().is_some() {}

        let permit = open.requests.admit(1)?;
        let work = call(Admitted {
            store: Arc::clone(&open.store),
            sent: Freshness::now(Some(Arc::clone(&open.pauses))),
            timeout_max: open.timeout_max,
            stopping: open.stopping.clone(),
        });
        open.tasks
            .spawn_on(work.map(move |()| drop(permit)), &open.runtime);
        Ok(())
    }
}

impl Open {
    /// Returns whether a pause has just ended.
    fn is_waking(&self) -> bool {
        !self.pauses.is_current(self.pauses.period())
    }
}

impl Admitted {
    async fn batch(self, message: pb::Calls, timeout: Duration) -> Result<pb::Replies, Failure> {
        // The work gets a little less than the timeout, so that its reply arrives in time.
        let carried = less_response_time(timeout).min(self.timeout_max);
        let replies = batch::run_all(
            &*self.store,
            &Trusted,
            message.calls,
            Some(carried),
            &self.sent,
        );
        Ok(pb::Replies::new(replies.await?, None))
    }

    fn pipeline(
        self,
        mut calls: mpsc::Receiver<pb::Calls>,
    ) -> BoxStream<'static, Result<pb::Replies, Failure>> {
        let sent = self.sent;
        let input = stream::poll_fn(move |context| calls.poll_recv(context)).map(move |message| {
            sent.check().map_err(|failure| status_of(failure.into()))?;
            Ok(Charged::free(message))
        });

        let served = (self.store, Arc::new(Trusted) as _);
        let interruption = self.stopping.clone().map(|()| closed());
        Pipeline::new(served, || None, input, self.stopping, None)
            .interrupted_by(interruption.boxed().shared())
            .map(|replies| replies.map_err(failure_of))
            .boxed()
    }
}

fn failure_of(status: Status) -> Failure {
    failure_in(&status).map_or_else(interrupted, Failure::from)
}

fn closed() -> Failure {
    let message = "the node is stopping or restarting; retry later";
    Failure::new(ErrorKind::NotApplied, Reason::NotMember, message)
}

/// The failure after the server was dropped. Clients do not retry its kind, so it also ends their
/// watches and their waits for locks.
fn stopped() -> Failure {
    let message = "the node has stopped; start a node, and use the client of that one";
    Failure::new(ErrorKind::Precondition, Reason::NotMember, message)
}

fn interrupted() -> Failure {
    let message = "the node has stopped during the request";
    Failure::new(ErrorKind::Unknown, Reason::Other, message)
}
