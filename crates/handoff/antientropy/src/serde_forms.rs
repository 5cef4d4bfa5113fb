//! The `serde` feature: messages with rules of their own are checked when they are read.

use alloc::vec::Vec;

use dynamokv_ring::{NodeId, Token, TokenRange};
use serde::de::{Deserialize, Deserializer, Error};
use serde::ser::{Serialize, Serializer};

use crate::{Item, Listing, Parent, Prefix, Ranges};

impl Serialize for Prefix {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.first(), self.length()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Prefix {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (first, length) = <(Token, u8)>::deserialize(deserializer)?;
        Self::new(first, length).map_err(D::Error::custom)
    }
}

impl Serialize for Parent {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.prefix(), self.split()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Parent {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (prefix, split) = <(Prefix, u8)>::deserialize(deserializer)?;
        Self::new(prefix, split).map_err(D::Error::custom)
    }
}

impl Serialize for Ranges {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

impl<'de> Deserialize<'de> for Ranges {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::checked(Vec::<TokenRange>::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

/// The fields of a listing, for writing and for reading.
#[derive(serde::Serialize, serde::Deserialize)]
#[serde(rename = "Listing", deny_unknown_fields)]
struct ListingFields<R, I> {
    ranges: R,
    items: I,
    bytes_max: usize,
    asker: Option<NodeId>,
}

impl Serialize for Listing {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let fields = ListingFields {
            ranges: self.ranges(),
            items: self.items(),
            bytes_max: self.bytes_max(),
            asker: self.asker(),
        };
        fields.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Listing {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = ListingFields::<Ranges, Vec<Item>>::deserialize(deserializer)?;
        let listing = Self::new(fields.ranges, fields.items, fields.bytes_max);
        let listing = listing.map_err(D::Error::custom)?;
        Ok(listing.asked_by(fields.asker))
    }
}
