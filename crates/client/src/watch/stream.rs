//! A watch as a stream of states, which outlasts the failures of nodes.
//!
//! A *state* is one result of the watched read. The `Follower` behind the stream repeats a long
//! poll, each time with the watch token of the last state.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{Failure, Request, Response};
use futures_util::future::{BoxFuture, FutureExt, ready};
use futures_util::stream::{self, BoxStream, Stream, StreamExt};

use super::WAIT;
use crate::mutex::Mutex;
use crate::prepare::mismatched_response;
use crate::retry::Pauses;
use crate::{Client, Details, Error, ErrorKind, Reason, Result, Transport};

/// The states of what is watched: first the present one, then one after each change. Quick changes
/// may arrive as one. Made by [`Client::watch`]; dropping it ends the wait.
///
/// It moves to another node if its own dies, stops, freezes or is cut off, and waits through any
/// outage. It ends only after an error that no retry corrects, such as [`Error::Denied`].
/// [`Error::Undecodable`] takes the place of one state, and does not end it.
#[must_use = "a watch does nothing until its next state is awaited"]
pub struct Watch<S> {
    states: BoxStream<'static, Result<S>>,
    condition: Arc<Mutex<Condition>>,
}

/// What the last request of a watch has found.
#[derive(Default)]
enum Condition {
    #[default]
    Current,
    Behind,
    Failed(Error),
}

impl<S> Watch<S> {
    /// Waits for the next state; `None` after an error that ends the watch. Cancelling it loses no
    /// state.
    pub async fn next(&mut self) -> Option<Result<S>> {
        self.states.next().await
    }

    /// Returns why its state may be out of date: no node serves the watch, or the nodes are
    /// [behind](Self::is_behind).
    pub fn outage(&self) -> Option<Error> {
        match &*self.condition.lock() {
            Condition::Current => None,
            Condition::Behind => {
                let failure = Failure::new(ErrorKind::NotApplied, Reason::Unreadable, BEHIND);
                Some(Error::NotApplied(Details::of(failure, 1)))
            }
            Condition::Failed(error) => Some(error.clone()),
        }
    }

    /// Returns whether the nodes that answer lack a write that this watch has seen. It has no next
    /// state until they have that write. A new watch follows what they have.
    pub fn is_behind(&self) -> bool {
        matches!(*self.condition.lock(), Condition::Behind)
    }
}

impl<S: Send + 'static> Watch<S> {
    /// Follows a read. `convert` makes a state of each of its responses.
    pub(crate) fn new<T, R, F>(
        client: &Client<T>,
        read: Result<Request>,
        convert: impl Fn(Client<T>, R) -> F + Send + Sync + 'static,
    ) -> Self
    where
        T: Transport,
        R: TryFrom<Response> + Send + 'static,
        F: Future<Output = Result<S>> + Send + 'static,
    {
        let condition = Arc::default();
        let follower = Follower {
            client: client.clone(),
            read,
            convert: Box::new(move |client, response| match R::try_from(response) {
                Ok(response) => convert(client, response).boxed(),
                Err(_) => ready(Err(mismatched_response(1))).boxed(),
            }),
            token: Bytes::new(),
            condition: Arc::clone(&condition),
        };

        let states = stream::try_unfold(follower, |mut follower| async move {
            let state = follower.next_state().await?;
            Ok(Some((state, follower)))
        });
        Self {
            states: states.map(Result::flatten).boxed(),
            condition,
        }
    }
}

impl<S> Stream for Watch<S> {
    type Item = Result<S>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<S>>> {
        self.states.poll_next_unpin(context)
    }
}

impl<S> fmt::Debug for Watch<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}

type Convert<T, S> = dyn Fn(Client<T>, Response) -> BoxFuture<'static, Result<S>> + Send + Sync;

/// A state, or why it cannot be decoded.
type Decoded<S> = Result<S>;

struct Follower<T, S> {
    client: Client<T>,
    read: Result<Request>,
    convert: Box<Convert<T, S>>,
    /// Names the last state that the caller has got.
    token: Bytes,
    condition: Arc<Mutex<Condition>>,
}

impl<T: Transport, S> Follower<T, S> {
    async fn next_state(&mut self) -> Result<Decoded<S>> {
        loop {
            let wait = match *self.condition.lock() {
                Condition::Behind => WAIT_WHILE_BEHIND,
                _ => WAIT,
            };
            match self.ask(wait).await {
                Ok(Some(state)) => return Ok(state),
                Ok(None) => {}
                Err(error) => {
                    if let Some(state) = self.reconnect(error).await? {
                        return Ok(state);
                    }
                }
            }
        }
    }

    /// Asks until a node answers. These requests do not wait, so the end of the outage is known.
    async fn reconnect(&mut self, mut error: Error) -> Result<Option<Decoded<S>>> {
        let seed = self.client.shared.state.lock().random.u64(..);
        let mut pauses = Pauses::new(&self.client.shared.config, seed);

        while error.is_transient() {
            tracing::debug!(%error, "watch interrupted");
            // A node at its limit of waiters may answer each request that does not wait, and refuse
            // the next one that does. The longer pause keeps that from becoming a busy loop.
            let is_overloaded = matches!(error, Error::Overloaded(_));
            let least = if is_overloaded {
                OVERLOAD_PAUSE
            } else {
                Duration::ZERO
            };
            *self.condition.lock() = Condition::Failed(error);
            tokio::time::sleep(least + pauses.next()).await;

            match self.ask(Duration::ZERO).await {
                Ok(state) => return Ok(state),
                Err(next) => error = next,
            }
        }
        Err(error)
    }

    async fn ask(&mut self, wait: Duration) -> Result<Option<Decoded<S>>> {
        let read = self.read.clone()?;
        let watched = self
            .client
            .wait_for_change(read, self.token.clone(), wait, false)
            .await?;

        let state = match watched.changed {
            Some(response) => match (self.convert)(self.client.clone(), response).await {
                // The token moves past such a state too: the next one may be decodable again.
                decoded @ (Ok(_) | Err(Error::Undecodable { .. })) => Some(decoded),
                Err(error) => return Err(error),
            },
            None => None,
        };
        // The token would otherwise keep the buffer of its whole message.
        self.token = Bytes::copy_from_slice(&watched.token);
        *self.condition.lock() = match watched.behind {
            true => Condition::Behind,
            false => Condition::Current,
        };
        Ok(state)
    }
}

const OVERLOAD_PAUSE: Duration = Duration::from_secs(1);
/// Longest wait of a request while the nodes are behind. It is short, since nodes that catch up
/// without a change tell so only at the end of a wait.
const WAIT_WHILE_BEHIND: Duration = Duration::from_secs(2);
const BEHIND: &str = "the nodes that answer are behind: they lack a write that this watch has \
    seen; wait for the others, or start a new watch to follow what these have";
