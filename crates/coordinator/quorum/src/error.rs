//! The errors of a whole quorum read or write (`QuorumError`) and of the request to one replica
//! (`ReplicaError`), and `ErrorKind`, the class that tells a caller whether to retry.

use std::time::Duration;

use crate::{Answer, Refusal};

/// Returns `1 copy is` or `2 copies are`, for example.
pub(crate) fn counted(count: usize, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

pub(crate) fn list(answers: &[Answer]) -> String {
    if answers.is_empty() {
        return "no node was asked".to_owned();
    }
    answers
        .iter()
        .map(Answer::to_string)
        .collect::<Vec<_>>()
        .join("; ")
}

/// Why a read or write failed, and whether it may have had an effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QuorumError {
    /// `r` or `w` is not within 1 to N. Nothing was done; correct the request.
    #[error("{field} is {value}, but must be 1..={limit} (N, the number of replicas of each key)")]
    Quorum {
        /// `r` or `w`.
        field: &'static str,
        /// The value in the request.
        value: usize,
        /// N.
        limit: usize,
    },
    /// The timeout is zero or above the limit. Nothing was done; correct the request.
    #[error("timeout is {value:?}, but must be above 0 and at most {limit:?}")]
    Timeout {
        /// The value in the request.
        value: Duration,
        /// The greatest timeout allowed.
        limit: Duration,
    },
    /// Too few nodes are reachable. **Not applied**; retry later.
    #[error("not applied: {} needed, but only {} can take one ({}); retry later",
        counted(*needed, "copy is", "copies are"), counted(*reachable, "node", "nodes"),
        list(.answers))]
    Unavailable {
        /// W.
        needed: usize,
        /// Nodes that can take a copy.
        reachable: usize,
        /// The answers of the nodes.
        answers: Vec<Answer>,
    },
    /// Fewer than W copies are known. **Unknown**: some replicas may have the write, and then all
    /// will get it. A value that merges can be written again.
    #[error("unknown: some replicas may have the write, but {} needed ({}); \
        retry it if merging it twice is harmless",
        counted(*needed, "copy is", "copies are"), list(.answers))]
    Unknown {
        /// W.
        needed: usize,
        /// The answers of the nodes.
        answers: Vec<Answer>,
    },
    /// Fewer than R replicas answered. Retry, or use a smaller r.
    #[error("not readable: {} needed ({}); retry when more replicas of the key can be reached",
        counted(*needed, "answer is", "answers are"), list(.answers))]
    Unreadable {
        /// R.
        needed: usize,
        /// The answers of the nodes.
        answers: Vec<Answer>,
    },
    /// Too many operations are in progress on this node. Nothing was done; back off and retry.
    #[error("overloaded: {limit} operations are in progress on this node; back off and retry")]
    Overloaded {
        /// The limit.
        limit: usize,
    },
    /// This node has not joined the cluster yet, or has left it. Nothing was done; ask another
    /// node.
    #[error(
        "this node is not a member of the cluster (yet, or any more); retry later or on another node"
    )]
    NotMember,
}

/// Why a replica did not carry out a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum ReplicaError {
    /// The request did not reach the replica. Nothing happened there.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The answer is missing. The request may have been carried out.
    #[error("no answer: {0}")]
    Lost(String),
    /// The replica refused. Nothing happened there.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The replica failed.
    #[error("{0}")]
    Failed(String),
}

/// Class of an error: what the caller can do, and the gRPC status code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum ErrorKind {
    /// The request is wrong and will never succeed. Nothing was done.
    Invalid,
    /// The state of the data does not allow it, as with too many siblings or a limit that is
    /// reached. Change that first.
    Precondition,
    /// Not applied; retry later.
    NotApplied,
    /// May be applied, now or later, so a read cannot tell. Retry with the same idempotency key.
    Unknown,
    /// Nothing was done; back off.
    Overloaded,
    /// The copy on this node is damaged.
    Damaged,
    /// The node itself failed.
    Internal,
    /// The caller has no identity, or not the role that the request needs. Nothing was done.
    Denied,
}

impl QuorumError {
    /// What the error means for the caller.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Quorum { .. } | Self::Timeout { .. } => ErrorKind::Invalid,
            Self::Unavailable { .. } | Self::Unreadable { .. } | Self::NotMember => {
                ErrorKind::NotApplied
            }
            Self::Unknown { .. } => ErrorKind::Unknown,
            Self::Overloaded { .. } => ErrorKind::Overloaded,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_of_one_is_singular() {
        let message = |needed, reachable| {
            let answers = Vec::new();
            QuorumError::Unavailable {
                needed,
                reachable,
                answers,
            }
            .to_string()
        };

        assert!(message(1, 0).contains("1 copy is needed, but only 0 nodes can"));
        assert!(message(2, 1).contains("2 copies are needed, but only 1 node can"));
    }
}
