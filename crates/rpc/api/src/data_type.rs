//! The types of data that a key can hold.

use std::fmt;

use crate::crdt::Kind;

/// A type of data under a key. One key can hold several, such as a value and items.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum DataType {
    /// What a put writes.
    Value,
    /// Values with sort keys.
    Items,
    /// A counter, set or map.
    Crdt(Kind),
}

impl DataType {
    /// Returns all types, in their order.
    pub fn all() -> impl Iterator<Item = Self> {
        let crdts = Kind::ALL.iter().copied().map(Self::Crdt);
        [Self::Value, Self::Items].into_iter().chain(crdts)
    }

    /// The name in messages and protocols.
    pub fn name(self) -> &'static str {
        match self {
            Self::Value => "value",
            Self::Items => "items",
            Self::Crdt(kind) => kind.name(),
        }
    }

    /// Returns the type of this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|known| known.name() == name)
    }
}

impl fmt::Display for DataType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}
