//! `Backend`, the extractor by which each handler reaches the store: as the caller of its request,
//! and within the memory budget of its connection.
//!
//! A *charge* is memory that a buffer takes from that budget, on the *account* of the connection.
//!
//! A *ticket* is an idempotency key: the name of a reusable *slot*, and a rising number. A
//! linearizable key remembers the last write of each slot, so a slot is reused only once the
//! outcome of its write is known.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use dynamokv_api::{
    ErrorKind, Failure, Operation, Reason, Request, Response, Slots, Store, Values,
};
use dynamokv_security::Access;
use dynamokv_serve::{Account, Charge, Freshness, Purpose};

use crate::Limits;
use crate::problem::{Failed, Outcome, Problem};

/// The state of the routes.
pub(crate) struct Shared {
    store: Arc<dyn Store>,
    limits: Limits,
    /// Hands out idempotency keys for the linearizable writes that have none.
    slots: Slots,
}

impl Shared {
    pub(crate) fn new(store: Arc<dyn Store>, limits: Limits) -> Self {
        Self {
            store,
            limits,
            slots: Slots::new(RandomState::new().hash_one(0)),
        }
    }
}

/// The store together with the caller of a request.
pub(crate) struct Backend {
    shared: Arc<Shared>,
    caller: Access,
    /// That of the connection, if the process has a memory limit.
    account: Option<Account>,
    store: Arc<dyn Store>,
    /// Refuses a write that may have waited while the process was paused.
    arrival: Freshness,
}

impl Backend {
    pub(crate) async fn send<R>(&self, request: Request) -> Result<R, Failure>
    where
        R: TryFrom<Response, Error = Failure>,
    {
        self.arrival.admit(&request)?;
        self.store.send(&self.caller, request).await
    }

    /// Sends a mutation of a linearizable key. If it has no idempotency key it gets one, so
    /// that the caller can resolve an unknown outcome.
    pub(crate) async fn send_linearizable(&self, mut request: Request) -> Result<Values, Failed> {
        let ticket = match &mut request.operation {
            Operation::Mutation(mutation)
                if mutation.attempt.idempotency_key.is_empty() && !mutation.is_retry() =>
            {
                let ticket = self.shared.slots.take();
                mutation.attempt.idempotency_key = ticket.key();
                ticket
            }
            _ => return Ok(self.send(request).await?),
        };

        match self.send(request).await {
            // The ticket is not given back: its next use would replace the outcome that the key
            // remembers.
            Err(failure) if Outcome::of(&failure) == Outcome::Unknown => Err(Failed {
                failure,
                chosen_key: Some(String::from_utf8_lossy(&ticket.key()).into()),
            }),
            reply => {
                self.shared.slots.give_back(ticket);
                Ok(reply?)
            }
        }
    }

    /// Returns an empty charge, if the process has a memory limit.
    pub(crate) fn charge(&self, purpose: Purpose) -> Option<Charge> {
        Some(self.account.as_ref()?.charge(purpose))
    }

    /// Greatest size of a response that the memory limit allows.
    pub(crate) fn response_bytes_max(&self) -> usize {
        let account = self.account.as_ref();
        account.map_or(usize::MAX, |account| account.budget().message_bytes_max())
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.shared.limits
    }
}

impl FromRequestParts<Arc<Shared>> for Backend {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, shared: &Arc<Shared>) -> Result<Self, Problem> {
        let unknown = "no server has identified the caller";
        let unknown = || Failure::new(ErrorKind::Denied, Reason::Denied, unknown);
        let account = parts.extensions.remove::<Account>();
        let store = Arc::clone(&shared.store);
        Ok(Self {
            store: match &account {
                Some(account) => account.meter(store),
                None => store,
            },
            account,
            arrival: parts.extensions.remove().unwrap_or_default(),
            caller: parts.extensions.remove().ok_or_else(unknown)?,
            shared: Arc::clone(shared),
        })
    }
}
