//! Checks and sorts the members, for both kinds of ring.

use crate::{Error, Member, NodeId, Result};
use alloc::vec::Vec;

/// Greatest number of replicas of a partition.
pub(crate) const REPLICAS_MAX: usize = 16;

/// Returns the members ordered by id, or an error for a duplicate.
pub(crate) fn in_order(members: impl IntoIterator<Item = Member>) -> Result<Vec<Member>> {
    let mut members: Vec<Member> = members.into_iter().collect();
    members.sort_unstable_by_key(|member| member.id);
    match members.windows(2).find(|pair| pair[0].id == pair[1].id) {
        Some(pair) => Err(Error::DuplicateMember { id: pair[0].id }),
        None => Ok(members),
    }
}

/// Returns the member with this id from an ordered list.
pub(crate) fn find(members: &[Member], id: NodeId) -> Option<&Member> {
    let at = members.binary_search_by_key(&id, |member| member.id).ok()?;
    members.get(at)
}

/// Checks the number of replicas.
pub(crate) fn check_replicas(replicas: usize) -> Result<()> {
    match replicas {
        1..=REPLICAS_MAX => Ok(()),
        given => Err(Error::Replicas { given }),
    }
}
