//! Column families: the named, ordered key spaces of an engine, and the names of those that the
//! stores use. The *raw service* is the plain key-value API of a standalone node, without versions.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use crate::Result;
use crate::name::{self, NameKind};

/// Name of a column family: an ordered key space of its own within an engine.
///
/// Cheap to clone. Ordered by name.
#[derive(Clone)]
pub struct Family(Name);

#[derive(Clone)]
enum Name {
    Fixed(&'static str),
    Shared(Arc<str>),
}

impl Family {
    /// Versioned objects of a cluster node.
    pub const OBJECTS: Self = Self(Name::Fixed("objects"));
    /// Hint markers of a cluster node.
    pub const HINTS: Self = Self(Name::Fixed("hints"));
    /// Index of the deleted objects in [`OBJECTS`](Self::OBJECTS).
    pub const TOMBSTONES: Self = Self(Name::Fixed("tombstones"));
    /// Entries of the store and its user, such as format, generation and epoch leases.
    pub const META: Self = Self(Name::Fixed("meta"));
    /// The default family of the raw service.
    pub const DEFAULT: Self = Self(Name::Fixed("default"));
    /// Locks, for users of the raw service that build transactions on it.
    pub const LOCK: Self = Self(Name::Fixed("lock"));
    /// Records of committed writes, for the same users.
    pub const WRITE: Self = Self(Name::Fixed("write"));

    /// The families that an [`ObjectStore`](crate::ObjectStore) and its node need.
    pub const CLUSTER: [Self; 4] = [Self::OBJECTS, Self::HINTS, Self::TOMBSTONES, Self::META];

    /// The families that the raw service always has.
    pub const RAW: [Self; 3] = [Self::DEFAULT, Self::LOCK, Self::WRITE];

    /// Creates a family name: 1 to 64 bytes of `[a-z0-9_-]`.
    ///
    /// # Errors
    /// [`Error::InvalidName`](crate::Error::InvalidName) if it is empty, too long, or has other
    /// characters.
    pub fn new(name: &str) -> Result<Self> {
        name::check(NameKind::Family, name)?;
        Ok(Self(Name::Shared(name.into())))
    }

    /// The name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match &self.0 {
            Name::Fixed(name) => name,
            Name::Shared(name) => name,
        }
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Family({})", self.as_str())
    }
}

impl PartialEq for Family {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for Family {}

/// Families compare by name.
impl Borrow<str> for Family {
    fn borrow(&self) -> &str {
        self.as_str()
    }
}

impl PartialOrd for Family {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Family {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_str().cmp(other.as_str())
    }
}
