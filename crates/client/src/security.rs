//! How the client secures its connections and identifies itself, or the caller for whom a gateway
//! sends a request. The types come from `dynamokv-security`. Without the feature `tls`, stand-ins
//! connect in plain text and send no identity.

use dynamokv_api::{Caller, Failure};
#[cfg(feature = "tls")]
pub use dynamokv_security::{ClientSecurity, ClientSettings, Credentials, Files, TlsMode, Token};

/// Returns whether a request must keep the identity of a caller for whom a gateway sends it.
#[cfg(feature = "tls")]
pub(crate) fn is_forwarded() -> bool {
    dynamokv_security::Access::is_forwarded()
}

/// Returns how the requests of this task name the caller for whom a gateway sends them.
#[cfg(feature = "tls")]
pub(crate) fn forwarded_credential() -> Option<dynamokv_api::Credential> {
    dynamokv_security::Access::current().credential()
}

/// Sends a request in the name of its caller. [`Transport`](crate::Transport) has no argument for
/// that, so the credential goes with the task.
pub(crate) async fn on_behalf_of<T>(
    caller: &dyn Caller,
    send: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    match caller.credential() {
        None => send.await,
        // Boxed, so that the future is not held twice.
        #[cfg(feature = "tls")]
        Some(credential) => {
            Box::pin(dynamokv_security::Access::forwarding(credential).scope(send)).await
        }
        #[cfg(not(feature = "tls"))]
        Some(_) => Err(Failure::new(
            crate::ErrorKind::Denied,
            crate::Reason::Denied,
            "the client cannot name a caller without its feature `tls`",
        )),
    }
}

#[cfg(not(feature = "tls"))]
pub(crate) use plain::{ClientSecurity, forwarded_credential, is_forwarded};

#[cfg(not(feature = "tls"))]
mod plain {
    use tonic::metadata::MetadataMap;
    use tonic::transport::{Channel, Endpoint};

    #[derive(Debug, Clone, Default)]
    pub(crate) struct ClientSecurity {}

    impl ClientSecurity {
        pub(crate) fn channel(&self, endpoint: &Endpoint) -> Channel {
            endpoint.connect_lazy()
        }

        pub(crate) fn identify(&self, _: &mut MetadataMap) {}
    }

    pub(crate) fn is_forwarded() -> bool {
        false
    }

    pub(crate) fn forwarded_credential() -> Option<dynamokv_api::Credential> {
        None
    }
}
