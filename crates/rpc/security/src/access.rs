//! Authorizes requests for keys: `Access` is an identified caller, and checks its roles against
//! each request.
//!
//! A *credential* is the headers by which a gateway names that caller to a node. A task-local
//! `Access` lets the gateway's client attach them to what it forwards.

use std::future::Future;
use std::sync::Arc;

use dynamokv_api::announcement::Announcement;
use dynamokv_api::{Creation, Credential, ErrorKind, Failure, Reason, Request, RequestId, Store};

use crate::{Caller, Identity, Role, audit, audit_command};

/// The caller of a request, as [`Guard::check`](crate::Guard::check) has identified it. A front end
/// passes it to [`Store::call`](dynamokv_api::Store::call).
///
/// Without an identity, everything is allowed: either no identities are required, or another node
/// checks the token.
#[derive(Debug, Clone, Default)]
pub struct Access {
    pub(crate) caller: Caller,
    pub(crate) identity: Option<Arc<Identity>>,
    /// The headers that name the caller, where a gateway forwards its request.
    pub(crate) credential: Option<Credential>,
}

tokio::task_local! {
    static CURRENT: Access;
}

impl dynamokv_api::Caller for Access {
    fn authorize(&self, request: &Request) -> Result<(), Failure> {
        if let Some(creation) = Creation::of(request) {
            return self.authorize_creation(request.keyspace(), &creation);
        }
        let Some(identity) = self.identity() else {
            return Ok(());
        };
        // A probe needs no role, and a gateway's announcement of itself needs only that of a
        // gateway.
        let is_of_gateway = || Announcement::of(request).is_some() && identity.has(Role::Gateway);
        if dynamokv_api::Probe::of(request).is_some() || is_of_gateway() {
            return Ok(());
        }

        let is_write = request.method().is_write();
        let role = if is_write { Role::Write } else { Role::Read };
        // Redis commands without a key are about the keyspace, so a role for any of its keys is
        // enough.
        if request.keyless_program().is_some() && identity.has_in(role, request.keyspace()) {
            return Ok(());
        }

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

    fn can_read_in(&self, keyspace: &str) -> bool {
        self.identity()
            .is_none_or(|identity| identity.has_in(Role::Read, keyspace))
    }

    fn credential(&self) -> Option<Credential> {
        let named = || Some(naming(self.identity()?, None));
        self.credential.clone().or_else(named)
    }
}

impl Access {
    /// A creation is an admin command, so the audit log has it even if it is allowed.
    #[cold]
    fn authorize_creation(&self, keyspace: &str, creation: &Creation) -> Result<(), Failure> {
        let lacking = self.identity().filter(|of| !of.has(Role::Maintain));
        let refusal = lacking.map(|identity| {
            let name = identity.name();
            format!("{name} does not have the role `maintain`, which creating a keyspace needs")
        });

        let id = RequestId::current();
        audit_command(
            &self.caller,
            self.identity().map(Identity::name),
            id.as_ref().map(RequestId::as_str),
            "create keyspace",
            Some((keyspace, creation.words())),
            refusal.as_deref().unwrap_or("proposed"),
        );

        match refusal {
            Some(reason) => Err(Failure::new(ErrorKind::Denied, Reason::Denied, reason)),
            None => Ok(()),
        }
    }

    /// Returns the access within whose [`scope`](Self::scope) a client names a caller by its
    /// [credential](dynamokv_api::Caller::credential).
    pub fn forwarding(credential: Credential) -> Self {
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
        let has_any = |access: &Self| access.identity.is_some() || access.credential.is_some();
        CURRENT.try_with(has_any).unwrap_or_default()
    }

    /// Returns the headers that name the caller of the current task.
    pub(crate) fn current_credential() -> Option<Credential> {
        CURRENT.try_with(dynamokv_api::Caller::credential).ok()?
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

    /// Has a gateway's `store` ask the nodes whether they accept this caller, before an answer that
    /// the gateway gives by itself.
    ///
    /// While no node answers, a caller with a certificate is accepted, since the gateway has
    /// verified that. One with a token is not, since only nodes can check it.
    ///
    /// # Errors
    /// The refusal of a node, or why a token could not be checked.
    pub async fn confirmed_by(&self, store: &dyn Store) -> Result<(), Failure> {
        if self.credential.is_none() {
            return Ok(());
        }
        match store.confirm(self).await {
            Err(failure) if failure.kind != ErrorKind::Denied && self.identity.is_some() => Ok(()),
            confirmed => confirmed,
        }
    }

    /// Returns the headers by which a gateway names this caller to a node.
    pub fn headers(&self) -> impl Iterator<Item = (&'static str, String)> {
        let credential = dynamokv_api::Caller::credential(self);
        credential
            .map_or_else(Vec::new, |headers| headers.to_vec())
            .into_iter()
    }
}

fn check(identity: &Identity, role: Role, keyspace: &str, key: &[u8]) -> Result<(), String> {
    if identity.has_for_key(role, keyspace, key) {
        return Ok(());
    }
    let name = identity.name();
    let role = role.name();
    Err(format!(
        "{name} does not have the role `{role}` for this key of keyspace {keyspace:?}"
    ))
}

/// Returns the header that contains a token.
pub(crate) fn bearer(token: &str) -> Credential {
    Arc::new([(TOKEN_HEADER, format!("Bearer {token}"))])
}

/// Returns the token in such a header.
pub(crate) fn token_in(header: &str) -> Option<&str> {
    let (scheme, token) = header.split_at_checked("Bearer ".len())?;
    let is_bearer = scheme.eq_ignore_ascii_case("Bearer ");
    is_bearer.then(|| token.trim_ascii_start())
}

/// Returns the headers that name a caller that has a certificate. They list only its roles `read`
/// and `write`: a node takes no others from them, and one of an earlier release would refuse a role
/// that it does not know.
pub(crate) fn naming(identity: &Identity, serials: Option<String>) -> Credential {
    let named = (CALLER_HEADER, identity.clone().for_keys().to_string());
    let serials = serials.map(|serials| (SERIALS_HEADER, serials));
    std::iter::once(named).chain(serials).collect()
}

/// HTTP header and gRPC metadata key of a token.
pub(crate) const TOKEN_HEADER: &str = "authorization";
/// Header by which a gateway names the caller that has a certificate.
pub(crate) const CALLER_HEADER: &str = "x-dynamokv-caller";
/// Header with the serial numbers of that certificate and of further gateways on the way, separated
/// by commas. Only nodes know which are denied.
pub(crate) const SERIALS_HEADER: &str = "x-dynamokv-serials";
