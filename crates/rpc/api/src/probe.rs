//! Probes: requests that ask a node whether it is ready or healthy. A probe is sent as a get
//! without a key, with its name in the field `program`, which otherwise carries encoded Redis
//! commands.

use bytes::Bytes;

use crate::{ErrorKind, Failure, Get, Request};

/// A request for information about the node that answers it. It needs an identity, but no role.
///
/// A probe is a read without a key, so each transport and each gateway carries it. A store that
/// does not know probes refuses it as invalid, which is not [negative](Self::is_negative).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Probe {
    /// Whether the node can serve any key of the request's keyspace.
    Keyspace,
    /// Whether it is ready.
    Readiness,
    /// Whether it is ready, reaches the quorums that other nodes reach, and writes to its disk in
    /// time.
    Health,
}

impl Probe {
    /// Returns the request. Its response has no values.
    pub fn request(self, keyspace: &str) -> Request {
        let get = Get {
            program: self.program(),
            ..Get::default()
        };
        Request::new(keyspace, Bytes::new(), get)
    }

    /// Returns the [program](Get::program) of the request.
    pub fn program(self) -> Bytes {
        // No program of Redis begins with a zero.
        Bytes::from_static(match self {
            Self::Keyspace => b"\0probe keyspace",
            Self::Readiness => b"\0probe readiness",
            Self::Health => b"\0probe health",
        })
    }

    /// Returns `None` if the request is no probe.
    #[inline]
    pub fn of(request: &Request) -> Option<Self> {
        let program = request.keyless_program()?;
        let mut all = [Self::Keyspace, Self::Readiness, Self::Health].into_iter();
        all.find(|probe| probe.program() == program && !request.method().is_write())
    }

    /// Returns whether a failure of a probe means "no", or that no node has answered it.
    pub fn is_negative(failure: &Failure) -> bool {
        failure.kind == ErrorKind::NotApplied
    }
}
