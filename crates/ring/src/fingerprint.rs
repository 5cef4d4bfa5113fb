//! The *fingerprint* of a ring: a stable hash of everything that its placement depends on. By it,
//! nodes check that they have the same ring without sending it.
//!
//! Members are named by their *number*, which is their position in the order of ids.

use xxhash_rust::xxh3::Xxh3;

use crate::{Member, Token};

/// The placement algorithms. The number also is the version of the algorithm: a change of the
/// placement needs a new one.
#[derive(Clone, Copy)]
pub(crate) enum Scheme {
    Tokens = 2,
    Table = 3,
    Partitions = 4,
    GivenTokens = 5,
}

/// Hashes everything that the placement depends on, in a canonical form, with XXH3-64. `parts` is
/// the number of partitions or of virtual nodes. The members must be ordered by id.
pub(crate) fn of_members(scheme: Scheme, parts: u32, replicas: usize, members: &[Member]) -> u64 {
    canonical(scheme, parts, replicas, members).digest()
}

/// Does the same for a table that depends on previous rings, so its owners are included, by their
/// member numbers.
pub(crate) fn of_table(parts: u32, replicas: usize, members: &[Member], owners: &[u32]) -> u64 {
    let mut hash = canonical(Scheme::Table, parts, replicas, members);
    for owner in owners {
        hash.update(&owner.to_le_bytes());
    }
    hash.digest()
}

/// Does the same for tokens that the caller has chosen, so they are included, ascending and each
/// with its member number.
pub(crate) fn of_tokens(
    replicas: usize,
    members: &[Member],
    tokens: impl Iterator<Item = (Token, u32)>,
) -> u64 {
    let mut hash = canonical(Scheme::GivenTokens, 0, replicas, members);
    for (token, member) in tokens {
        hash.update(&token.0.to_le_bytes());
        hash.update(&member.to_le_bytes());
    }
    hash.digest()
}

fn canonical(scheme: Scheme, parts: u32, replicas: usize, members: &[Member]) -> Xxh3 {
    let mut hash = Xxh3::new();
    let mut number = |value: u64| hash.update(&value.to_le_bytes());
    number(scheme as u64);
    number(u64::from(parts));
    number(replicas as u64);
    number(members.len() as u64);
    for member in members {
        let zone = member.zone.as_str().as_bytes();
        for value in [
            member.id.0,
            u64::from(member.weight.get()),
            zone.len() as u64,
        ] {
            hash.update(&value.to_le_bytes());
        }
        hash.update(zone);
    }
    hash
}
