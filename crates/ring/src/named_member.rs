//! A member that is identified by a name instead of a numeric id, as the input of a `NamedRing`.

use alloc::string::String;
use core::num::NonZeroU32;

use crate::{Error, Member, NodeId, Result, Zone};

/// A member of a [`NamedRing`](crate::NamedRing). A name converts into an ordinary member, and a
/// pair of name and weight into a weighted one.
///
/// ```
/// # use dynamokv_ring::{NamedMember, NamedRing};
/// let big = NamedMember::new("big").with_weight(200).with_zone("rack 2");
/// let ring = NamedRing::new(256, 2, [big, "small".into()])?;
/// assert_eq!(ring.owners("report").count(), 2);
/// # Ok::<(), dynamokv_ring::Error>(())
/// ```
///
/// The replicas of a key go to different zones:
///
/// ```
/// use dynamokv_ring::{NamedMember, NamedRing};
///
/// let (partitions, replicas) = (1024, 2);
/// let members = [
///     NamedMember::new("east-1").with_zone("east").with_weight(200),
///     NamedMember::new("east-2").with_zone("east"),
///     NamedMember::new("west-1").with_zone("west"),
///     NamedMember::new("west-2").with_zone("west"),
/// ];
/// let empty = NamedRing::new(partitions, replicas, Vec::<NamedMember>::new())?;
/// let ring = empty.next(replicas, members)?;
///
/// let mut owners: Vec<&str> = ring.owners("cart:42").collect();
/// owners.sort();
/// assert!(owners[0].starts_with("east") && owners[1].starts_with("west"));
///
/// // To remove a member, pass all the others to `next`.
/// let smaller = ring.next(replicas, ring.members().filter(|member| member.name != "west-2"))?;
/// assert!(smaller.owners("cart:42").any(|name| name == "west-1"));
/// # Ok::<(), dynamokv_ring::Error>(())
/// ```
///
/// Zones take priority over weights. In `smaller`, every key still needs a replica in the west, so
/// `west-1` stores all keys, whatever its weight.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
#[non_exhaustive]
pub struct NamedMember {
    /// The name, which determines the keys of the member.
    pub name: String,
    /// Relative capacity, at least 1. A member without a given weight has 100.
    pub weight: u32,
    /// Failure domain.
    pub zone: Zone,
}

impl NamedMember {
    /// Returns an ordinary member in the zone without a name.
    pub fn new(name: impl Into<String>) -> Self {
        NamedMember {
            name: name.into(),
            weight: Member::ORDINARY_WEIGHT.get(),
            zone: Zone::default(),
        }
    }

    /// Returns the same member with another weight.
    #[must_use]
    pub fn with_weight(self, weight: u32) -> Self {
        NamedMember { weight, ..self }
    }

    /// Returns the same member in another zone.
    #[must_use]
    pub fn with_zone(self, zone: impl Into<Zone>) -> Self {
        NamedMember {
            zone: zone.into(),
            ..self
        }
    }

    /// Returns the member that a placement knows, and its name.
    pub(crate) fn split(self) -> Result<(Member, String)> {
        let NamedMember { name, weight, zone } = self;
        let Some(weight) = NonZeroU32::new(weight) else {
            return Err(Error::ZeroWeight { name });
        };
        let id = NodeId::from_name(&name);
        Ok((Member { id, weight, zone }, name))
    }
}

impl From<&str> for NamedMember {
    fn from(name: &str) -> Self {
        NamedMember::new(name)
    }
}

impl From<String> for NamedMember {
    fn from(name: String) -> Self {
        NamedMember::new(name)
    }
}

impl From<&String> for NamedMember {
    fn from(name: &String) -> Self {
        NamedMember::new(name)
    }
}

impl<N: Into<String>> From<(N, u32)> for NamedMember {
    fn from((name, weight): (N, u32)) -> Self {
        NamedMember::new(name).with_weight(weight)
    }
}
