//! Builds a token ring from tokens that the caller has chosen.

use alloc::vec;
use alloc::vec::Vec;

use super::{TokenRing, VirtualNode};
use crate::{Error, Member, Result, Token, fingerprint, members};

impl TokenRing {
    /// Creates a ring from its members, each with its tokens in any order. With the points of
    /// another system and its hash of the keys, the ring agrees with that system. The
    /// [crate's page](crate#agree-with-ketama) shows this for nginx.
    ///
    /// | case | rule |
    /// |---|---|
    /// | the owner of a key | The member of the least token that is **not less** than the key's |
    /// | a key beyond the greatest token | It wraps around to the least token |
    /// | a token of several members | The member that is listed first keeps it |
    /// | hashes of 32 bits | Convert both points and keys by [`Token::from_u32`] |
    /// | weights | They do not change the tokens; only [`Balance`](crate::Balance) reads them |
    ///
    /// If the other system gives a key to the next **greater** point, add 1 to the hash of each
    /// key, with wrap-around. If its last server keeps a shared point, reverse the members.
    ///
    /// The cost is that of [`new`](Self::new) if the tokens of the members are mixed, as hashes
    /// are. With several replicas, it is quadratic in the length of a run of one member's tokens.
    ///
    /// # Errors
    /// [`Error::Replicas`] unless `replicas` is in 1..=16, [`Error::DuplicateMember`] for a
    /// duplicate id, [`Error::NoTokens`] for a member without a token of its own,
    /// [`Error::TooManyTokens`] for more than [`Self::TOKENS_MAX`] tokens.
    pub fn from_tokens(
        replicas: usize,
        members: impl IntoIterator<Item = (Member, impl IntoIterator<Item = Token>)>,
    ) -> Result<Self> {
        members::check_replicas(replicas)?;
        let listed: Vec<_> = members.into_iter().collect();
        let members = members::in_order(listed.iter().map(|(member, _)| member.clone()))?;

        let mut tokens = Vec::new();
        for (Member { id, .. }, given) in listed {
            // A virtual node names its member by its position in the order of ids.
            let member = members.partition_point(|other| other.id < id) as u32;
            for token in given {
                if tokens.len() as u64 == Self::TOKENS_MAX {
                    return Err(Error::TooManyTokens { id });
                }
                tokens.push(VirtualNode { token, member });
            }
        }

        // The sort is stable, so the member that was listed first keeps a shared token.
        tokens.sort_by_key(|vnode| vnode.token);
        tokens.dedup_by_key(|vnode| vnode.token);
        check_each_has_a_token(&members, &tokens)?;

        let numbered = tokens.iter().map(|vnode| (vnode.token, vnode.member));
        let fingerprint = fingerprint::of_tokens(replicas, &members, numbered);
        Ok(Self::build(0, replicas, members, tokens, fingerprint))
    }
}

/// Refuses a member that no walk around the ring would reach, since lists must be complete.
fn check_each_has_a_token(members: &[Member], tokens: &[VirtualNode]) -> Result<()> {
    let mut has_token = vec![false; members.len()];
    for vnode in tokens {
        has_token[vnode.member as usize] = true;
    }

    match members.iter().zip(has_token).find(|(_, has)| !has) {
        Some((member, _)) => Err(Error::NoTokens { id: member.id }),
        None => Ok(()),
    }
}
