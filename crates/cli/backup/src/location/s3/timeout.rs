//! Decides for how long a failed S3 request is retried: long during an outage of the store, and
//! briefly if the endpoint may just be wrong.

use std::time::Duration;

/// Outlasts a restart or a failover of the store.
const LONG: Duration = Duration::from_secs(120);
/// Outlasts a lost packet or a failed DNS query.
const SHORT: Duration = Duration::from_secs(5);

/// Why a request has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// Another attempt would fail alike.
    Permanent,
    /// The server throttles, has failed, or has closed the connection.
    Transient,
    /// No server was reached: it is down, or the endpoint is wrong.
    Unreachable,
}

/// What earlier requests have shown of the server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Contact {
    /// No server has been reached yet, so the endpoint may be mistyped.
    #[default]
    Never,
    /// A server has been at the endpoint, so a failure is an outage.
    Made,
    /// A request was given up. A caller that goes on must not wait as long for each further file.
    Lost,
}

impl Contact {
    /// Notes a failure that may pass. Returns for how long after its first failure the request is
    /// retried.
    pub(super) fn failed(&mut self, cause: Cause) -> Duration {
        match (cause, *self) {
            (Cause::Unreachable, Self::Never) | (_, Self::Lost) => SHORT,
            _ => {
                *self = Self::Made;
                LONG
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_connection_is_an_outage_once_a_server_was_there() {
        let mut contact = Contact::Never;
        assert_eq!(contact.failed(Cause::Unreachable), SHORT);
        assert_eq!(contact.failed(Cause::Transient), LONG);
        assert_eq!(contact.failed(Cause::Unreachable), LONG);
    }

    #[test]
    fn a_long_outage_is_awaited_once() {
        let mut contact = Contact::Lost;
        assert_eq!(contact.failed(Cause::Transient), SHORT);
        assert_eq!(contact.failed(Cause::Unreachable), SHORT);
    }
}
