//! The error type of this crate: invalid input for building, restoring or comparing rings.

use crate::{Member, NodeId, PartitionRing, TokenRing};
use alloc::string::String;

/// Invalid input. A call that fails has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Invalid number of partitions. Choose a power of two within the limit.
    #[error(
        "invalid number of partitions {given}: must be a power of two, 1..={}",
        PartitionRing::PARTITIONS_MAX
    )]
    Partitions {
        /// The requested number.
        given: u32,
    },
    /// Invalid number of replicas. Choose one within the limit.
    #[error(
        "invalid number of replicas {given}: must be 1..={}",
        crate::members::REPLICAS_MAX
    )]
    Replicas {
        /// The requested number.
        given: usize,
    },
    /// Two members have the same id. Remove one of them, or give it another id.
    #[error("duplicate node id {id}: each member must have its own")]
    DuplicateMember {
        /// The duplicate id.
        id: NodeId,
    },
    /// Two members have the same name. Remove one of them, or rename it.
    #[error("duplicate member name {name:?}: each member must have its own")]
    DuplicateName {
        /// The duplicate name.
        name: String,
    },
    /// Two different names have the same [id](NodeId::from_name). Rename one of the members.
    #[error("the member names {first:?} and {second:?} have the same id: rename one of them")]
    NameCollision {
        /// The name that came first.
        first: String,
        /// The other name.
        second: String,
    },
    /// A member has the weight 0. Leave it out if it is to have no keys.
    #[error("invalid weight 0 of the member {name:?}: must be at least 1")]
    ZeroWeight {
        /// The name of the member.
        name: String,
    },
    /// [`TokenRing::checked`] has found a member with too few tokens for its share. Multiply all
    /// weights by 100, or raise `vnodes`. Either moves keys; [`TokenRing::new`] keeps them in place.
    #[error(
        "the weight {weight} is too small for a token ring, where a default node has {ordinary}: \
         multiply all weights by {ordinary}",
        ordinary = Member::ORDINARY_WEIGHT
    )]
    SmallWeights {
        /// The least weight.
        weight: u32,
    },
    /// No virtual nodes, or too many with these weights. Choose another `vnodes`, or smaller
    /// weights.
    #[error(
        "invalid number of virtual nodes {vnodes}: must be at least 1, and give at most {} tokens in all, not {tokens}",
        TokenRing::TOKENS_MAX
    )]
    Tokens {
        /// The requested number of tokens for an ordinary node.
        vnodes: u32,
        /// The number of tokens that the ring would have.
        tokens: u64,
    },
    /// Rings with different numbers of partitions cannot be compared. The number is fixed when a
    /// cluster is created.
    #[error("cannot compare rings with {current} and {next} partitions: the numbers must be equal")]
    PartitionsDiffer {
        /// Number of partitions of the current ring.
        current: u32,
        /// Number of partitions of the next ring.
        next: u32,
    },
    /// The bytes are not the table of the ring with this fingerprint. They are damaged, or belong
    /// to other members, or [`PartitionRing::next`] did not create the ring. Fetch them again.
    #[error("the table does not match the fingerprint {fingerprint:016x}: fetch it again")]
    Table {
        /// The fingerprint of the expected ring.
        fingerprint: u64,
    },
    /// The text is not a node id. Write exactly 16 hexadecimal digits.
    #[error("invalid node id {given:?}: must be exactly 16 hexadecimal digits")]
    NodeId {
        /// The text, shortened if it is long.
        given: String,
    },
    /// A member was given no token, or only tokens that earlier members have. Give it one of its
    /// own, or leave it out.
    #[error(
        "the member {id} has no token, or only tokens of earlier members: give it one of its own, \
         or leave it out"
    )]
    NoTokens {
        /// The member.
        id: NodeId,
    },
    /// More than [`TokenRing::TOKENS_MAX`] tokens were given. Give fewer to each member.
    #[error(
        "too many tokens at the member {id}: all members together may have at most {}",
        TokenRing::TOKENS_MAX
    )]
    TooManyTokens {
        /// The member whose tokens passed the limit.
        id: NodeId,
    },
}
