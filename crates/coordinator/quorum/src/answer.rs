//! What each node answered to a quorum read or write, as results and errors report it, and the
//! modes that decide which answers count. An *owner* is one of the N replicas of the key.

use std::fmt;

use dynamokv_ring::NodeId;

/// Whose copies and answers count towards the quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum QuorumMode {
    /// A copy on a fallback counts for a replica that is not reachable (Dynamo, section 4.6).
    #[default]
    Sloppy,
    /// Only replicas of the preference list count.
    Strict,
}

/// When a sloppy read may be *degraded*: too few owners can answer, and fallbacks without a hint
/// make up R. Such a read may miss any write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Degrade {
    /// The read fails instead.
    #[default]
    Never,
    /// If an owner has answered, or a fallback has a copy. So "not found" needs an owner.
    IfInformed,
    /// Even if only fallbacks without a copy have answered. For the read before a write that goes
    /// on in any case: its empty result says nothing about the key.
    Always,
}

/// How one node answered an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Answer {
    /// The node.
    pub node: NodeId,
    /// Its answer.
    pub kind: AnswerKind,
}

/// The answer of a node to an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum AnswerKind {
    /// It is a replica and answered.
    Replica,
    /// It holds a copy for a replica that is not reachable.
    Holder {
        /// The replica that it stands in for.
        stands_for: NodeId,
    },
    /// It is no replica, but answered with a copy that it holds for one.
    Fallback,
    /// It failed or refused, for this reason.
    Failed(String),
    /// It counted as down and was not asked.
    Down,
    /// It had not answered when the operation was decided.
    Silent,
    /// It is a fallback without a hint for the key, and has counted in a [degraded](Degrade) read.
    Empty,
}

impl Answer {
    /// Returns whether the read that has this answer is [degraded](Degrade).
    pub fn degrades(&self) -> bool {
        matches!(self.kind, AnswerKind::Empty)
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            AnswerKind::Replica => write!(f, "{} answered", self.node),
            AnswerKind::Holder { stands_for } => {
                write!(f, "{} answered in place of {stands_for}", self.node)
            }
            AnswerKind::Fallback => write!(f, "{} answered as a fallback", self.node),
            AnswerKind::Failed(reason) => write!(f, "{} failed: {reason}", self.node),
            AnswerKind::Empty => write!(f, "{} stood in without a copy", self.node),
            AnswerKind::Down => write!(f, "{} is down", self.node),
            AnswerKind::Silent => write!(f, "{} had not answered", self.node),
        }
    }
}
