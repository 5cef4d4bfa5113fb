//! The request and the response of a watch: a read that waits until its result changes (a long
//! poll).

use std::time::Duration;

use bytes::Bytes;

use crate::crdt::Action;
use crate::{Failure, Operation, Response};

/// A read that waits until its result differs from what the caller has seen; answered by
/// [`Watched`].
///
/// It follows state, so quick changes may arrive as one. Quorum, mode and timeout of the request
/// hold for each read, and the response comes within the wait plus that timeout.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Watch {
    /// A [`Get`](crate::Get), a [`Range`](crate::Range), or a get or list of a counter, set
    /// or map.
    pub read: Operation,
    /// The [token](Watched::token) of the last response; empty to get the present state at once.
    pub token: Bytes,
    /// Longest wait for a change. One above [`WAIT_MAX`](Self::WAIT_MAX) is shortened.
    pub wait: Duration,
    /// Whether the caller waits to take the key of a [`Get`](crate::Get), as for a lock. A watch
    /// with a token then ends early only when the key has no value. A node shows that to its
    /// oldest such watch, and to the next one after each 50 ms without a write.
    pub in_turn: bool,
}

/// The response to a [`Watch`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Watched {
    /// What the caller has seen now, for its next watch of the same key at any node. Opaque.
    pub token: Bytes,
    /// The response of the read; `None` if the wait has ended without a change.
    pub changed: Option<Response>,
    /// Whether the nodes that answer lack a write that the caller has seen. The watch reports no
    /// change until they have it. A watch without a token follows what they have.
    pub behind: bool,
}

impl Watch {
    /// The default wait: half of the time after which common proxies close a silent connection.
    pub const WAIT_DEFAULT: Duration = Duration::from_secs(30);
    /// The longest wait.
    pub const WAIT_MAX: Duration = Duration::from_secs(60);

    /// Creates a watch with the default wait.
    pub fn new(read: impl Into<Operation>, token: impl Into<Bytes>) -> Self {
        Self {
            read: read.into(),
            token: token.into(),
            wait: Self::WAIT_DEFAULT,
            in_turn: false,
        }
    }

    /// Checks that the read can be watched.
    ///
    /// # Errors
    /// What can be watched instead.
    pub fn check(&self) -> Result<(), Failure> {
        if self.in_turn && !matches!(self.read, Operation::Get(_)) {
            return Err(Failure::malformed(
                "watch: only the get of a key or an item can wait in turn",
            ));
        }

        let is_watchable = match &self.read {
            Operation::Get(get) => get.after.is_empty() && get.program.is_empty(),
            Operation::Range(_) => true,
            Operation::Crdt(crdt) => matches!(crdt.action, Action::Get(_) | Action::List { .. }),
            _ => false,
        };
        if is_watchable {
            return Ok(());
        }

        Err(Failure::malformed(
            "watch: the read must be a get without `after` or `program`, a range, \
             or a get or list of a counter, set or map",
        ))
    }
}

impl Watched {
    /// Creates a response.
    pub fn new(token: Bytes, changed: Option<Response>) -> Self {
        Self {
            token,
            changed,
            behind: false,
        }
    }
}

impl From<Watch> for Operation {
    fn from(watch: Watch) -> Self {
        Self::Watch(Box::new(watch))
    }
}

impl From<Watched> for Response {
    fn from(watched: Watched) -> Self {
        Self::Watched(Box::new(watched))
    }
}

impl TryFrom<Response> for Watched {
    type Error = Failure;

    fn try_from(response: Response) -> Result<Self, Failure> {
        match response {
            Response::Watched(watched) => Ok(*watched),
            _ => Err(Failure::mismatch()),
        }
    }
}
