//! The settings of the whole cluster as one versioned record, with the text form in which a node
//! gossips it. The records have a total order, so that all nodes converge on the same one.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use dynamokv_ring::NodeId;

use crate::Failure;

/// Settings of the whole cluster, by name. Records have a total order: by version, then by writer,
/// then by content.
///
/// The text form has the version and the writer in the first line, and then one setting a line,
/// sorted.
///
/// ```
/// # use dynamokv_api::*;
/// let settings: ClusterSettings = "1 0000000000000007\nreplicas=5".parse()?;
/// assert_eq!(settings.replicas(), Some(5));
/// assert!(settings > ClusterSettings::default());
/// # Ok::<(), Failure>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterSettings {
    version: u64,
    writer: NodeId,
    values: BTreeMap<String, String>,
}

impl ClusterSettings {
    /// Greatest size of the text form, in bytes.
    pub const BYTES_MAX: usize = 4_096;

    /// Name of the setting that is `on` while a keyspace of the cluster is linearizable. No
    /// operator sets it.
    pub const HAS_LINEARIZABLE: &str = "has-linearizable-keyspaces";

    /// Name of the setting that is `on` once requests for keyspaces that were not created are
    /// refused.
    pub const REQUIRE_KEYSPACES: &str = "require-keyspaces";

    /// Name of the setting for the seconds after which a feature is switched on automatically.
    pub const FEATURE_DELAY: &str = "feature-delay-s";
    /// Name of the setting for the id of the cluster that this one replaces.
    pub const PREDECESSOR: &str = "predecessor";

    /// Name of the setting for the number of copies of each key (N).
    pub const REPLICAS: &str = "replicas";

    /// Creates a record of these names and values, without a check.
    pub fn new(version: u64, writer: NodeId, values: BTreeMap<String, String>) -> Self {
        Self {
            version,
            writer,
            values,
        }
    }

    /// Returns the version, which grows with each change; 0 if nothing was ever set.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the node that made the last change.
    pub fn writer(&self) -> NodeId {
        self.writer
    }

    /// Returns the value of a setting, if it was set. O(log settings).
    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// Returns all settings that were set, sorted by name. Unknown names come from a later release.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let values = self.values.iter();
        values.map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns whether a setting has the value `on`.
    pub fn is_on(&self, name: &str) -> bool {
        self.get(name) == Some("on")
    }

    /// Returns the number of copies of each key (N) that an operator has set; `None` if that of the
    /// current ring stays.
    pub fn replicas(&self) -> Option<usize> {
        self.get(Self::REPLICAS)?.parse().ok()
    }

    /// Returns whether a keyspace of the cluster is linearizable.
    pub fn has_linearizable(&self) -> bool {
        // A record of an earlier release has no such flag, but lists the settings of each keyspace.
        let mut words = self.values.values().flat_map(|value| value.split(' '));
        self.get(Self::HAS_LINEARIZABLE).is_some() || words.any(|word| word == "linearizable")
    }
}

impl Default for ClusterSettings {
    /// Returns the record in which nothing was ever set.
    fn default() -> Self {
        ClusterSettings {
            version: 0,
            writer: NodeId(0),
            values: BTreeMap::new(),
        }
    }
}

impl fmt::Display for ClusterSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.version, self.writer)?;
        for (name, value) in &self.values {
            write!(f, "\n{name}={value}")?;
        }
        Ok(())
    }
}

impl FromStr for ClusterSettings {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Self, Failure> {
        let malformed = || Failure::malformed("the record of cluster settings is malformed");
        if text.len() > Self::BYTES_MAX {
            return Err(malformed());
        }

        let mut lines = text.split('\n');
        let (version, writer) = lines
            .next()
            .and_then(|line| line.split_once(' '))
            .ok_or_else(malformed)?;
        let values = lines.map(|line| {
            let (name, value) = line.split_once('=')?;
            Some((name.to_owned(), value.to_owned()))
        });
        let record = ClusterSettings {
            version: version.parse().map_err(|_| malformed())?,
            writer: writer.parse().map_err(|_| malformed())?,
            values: values.collect::<Option<_>>().ok_or_else(malformed)?,
        };

        // Each record has exactly one text form; otherwise nodes would keep correcting each other.
        if record.to_string() == text {
            Ok(record)
        } else {
            Err(malformed())
        }
    }
}
