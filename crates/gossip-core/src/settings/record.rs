//! Cluster settings: one small record that all nodes agree on.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use dynamokv_ring::NodeId;

use super::definition::check_of;
use super::{FEATURE_DELAY, ON, REPLICAS, SHOWN_MAX};
use crate::{AddedSetting, Error, Feature, KeyspaceDrops, KeyspaceSettings, Result};

/// Settings of the whole cluster, by name. Of two records, the greater one is used everywhere: by
/// version, then by writer, then by content. This is a total order, so all nodes come to the same
/// record whatever they receive in which order.
///
/// The text form has the version and the writer in the first line, and then one setting a line,
/// sorted.
///
/// ```
/// # use dynamokv_gossip_core::*;
/// # use dynamokv_ring::NodeId;
/// let before = ClusterSettings::default();
/// let after = before.changed(NodeId(7), [("named-messages", Some("on"))])?;
/// assert!(after > before && after.is_on(Feature::NamedMessages));
/// assert_eq!(after.to_string(), "1 0000000000000007\nnamed-messages=on");
/// # Ok::<(), Error>(())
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

    /// Name of the setting that is `on` while a keyspace of the [catalog](Feature::Catalog) is
    /// linearizable. No operator sets it.
    pub const HAS_LINEARIZABLE: &str = "has-linearizable-keyspaces";

    /// Name of the setting that, when `on`, refuses requests for keyspaces that were not created.
    pub const REQUIRE_KEYSPACES: &str = "require-keyspaces";

    /// Creates a record of these names and values, without a check.
    pub fn new(version: u64, writer: NodeId, values: BTreeMap<String, String>) -> Self {
        Self {
            version,
            writer,
            values,
        }
    }

    /// Returns the same version with further values.
    pub(super) fn with(mut self, mut values: BTreeMap<String, String>) -> Self {
        self.values.append(&mut values);
        self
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

    /// Returns whether the feature is switched on.
    pub fn is_on(&self, feature: Feature) -> bool {
        self.get(feature.name()) == Some(ON)
    }

    /// Returns the number of copies of each key (N) that an operator has set; `None` if that of the
    /// current ring stays.
    pub fn replicas(&self) -> Option<usize> {
        self.get(REPLICAS)?.parse().ok()
    }

    /// Returns for how many seconds all members must have supported a feature before it is switched
    /// on automatically; `None` if that is disabled.
    pub fn feature_delay_s(&self) -> Option<u64> {
        let set = self.get(FEATURE_DELAY).and_then(|value| value.parse().ok());
        Some(set.unwrap_or(FEATURE_DELAY_S)).filter(|delay_s| *delay_s > 0)
    }

    /// Returns the next record, with some settings changed, or reset if no value is given.
    ///
    /// # Errors
    /// [`Error::BadSetting`] for an unknown name or an invalid value; [`Error::TooLong`] if the
    /// record would become too large.
    pub fn changed<'a>(
        &self,
        writer: NodeId,
        changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<Self> {
        self.changed_with(&[], writer, changes)
    }

    /// As [`changed`](Self::changed), in a program that has added settings.
    pub(super) fn changed_with<'a>(
        &self,
        added: &[AddedSetting],
        writer: NodeId,
        changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<Self> {
        let version = self.version.saturating_add(1);
        let mut values = self.values.clone();

        for (name, value) in changes {
            let wrong = |reason| Error::BadSetting {
                name: name.to_owned(),
                reason,
            };
            let keyspace = KeyspaceSettings::keyspace_of(name);
            if keyspace.is_some_and(|keyspace| self.drops().number(keyspace).is_some()) {
                return Err(wrong(
                    "this keyspace is being dropped; `dynamokv keyspace list` shows what that waits for",
                ));
            }

            match (keyspace, value) {
                (Some(keyspace), Some(KeyspaceSettings::DROP)) => {
                    check_keyspace_name(keyspace)?;
                    let dropped = KeyspaceSettings {
                        dropped: Some(version),
                        ..KeyspaceSettings::default()
                    };
                    values.insert(name.to_owned(), dropped.to_string());
                }
                (Some(keyspace), value) => {
                    let order = value.map(|value| check_keyspace(keyspace, value));
                    let before = self.get(name).and_then(|text| text.parse().ok());
                    match KeyspaceSettings::ordered(before, order.transpose()?).map_err(wrong)? {
                        Some(settings) => values.insert(name.to_owned(), settings.to_string()),
                        None => values.remove(name),
                    };
                }
                (None, Some(value)) => {
                    let check = check_of(name, added)?;
                    if let Some(reason) = check(value) {
                        return Err(wrong(reason));
                    }
                    values.insert(name.to_owned(), value.to_owned());
                }
                (None, None) => {
                    // A setting of a later release can be reset too.
                    if values.remove(name).is_none() {
                        check_of(name, added)?;
                    }
                }
            }
        }

        let changed = ClusterSettings {
            version,
            writer,
            values,
        };
        let bytes = changed.to_string().len();
        if bytes > Self::BYTES_MAX {
            return Err(Error::TooLong {
                field: "cluster settings",
                given: bytes,
                limit: Self::BYTES_MAX,
            });
        }
        Ok(changed)
    }

    /// Name of the setting that has the number of the last drop that all members have finished. No
    /// operator sets it.
    pub const LAST_DROP: &str = "last-keyspace-drop";

    pub(crate) fn last_drop(&self) -> Option<u64> {
        self.get(Self::LAST_DROP)?.parse().ok()
    }

    /// Returns the keyspaces that are being dropped.
    pub fn drops(&self) -> KeyspaceDrops {
        let keyspaces = self.keyspaces().into_iter();
        keyspaces
            .filter_map(|(name, settings)| Some((name, settings.dropped?)))
            .collect()
    }

    /// Returns the next record, in which the names of these keyspaces are free again.
    #[must_use]
    pub(crate) fn freed(&self, writer: NodeId, finished: &KeyspaceDrops) -> Self {
        self.next(writer, |values| {
            for (keyspace, _) in finished.iter() {
                values.remove(&KeyspaceSettings::name_of(keyspace));
            }
            let last = finished.iter().map(|(_, number)| number).max();
            let last = last.max(self.last_drop()).unwrap_or_default();
            values.insert(Self::LAST_DROP.to_owned(), last.to_string());
        })
    }

    /// Returns the next record, after a change that the cluster makes by itself.
    pub(crate) fn next(
        &self,
        writer: NodeId,
        change: impl FnOnce(&mut BTreeMap<String, String>),
    ) -> Self {
        let mut values = self.values.clone();
        change(&mut values);
        Self {
            version: self.version.saturating_add(1),
            writer,
            values,
        }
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
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let malformed = || Error::malformed("record of cluster settings", text);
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

/// Each record has one text form, so the value must be as it is written.
fn check_keyspace(keyspace: &str, value: &str) -> Result<KeyspaceSettings> {
    check_keyspace_name(keyspace)?;
    let settings: KeyspaceSettings = value.parse()?;
    let reason = if settings.dropped.is_some() {
        "a keyspace is dropped by `dynamokv keyspace drop`"
    } else if settings.to_string() != value {
        "write each setting once, sorted by name, with one space between two"
    } else {
        return Ok(settings);
    };
    Err(Error::BadSetting {
        name: value.chars().take(SHOWN_MAX).collect(),
        reason,
    })
}

fn check_keyspace_name(keyspace: &str) -> Result<()> {
    let allowed =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"_-".contains(&byte);
    if !(1..=KEYSPACE_BYTES_MAX).contains(&keyspace.len()) || !keyspace.bytes().all(allowed) {
        return Err(Error::BadSetting {
            name: keyspace.chars().take(SHOWN_MAX).collect(),
            reason: "the name of a keyspace has 1 to 64 characters of a-z, 0-9, `_` and `-`",
        });
    }
    Ok(())
}

const FEATURE_DELAY_S: u64 = 3_600;
const KEYSPACE_BYTES_MAX: usize = 64;
