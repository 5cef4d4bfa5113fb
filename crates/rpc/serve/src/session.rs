//! What the server knows about a connection: its caller, what that may do, and when it must end.
//!
//! A *pause* is a time in which the process did not run, and a *period* the time between two
//! pauses. A request that may have waited through a pause is *late*; see `freshness`.
//!
//! A connection with a *backlog* outlasts a short pause. Its period is *renewed* once all that
//! waited has been read, and later requests are not late.

use std::pin::{Pin, pin};
use std::sync::Arc;

use dynamokv_api::{ErrorKind, Failure, Reason, RequestId};
use dynamokv_security::{Access, Attempts, Caller, Guard, Need, audit};
use tokio::sync::watch;

use crate::backlog::OUTLASTS_MAX;
use crate::{ConnectionSlot, Freshness};

/// The name under which [`Session::authorize`] asks for `Bearer ` and a token.
pub const TOKEN_HEADER: &str = "authorization";

/// The server's side of one connection, for its [`Codec`](crate::Codec).
pub struct Session {
    caller: Caller,
    guard: Arc<Guard>,
    /// The access of every request if the server checks no callers. It is made once, so that such a
    /// request allocates none.
    unchecked: Access,
    slot: Arc<ConnectionSlot>,
    accepted: Freshness,
    /// Changes, or loses its sender, when the connection is to end.
    stopping: watch::Receiver<()>,
    /// The period of the requests that are read now, if the connection has a
    /// [backlog](crate::backlog). It loses its sender when the connection is to end.
    arrival: Option<watch::Receiver<Freshness>>,
}

impl Session {
    pub(crate) fn new(
        caller: Caller,
        guard: Arc<Guard>,
        slot: Arc<ConnectionSlot>,
        accepted: Freshness,
        stopping: watch::Receiver<()>,
    ) -> Self {
        Self {
            caller,
            guard,
            unchecked: Access::default(),
            slot,
            accepted,
            stopping,
            arrival: None,
        }
    }

    pub(crate) fn following(self, arrival: Option<watch::Receiver<Freshness>>) -> Self {
        Self { arrival, ..self }
    }

    /// The client. Its certificate is known after the first read.
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// The rules of the server.
    pub fn guard(&self) -> &Guard {
        &self.guard
    }

    /// The slot of the connection. The server records the traffic in it; a codec may mark it as
    /// busy.
    pub fn slot(&self) -> &Arc<ConnectionSlot> {
        &self.slot
    }

    /// The period without a pause in which the connection was accepted.
    pub fn accepted(&self) -> &Freshness {
        &self.accepted
    }

    /// Returns the period of a request whose head is read now.
    #[doc(hidden)]
    pub fn arrival(&self) -> Freshness {
        let arrival = self.arrival.as_ref();
        arrival.map_or_else(Freshness::default, |arrival| arrival.borrow().clone())
    }

    /// Returns whether the pause was too long for a renewal, so that the connection ends when its
    /// late requests are answered.
    #[doc(hidden)]
    pub fn ends_after_pause(&self) -> bool {
        self.accepted.last_pause() > OUTLASTS_MAX && !self.arrival().is_fresh()
    }

    /// Checks that the caller has what a request needs. `header` returns a header of the request; a
    /// protocol without headers answers only for [`TOKEN_HEADER`].
    ///
    /// # Errors
    /// [`Refusal::report`] returns what is missing.
    pub fn authorize<'a>(
        &self,
        need: Need,
        header: impl Fn(&'static str) -> Option<&'a str> + Copy,
    ) -> Result<Access, Refusal> {
        // An open server asks neither clients nor nodes for an identity.
        if self.guard.is_open() {
            return Ok(self.unchecked.clone());
        }
        let checked = self.guard.check(&self.caller, header, need);
        if checked.is_ok() && !matches!(need, Need::Nothing) {
            // The connection has shown an identity, so it is no longer the first to be closed.
            self.slot.set_anonymous(false);
        }
        checked.map_err(|failure| Refusal {
            failure: Box::new(failure),
            caller: self.caller.clone(),
            name: self.guard.claimed_name(&self.caller, header),
            attempts: self.guard.attempts.clone(),
        })
    }

    /// Completes when the server stops, a certificate of the connection is about to expire, or the
    /// process was paused for seconds. The codec then finishes the requests in progress, and takes
    /// no new one.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        self.ending(false)
    }

    /// As [`stopping`](Self::stopping), for a stream of requests that begins now. Its
    /// [`arrival`](Self::arrival) is never renewed, so it also ends after each shorter pause.
    #[doc(hidden)]
    pub fn stream_stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        self.ending(true)
    }

    fn ending(&self, ends_at_renewal: bool) -> impl Future<Output = ()> + Send + use<> {
        let mut stopping = self.stopping.clone();
        let mut arrival = self.arrival.clone();
        if let Some(arrival) = &mut arrival {
            // Only pauses from now on count.
            arrival.mark_unchanged();
        }

        async move {
            let paused = async {
                let Some(arrival) = &mut arrival else {
                    return std::future::pending().await;
                };
                while arrival.changed().await.is_ok() && !ends_at_renewal {}
            };
            // A dropped sender means the same as a change.
            tokio::select! {
                biased;
                _ = stopping.changed() => {}
                () = paused => {}
            }
        }
    }

    /// Completes when a request that waits must end, with the failure for its caller: the session
    /// is [stopping](Self::stopping), or the caller has lost its access. `header` is as for
    /// [`authorize`](Self::authorize).
    pub fn interruption<'a>(
        &self,
        header: impl Fn(&'static str) -> Option<&'a str>,
    ) -> Pin<Box<dyn Future<Output = Failure> + Send>> {
        let revoked = self.guard.revoked(header);
        let stopping = self.stopping();
        let message = "the server is closing this connection; watch again with the same token";

        Box::pin(async move {
            tokio::select! {
                biased;
                denied = revoked => denied,
                () = stopping => Failure::new(ErrorKind::NotApplied, Reason::NotMember, message),
            }
        })
    }

    /// Runs `connection` to its end, and calls `finish` on it when it is
    /// [stopping](Self::stopping).
    pub async fn drive<F: Future>(
        &self,
        connection: F,
        finish: impl FnOnce(Pin<&mut F>),
    ) -> F::Output {
        let mut connection = pin!(connection);
        tokio::select! {
            biased;
            () = self.stopping() => finish(connection.as_mut()),
            ended = &mut connection => return ended,
        }
        connection.await
    }
}

/// A request that its caller may not send. Only [`report`](Self::report) gives the reason, so no
/// protocol can answer without the audit record and the delay.
#[derive(Debug)]
pub struct Refusal {
    failure: Box<Failure>,
    caller: Caller,
    name: Option<String>,
    attempts: Attempts,
}

impl Refusal {
    /// Writes the audit record, waits if the caller's address has failed too often, and returns the
    /// reason for the response.
    pub async fn report(self, method: &str, request: Option<RequestId>) -> Failure {
        // Any other kind is no fault of the caller.
        if self.failure.kind == ErrorKind::Denied {
            let name = self.name.as_deref();
            let request = request.as_ref().map(RequestId::as_str);
            audit(&self.caller, name, request, method, &self.failure.message);
            self.attempts.wait(&self.caller).await;
        }
        *self.failure
    }
}
