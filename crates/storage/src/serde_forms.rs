//! `serde` for the types that have an encoding of their own, whose decoder checks them.

use bytes::Bytes;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{Delta, ObjectKey};

impl Serialize for ObjectKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.name().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ObjectKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (keyspace, key) = <(String, Bytes)>::deserialize(deserializer)?;
        Self::from_name(&keyspace, key).map_err(D::Error::custom)
    }
}

impl Serialize for Delta {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.bytes(), self.write()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Delta {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (bytes, write) = <(Bytes, Option<u128>)>::deserialize(deserializer)?;
        let delta = Self::decode(bytes).map_err(D::Error::custom)?;
        Ok(write.into_iter().fold(delta, Self::of_write))
    }
}
