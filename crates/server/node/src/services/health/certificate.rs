//! Checks the certificate of this node, and whether its ports are open to everyone.
//!
//! These are health checks. The *guard* holds the TLS credentials and the access rules of the
//! ports, and is unset until they open.

use std::time::Duration;

use super::HealthChecks;

/// The certificate that new connections use.
pub(crate) struct InUse {
    /// Its name and roles; empty if it states none.
    pub(crate) identity: String,
    pub(crate) expires_in: Duration,
}

/// Returns the certificate in use; `None` without TLS.
pub(crate) fn in_use(health: &HealthChecks) -> Option<InUse> {
    let credentials = health.guard.get()?.credentials.as_ref()?;
    let identity = credentials.identity();
    Some(InUse {
        identity: identity.map_or_else(String::new, |identity| identity.to_string()),
        expires_in: credentials.expires_in()?,
    })
}

/// Returns what an operator must do about the certificate.
pub(super) fn problem(health: &HealthChecks) -> Option<String> {
    health.guard.get()?.credentials.as_ref()?.problem()
}

/// Returns whether no caller can make a connection with TLS.
pub(super) fn has_expired(health: &HealthChecks) -> bool {
    health.guard.get().is_some_and(|guard| guard.has_expired())
}

/// Returns whether callers refuse the certificate as that of a server.
pub(super) fn lacks_server_auth(health: &HealthChecks) -> bool {
    health
        .guard
        .get()
        .is_some_and(|guard| guard.lacks_server_auth())
}

/// Returns the setting and address of each port that other machines can reach without an identity;
/// none if the setting `insecure` accepts that.
pub(super) fn open_ports(health: &HealthChecks) -> Vec<(&'static str, String)> {
    let config = &health.config;
    let Some(guard) = health.guard.get().filter(|_| !config.insecure) else {
        return Vec::new();
    };

    let mut ports = config.ports();
    ports.retain(|(key, address)| guard.leaves_open(address, *key == "listen"));
    ports
}
