//! Serializes a clock as lists of dots, whatever its actors are. This is the form of all clocks in
//! human-readable formats. Name the module for an actor that cannot be a
//! [`SerdeActor`](crate::SerdeActor), because it is a type of a third crate:
//!
//! ```
//! use std::path::PathBuf;
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Version {
//!     #[serde(with = "dynamokv_vclock::lists")]
//!     clock: dynamokv_vclock::VersionVector<PathBuf>,
//! }
//!
//! let version: Version = serde_json::from_str(r#"{"clock": [["/mnt/backup", 3]]}"#)?;
//! assert_eq!(version.clock.get(&"/mnt/backup".into()), 3);
//! # Ok::<(), serde_json::Error>(())
//! ```

mod context;

use alloc::vec::Vec;

use serde::de::{Deserialize, Deserializer, Error};
use serde::ser::{Serialize, Serializer};

use crate::runs::Runs;
use crate::{CausalContext, Changes, Dot, Siblings, VersionVector};

/// Writes a [`VersionVector`], a [`CausalContext`], [`Siblings`] or [`Changes`].
///
/// # Errors
/// Those of the serializer.
pub fn serialize<'a, T, S>(clock: &'a T, serializer: S) -> Result<S::Ok, S::Error>
where
    Listed<&'a T>: Serialize,
    S: Serializer,
{
    Listed(clock).serialize(serializer)
}

/// Reads the output of [`serialize`].
///
/// # Errors
/// Those of the deserializer, also if the lists are not in canonical form.
pub fn deserialize<'de, T, D>(deserializer: D) -> Result<T, D::Error>
where
    Listed<T>: Deserialize<'de>,
    D: Deserializer<'de>,
{
    Listed::deserialize(deserializer).map(|Listed(clock)| clock)
}

/// A clock in the form of lists. Its implementations say which types the two functions take.
#[derive(Debug)]
pub struct Listed<T>(T);

impl<A: Ord + Clone + Serialize> Serialize for Listed<&VersionVector<A>> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.tips())
    }
}

impl<'de, A: Ord + Clone + Deserialize<'de>> Deserialize<'de> for Listed<VersionVector<A>> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut vector = VersionVector::new();
        for entry in Vec::<Dot<A>>::deserialize(deserializer)? {
            vector.push(entry).map_err(Error::custom)?;
        }
        Ok(Self(vector))
    }
}

/// The fields of a sibling set, for writing and for reading.
#[derive(serde::Serialize, serde::Deserialize)]
#[serde(rename = "Siblings", deny_unknown_fields)]
pub(crate) struct SiblingsFields<C, E> {
    pub(crate) context: C,
    pub(crate) values: Vec<E>,
}

impl<'a, C, V, A: Ord + Clone> SiblingsFields<C, (&'a Dot<A>, &'a V)> {
    /// Returns the values of `siblings`, beside their context in some form.
    pub(crate) fn of(siblings: &'a Siblings<V, A>, context: C) -> Self {
        let values = siblings.values().collect();
        Self { context, values }
    }
}

impl<V: Serialize, A: Ord + Clone + Serialize> Serialize for Listed<&Siblings<V, A>> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        SiblingsFields::of(self.0, Listed(self.0.context())).serialize(serializer)
    }
}

impl<'de, V, A> Deserialize<'de> for Listed<Siblings<V, A>>
where
    V: Deserialize<'de>,
    A: Ord + Clone + Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = SiblingsFields::<Listed<CausalContext<A>>, _>::deserialize(deserializer)?;
        let siblings = Siblings::from_parts(fields.context.0, fields.values);
        siblings.map(Self).map_err(Error::custom)
    }
}

/// The fields of changes, for writing and for reading.
#[derive(serde::Serialize, serde::Deserialize)]
#[serde(rename = "Changes", deny_unknown_fields)]
pub(crate) struct ChangesFields<S, R> {
    pub(crate) news: S,
    pub(crate) unchanged: R,
}

impl<V: Serialize, A: Ord + Clone + Serialize> Serialize for Listed<&Changes<V, A>> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Changes { news, unchanged } = self.0;
        let news = Listed(news);
        ChangesFields { news, unchanged }.serialize(serializer)
    }
}

impl<'de, V, A> Deserialize<'de> for Listed<Changes<V, A>>
where
    V: Deserialize<'de>,
    A: Ord + Clone + Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = ChangesFields::<Listed<Siblings<V, A>>, Runs<A>>::deserialize(deserializer)?;
        let changes = Changes::from_parts(fields.news.0, fields.unchanged);
        changes.map(Self).map_err(Error::custom)
    }
}
