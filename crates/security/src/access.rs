//! What the caller of the current request may do.

use std::future::Future;
use std::sync::Arc;

use dynamokv_api::{ErrorKind, Failure, Reason, Request, RequestId};

use crate::{Caller, Identity, Role, audit};

/// The caller of a request, as [`Guard::check`](crate::Guard::check) has identified it. A front end
/// passes it to [`Store::call`](dynamokv_api::Store::call).
///
/// Without an identity, everything is allowed: either no identities are required, or another node
/// checks the token.
#[derive(Debug, Clone, Default)]
pub struct Access {
    pub(crate) caller: Caller,
    pub(crate) identity: Option<Arc<Identity>>,
    /// The token, where a gateway forwards it.
    pub(crate) token: Option<Arc<str>>,
    /// The header that names the caller, where a client sends its request.
    pub(crate) credential: Option<(&'static str, String)>,
}

tokio::task_local! {
    static CURRENT: Access;
}

impl dynamokv_api::Caller for Access {
    fn authorize(&self, request: &Request) -> Result<(), Failure> {
        let Some(identity) = self.identity() else {
            return Ok(());
        };
        let is_write = request.method().is_write();
        let role = if is_write { Role::Write } else { Role::Read };
        check(identity, role, request.keyspace(), &request.key).map_err(|reason| {
            let id = RequestId::current();
            let id = id.as_ref().map(RequestId::as_str);
            audit(
                &self.caller,
                Some(identity.name()),
                id,
                role.name(),
                &reason,
            );
            Failure::new(ErrorKind::Denied, Reason::Denied, reason)
        })
    }

    fn credential(&self) -> Option<(&'static str, String)> {
        self.headers().next()
    }
}

impl Access {
    /// Returns the access within whose [`scope`](Self::scope) a client names a caller by its
    /// [credential](dynamokv_api::Caller::credential).
    pub fn forwarding(credential: (&'static str, String)) -> Self {
        Self {
            credential: Some(credential),
            ..Self::default()
        }
    }

    /// The caller of the request that the current task serves.
    pub fn current() -> Self {
        CURRENT.try_with(Clone::clone).unwrap_or_default()
    }

    /// Returns whether the current task serves a caller that has an identity or a token, which a
    /// gateway passes on.
    pub fn is_forwarded() -> bool {
        let has_any = |access: &Self| {
            access.identity.is_some() || access.token.is_some() || access.credential.is_some()
        };
        CURRENT.try_with(has_any).unwrap_or_default()
    }

    /// Runs `work` for this caller.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, work)
    }

    /// Runs a synchronous function for this caller.
    pub fn enter<R>(&self, work: impl FnOnce() -> R) -> R {
        CURRENT.sync_scope(self.clone(), work)
    }

    /// The other side of the connection. For a forwarded request it is the gateway.
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// The identity, if there is one.
    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_deref()
    }

    /// Checks that the current caller has a role for a key, or for all keys with the prefix `key`.
    ///
    /// # Errors
    /// Says which role it lacks.
    #[deprecated(note = "allows everything outside a scope; use `dynamokv_api::Caller::authorize`")]
    pub fn check_key(role: Role, keyspace: &str, key: &[u8]) -> Result<(), String> {
        let identity = Self::current().identity;
        identity.map_or(Ok(()), |identity| check(&identity, role, keyspace, key))
    }

    /// Returns the headers by which a gateway names this caller to a node.
    pub fn headers(&self) -> impl Iterator<Item = (&'static str, String)> {
        let token = self.token.as_ref().map(|token| bearer(token));
        let identity = self
            .identity
            .as_ref()
            .map(|identity| (CALLER_HEADER, identity.to_string()));
        self.credential.clone().or(token).or(identity).into_iter()
    }
}

fn check(identity: &Identity, role: Role, keyspace: &str, key: &[u8]) -> Result<(), String> {
    if identity.has_for_key(role, keyspace, key) {
        return Ok(());
    }
    let (name, role) = (identity.name(), role.name());
    Err(format!(
        "{name} does not have the role `{role}` for this key of keyspace {keyspace:?}"
    ))
}

/// Returns the header that contains a token.
pub(crate) fn bearer(token: &str) -> (&'static str, String) {
    (TOKEN_HEADER, format!("Bearer {token}"))
}

/// HTTP header and gRPC metadata key of a token.
pub(crate) const TOKEN_HEADER: &str = "authorization";
/// Header by which a gateway names the caller that has a certificate.
pub(crate) const CALLER_HEADER: &str = "x-dynamokv-caller";
