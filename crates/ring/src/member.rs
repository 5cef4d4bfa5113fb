//! The input from which a ring is built: its members, each with a weight and a zone.

use alloc::string::String;
use alloc::sync::Arc;
use core::fmt;
use core::num::NonZeroU32;

use crate::NodeId;

/// A member of the ring: its id, capacity and failure domain.
///
/// ```
/// # use dynamokv_ring::{Member, NodeId, Zone};
/// # use std::num::NonZeroU32;
/// let big = Member::new(NodeId(7)).with_weight(NonZeroU32::new(200).unwrap()).with_zone("eu-1b");
/// assert_eq!(big.zone, Zone::new("eu-1b"));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
pub struct Member {
    /// The node.
    pub id: NodeId,
    /// Relative capacity: an ordinary node has 100, and one with 200 holds twice as much. Only the
    /// ratios matter in a [`PartitionRing`](crate::PartitionRing); a
    /// [`TokenRing`](crate::TokenRing::checked) needs weights on this scale.
    pub weight: NonZeroU32,
    /// Failure domain.
    pub zone: Zone,
}

impl Member {
    /// Weight of an ordinary node.
    pub const ORDINARY_WEIGHT: NonZeroU32 = NonZeroU32::MIN.saturating_add(99);

    /// Returns an ordinary node in the zone without a name.
    pub fn new(id: NodeId) -> Self {
        Member {
            id,
            weight: Self::ORDINARY_WEIGHT,
            zone: Zone::default(),
        }
    }

    /// Returns the same node with another weight.
    #[must_use]
    pub fn with_weight(self, weight: NonZeroU32) -> Self {
        Member { weight, ..self }
    }

    /// Returns the same node in another zone.
    #[must_use]
    pub fn with_zone(self, zone: impl Into<Zone>) -> Self {
        Member {
            zone: zone.into(),
            ..self
        }
    }
}

/// A failure domain, such as a rack, a room or a data centre, whose nodes may fail at the same
/// time.
///
/// Replicas of a partition are in distinct zones if there are enough. The default is the zone
/// without a name, `""`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Zone(Arc<str>);

impl Zone {
    /// Returns the zone with this name.
    pub fn new(name: impl Into<Arc<str>>) -> Self {
        Zone(name.into())
    }

    /// Returns its name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Default for Zone {
    fn default() -> Self {
        Zone::new("")
    }
}

impl From<&str> for Zone {
    fn from(name: &str) -> Self {
        Zone::new(name)
    }
}

impl From<String> for Zone {
    fn from(name: String) -> Self {
        Zone::new(name)
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
