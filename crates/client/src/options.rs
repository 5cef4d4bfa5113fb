//! The quorums, timeout and retry behaviour of requests. They belong to a *handle*: a clone of a
//! `Client` that shares its connections, but has options of its own.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_quorum::QuorumMode;

/// Options of the requests of one handle. By default, the configurations of the client and the
/// nodes apply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// R: replicas that must answer a read, 1 to N.
    pub r: Option<u32>,
    /// W: replicas that must have stored a write, as durably as `durability` of the nodes demands,
    /// 1 to N.
    pub w: Option<u32>,
    /// Which replicas count towards the quorum.
    pub mode: QuorumMode,
    /// Longest duration of a call with all its attempts.
    pub timeout: Option<Duration>,
    /// How a write can be retried safely.
    pub idempotency: Idempotency,
    /// Whether a slow read is also sent to a second replica.
    pub hedge: bool,
}

/// How a write can be retried safely when its outcome is unknown.
///
/// A linearizable key applies a write once, whichever nodes its attempts reach. In other keyspaces
/// the node that coordinated a write applies it once per key, as long as it remembers the key. If
/// that node does not answer, the write goes to another one and is concurrent with the first
/// attempt; readers get the equal values as one. If the first attempt was replaced in the meantime,
/// the second one becomes a sibling of the replacement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Idempotency {
    /// A new key for each write. After an unknown outcome, the error
    /// [has it](crate::Details::idempotency_key).
    #[default]
    Automatic,
    /// This key of 1 to 64 bytes, for a caller that may retry the write itself. Use it for one
    /// write only; another write with it is refused.
    Key(Bytes),
    /// No key: a write with an unknown outcome is not retried.
    Off,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            r: None,
            w: None,
            mode: QuorumMode::Sloppy,
            timeout: None,
            idempotency: Idempotency::Automatic,
            hedge: true,
        }
    }
}
