//! The store behind the routes, as one caller reaches it.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use dynamokv_api::{ErrorKind, Failure, Reason, Request, Response, Store};
use dynamokv_security::Access;

use crate::Limits;
use crate::problem::Problem;

/// The state of the routes.
pub(crate) struct Shared {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) limits: Limits,
}

/// The store together with the caller of a request.
pub(crate) struct Backend {
    shared: Arc<Shared>,
    caller: Access,
}

impl Backend {
    pub(crate) async fn send<R>(&self, request: Request) -> Result<R, Failure>
    where
        R: TryFrom<Response, Error = Failure>,
    {
        self.shared.store.send(&self.caller, request).await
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
        Ok(Self {
            caller: parts.extensions.remove().ok_or_else(unknown)?,
            shared: Arc::clone(shared),
        })
    }
}
