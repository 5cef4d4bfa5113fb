//! The settings of the *front end*, which serves Redis clients from a store. A Redis *database* is
//! a number that stands for a keyspace.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_api::databases::DATABASES;
pub use dynamokv_api::databases::{
    FIRST_DATABASE as DEFAULT_KEYSPACE, database_keyspace, database_number,
};

/// The settings of a [`FrontEnd`](crate::FrontEnd).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Config {
    /// The keyspaces that `SELECT` chooses by a number, in place of [`database_keyspace`].
    pub databases: BTreeMap<u32, String>,
    /// Whether clients may send scripts.
    pub runs_scripts: bool,
    /// Whether a write may overlap with the commands of its connection on other keys.
    pub overlaps_writes: bool,
    /// Greatest number of requests that the store has in progress. Pipelines take a quarter of it
    /// at most, beside one request for each connection.
    pub in_flight_max: usize,
    /// The timeout of the store. A command is retried for twice as long.
    pub timeout: Duration,
    /// Greatest value in bytes. It also bounds the commands for one key, with room for their other
    /// arguments.
    pub value_bytes_max: usize,
}

/// Why settings are invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An entry is malformed: correct it.
    #[error(
        "has {0:?}, but each must be NUMBER=KEYSPACE, such as `1=sessions`, with 1 to 64 characters of a-z, 0-9, `_` and `-`"
    )]
    Malformed(String),
    /// Two entries have this number: remove one.
    #[error("has the database {0} twice")]
    Twice(u32),
}

impl Default for Config {
    fn default() -> Self {
        Self {
            databases: [(0, DEFAULT_KEYSPACE.to_owned())].into(),
            runs_scripts: true,
            overlaps_writes: false,
            in_flight_max: 4_096,
            timeout: Duration::from_secs(2),
            value_bytes_max: 4 << 20,
        }
    }
}

impl Config {
    /// Creates the default settings with further databases, each as `NUMBER=KEYSPACE`.
    ///
    /// # Errors
    /// The first entry that is invalid.
    pub fn new(databases: &[String]) -> Result<Self, Error> {
        let mut named = BTreeMap::new();
        for entry in databases {
            let parts = entry.split_once('=').filter(|(_, name)| is_name(name));
            let parts = parts.and_then(|(number, name)| Some((number.parse().ok()?, name)));
            let (number, name) = parts.ok_or_else(|| Error::Malformed(entry.clone()))?;
            if named.insert(number, name.to_owned()).is_some() {
                return Err(Error::Twice(number));
            }
        }
        let mut config = Self::default();
        config.databases.extend(named);
        Ok(config)
    }

    /// Returns the numbers of all databases, in order.
    pub(crate) fn database_numbers(&self) -> impl Iterator<Item = u32> {
        let further = self.databases.range(DATABASES..);
        (0..DATABASES).chain(further.map(|(number, _)| *number))
    }
}

/// Returns whether a keyspace can have this name.
pub(crate) fn is_name(name: &str) -> bool {
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-');
    (1..=64).contains(&name.len()) && name.bytes().all(is_allowed)
}
