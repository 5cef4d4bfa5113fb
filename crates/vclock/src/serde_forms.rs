//! The `serde` feature: the serialized form of each type.
//!
//! Each value has exactly one form in each format. Lists out of order, entries in the wrong place
//! and unknown fields are errors, as in the binary encoding. `SerdeActor` lists all forms.
//!
//! A *clock* is a version vector or a causal context. A `Codec` is its compact binary encoding,
//! which only some types of actors have; the other form is `lists`.

use alloc::vec::Vec;
use core::fmt;
use core::marker::PhantomData;
use core::str::FromStr;

use serde::de::{self, Deserialize, Deserializer, Visitor};
use serde::ser::{Serialize, Serializer};

use crate::lists::{self, ChangesFields, Listed, SiblingsFields};
use crate::serde_actor::Codec;
use crate::{
    ActorId, CausalContext, Changes, Dot, Epoch, Error, SerdeActor, Siblings, VersionVector,
};

impl Serialize for Epoch {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for Epoch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            shown(deserializer)
        } else {
            u64::deserialize(deserializer).map(Self)
        }
    }
}

impl Serialize for ActorId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            (self.node, self.epoch).serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for ActorId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            shown(deserializer)
        } else {
            <(u64, Epoch)>::deserialize(deserializer).map(|(node, epoch)| Self::new(node, epoch))
        }
    }
}

impl<A: Serialize> Serialize for Dot<A> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (&self.actor, self.counter).serialize(serializer)
    }
}

impl<'de, A: Deserialize<'de>> Deserialize<'de> for Dot<A> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <(A, u64)>::deserialize(deserializer).map(|(actor, counter)| Self::new(actor, counter))
    }
}

impl<A: SerdeActor + Serialize> Serialize for VersionVector<A> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        put(self, A::VECTOR, serializer)
    }
}

impl<'de, A: SerdeActor + Deserialize<'de>> Deserialize<'de> for VersionVector<A> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        take(A::VECTOR, deserializer)
    }
}

impl<A: SerdeActor + Serialize> Serialize for CausalContext<A> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        put(self, A::CONTEXT, serializer)
    }
}

impl<'de, A: SerdeActor + Deserialize<'de>> Deserialize<'de> for CausalContext<A> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        take(A::CONTEXT, deserializer)
    }
}

impl<V: Serialize, A: SerdeActor + Serialize> Serialize for Siblings<V, A> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        SiblingsFields::of(self, self.context()).serialize(serializer)
    }
}

impl<'de, V: Deserialize<'de>, A: SerdeActor + Deserialize<'de>> Deserialize<'de>
    for Siblings<V, A>
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let SiblingsFields { context, values } = SiblingsFields::deserialize(deserializer)?;
        Self::from_parts(context, values).map_err(de::Error::custom)
    }
}

impl<V: Serialize, A: SerdeActor + Serialize> Serialize for Changes<V, A> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { news, unchanged } = self;
        ChangesFields { news, unchanged }.serialize(serializer)
    }
}

impl<'de, V: Deserialize<'de>, A: SerdeActor + Deserialize<'de>> Deserialize<'de>
    for Changes<V, A>
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let ChangesFields { news, unchanged } = ChangesFields::deserialize(deserializer)?;
        Self::from_parts(news, unchanged).map_err(de::Error::custom)
    }
}

/// Writes a clock as its encoding, if it has one and the format is binary, or else as lists.
fn put<'a, T, S>(clock: &'a T, codec: Option<Codec<T>>, serializer: S) -> Result<S::Ok, S::Error>
where
    Listed<&'a T>: Serialize,
    S: Serializer,
{
    match codec.filter(|_| !serializer.is_human_readable()) {
        Some(codec) => {
            let mut bytes = Vec::new();
            (codec.encode)(clock, &mut bytes);
            serializer.serialize_bytes(&bytes)
        }
        None => lists::serialize(clock, serializer),
    }
}

/// Reads the output of [`put`].
fn take<'de, T, D>(codec: Option<Codec<T>>, deserializer: D) -> Result<T, D::Error>
where
    Listed<T>: Deserialize<'de>,
    D: Deserializer<'de>,
{
    match codec.filter(|_| !deserializer.is_human_readable()) {
        Some(codec) => deserializer.deserialize_bytes(codec),
        None => lists::deserialize(deserializer),
    }
}

/// Parses a value from its text form.
fn shown<'de, T, D>(deserializer: D) -> Result<T, D::Error>
where
    T: FromStr<Err = Error>,
    D: Deserializer<'de>,
{
    struct Shown<T>(PhantomData<T>);

    impl<T: FromStr<Err = Error>> Visitor<'_> for Shown<T> {
        type Value = T;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("text")
        }

        fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
            text.parse().map_err(E::custom)
        }
    }

    deserializer.deserialize_str(Shown(PhantomData))
}

impl<T> Visitor<'_> for Codec<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the bytes of a clock")
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<T, E> {
        (self.decode)(bytes).map_err(E::custom)
    }
}
