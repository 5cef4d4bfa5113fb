//! Cluster settings: one small record that all nodes agree on, and the features that it switches
//! on.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use dynamokv_ring::NodeId;

use crate::{
    ClusterFacts, Error, Gossip, KEY_FEATURES, KEY_SETTINGS, KeyspaceDrops, KeyspaceSettings,
    Result,
};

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
        let version = self.version.saturating_add(1);
        let mut values = self.values.clone();
        for (name, value) in changes {
            let keyspace = KeyspaceSettings::keyspace_of(name);
            if keyspace.is_some_and(|keyspace| self.drops().number(keyspace).is_some()) {
                return Err(Error::BadSetting {
                    name: name.to_owned(),
                    reason: "this keyspace is being dropped; `dynamokv keyspace list` shows what that waits for",
                });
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
                    let wrong = |reason| Error::BadSetting {
                        name: name.to_owned(),
                        reason,
                    };
                    match KeyspaceSettings::ordered(before, order.transpose()?).map_err(wrong)? {
                        Some(settings) => values.insert(name.to_owned(), settings.to_string()),
                        None => values.remove(name),
                    };
                }
                (None, Some(value)) => {
                    check(name, value)?;
                    values.insert(name.to_owned(), value.to_owned());
                }
                (None, None) => {
                    if values.remove(name).is_none() {
                        definition(name)?;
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

/// A behaviour that nodes start only when all of them support it. It is switched on for the whole
/// cluster, or begins with a setting of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Feature {
    /// Nodes refuse messages of other nodes that do not name their sender and receiver.
    NamedMessages,
    /// The number of copies of each key changes while the cluster runs.
    Replicas,
    /// Values can expire.
    Expiry,
    /// Keyspaces can be dropped.
    KeyspaceDrops,
    /// A partition key can have items.
    Items,
    /// Keyspaces can be linearizable.
    Linearizable,
    /// Keyspaces can have quotas and a longest ttl.
    KeyspaceLimits,
    /// Keyspaces, tokens and settings are decided by a majority, outside of gossip. The record of
    /// each node then only repeats the settings, without those of keyspaces. It stays on.
    Catalog,
    /// Contexts have marks: of the last writer, of expiry, and of repeated requests. It follows
    /// [`Feature::Catalog`], and stays on.
    WriteOrder,
    /// Linearizable keys keep the answers to their writes, which share rounds. It follows
    /// [`Feature::Catalog`], and stays on.
    Receipts,
}

impl Feature {
    /// The first seven features.
    #[deprecated(note = "lacks later features; use `Feature::KNOWN`")]
    pub const ALL: [Feature; 7] = *Self::KNOWN.first_chunk().expect("no feature is removed");

    /// All features of this release.
    pub const KNOWN: &[Feature] = &[
        Feature::NamedMessages,
        Feature::Replicas,
        Feature::Expiry,
        Feature::KeyspaceDrops,
        Feature::Items,
        Feature::Linearizable,
        Feature::KeyspaceLimits,
        Feature::Catalog,
        Feature::WriteOrder,
        Feature::Receipts,
    ];

    /// Returns the name in the record, which never changes.
    pub fn name(self) -> &'static str {
        match self {
            Feature::NamedMessages => "named-messages",
            Feature::Replicas => REPLICAS,
            Feature::Expiry => "expiry",
            Feature::Items => "items",
            Feature::Linearizable => "linearizable",
            Feature::KeyspaceDrops => "keyspace-drops",
            Feature::KeyspaceLimits => "keyspace-limits",
            Feature::Catalog => "catalog",
            Feature::WriteOrder => "write-order",
            Feature::Receipts => "receipts",
        }
    }

    /// Returns whether nodes of earlier releases can no longer take part once it is on. Otherwise
    /// it need not wait until the upgrade has proved itself.
    pub fn excludes_earlier_releases(self) -> bool {
        matches!(self, Feature::NamedMessages | Feature::Catalog)
    }

    /// Returns whether only a program with a catalog can support it.
    pub fn needs_catalog(self) -> bool {
        self >= Feature::Catalog
    }

    /// Returns whether it is switched on or off. Otherwise a value of the setting uses it.
    fn is_switch(self) -> bool {
        self != Feature::Replicas
    }
}

/// A setting that this release knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Definition {
    /// Its name.
    pub name: &'static str,
    /// The feature that it uses, if it does.
    pub feature: Option<Feature>,
    /// The value if it was not set.
    pub default: &'static str,
    /// Its meaning and allowed values.
    pub meaning: &'static str,
}

impl Definition {
    /// The first eight settings, sorted by name.
    #[deprecated(note = "lacks later settings; use `Definition::KNOWN`")]
    pub const ALL: [Definition; 8] = *Self::KNOWN.first_chunk().expect("no setting is removed");

    /// All settings of this release.
    pub const KNOWN: &[Definition] = &[
        Definition {
            name: "expiry",
            feature: Some(Feature::Expiry),
            default: OFF,
            meaning: "on: values can expire; switched on by itself as soon as all members support it",
        },
        Definition {
            name: FEATURE_DELAY,
            feature: None,
            default: "3600",
            meaning: "seconds for which all members must have supported a feature before it is switched on automatically; 0 disables that",
        },
        Definition {
            name: "items",
            feature: Some(Feature::Items),
            default: OFF,
            meaning: "on: a partition key can have items; switched on by itself as soon as all members support it",
        },
        Definition {
            name: "keyspace-drops",
            feature: Some(Feature::KeyspaceDrops),
            default: OFF,
            meaning: "on: keyspaces can be dropped; switched on by itself as soon as all members support it",
        },
        Definition {
            name: "keyspace-limits",
            feature: Some(Feature::KeyspaceLimits),
            default: OFF,
            meaning: "on: keyspaces can have quotas and a longest ttl; switched on by itself as soon as all members support it",
        },
        Definition {
            name: "linearizable",
            feature: Some(Feature::Linearizable),
            default: OFF,
            meaning: "on: keyspaces can be linearizable; switched on by itself as soon as all members support it",
        },
        Definition {
            name: "named-messages",
            feature: Some(Feature::NamedMessages),
            default: OFF,
            meaning: "on: nodes refuse messages of other nodes that do not name their sender and receiver, so nodes with earlier releases can no longer take part",
        },
        Definition {
            name: REPLICAS,
            feature: Some(Feature::Replicas),
            default: "1",
            meaning: "number of copies of each key (N), 1 to 16; takes effect once there are that many members, and never goes back to 1",
        },
        Definition {
            name: "catalog",
            feature: Some(Feature::Catalog),
            default: OFF,
            meaning: "on: a majority confirms each change of keyspaces, tokens and settings, so nodes with earlier releases can no longer take part; cannot be switched off",
        },
        Definition {
            name: ClusterSettings::REQUIRE_KEYSPACES,
            feature: Some(Feature::Catalog),
            default: OFF,
            meaning: "on: requests for a keyspace that was not created are refused, except for `default`; needs `catalog`",
        },
        Definition {
            name: "write-order",
            feature: Some(Feature::WriteOrder),
            default: OFF,
            meaning: "on: records keep only the last writer's value where it wins, and recognize repeated writes; switched on by itself after `catalog`, and cannot be switched off",
        },
        Definition {
            name: "receipts",
            feature: Some(Feature::Receipts),
            default: OFF,
            meaning: "on: linearizable keys answer repeated writes, can be incremented, and serve all waiting writes in one round; switched on by itself after `catalog`, and cannot be switched off",
        },
    ];
}

fn definition(name: &str) -> Result<&'static Definition> {
    let known = Definition::KNOWN.iter().find(|known| known.name == name);
    known.ok_or_else(|| Error::BadSetting {
        name: name.chars().take(SHOWN_MAX).collect(),
        reason: "unknown cluster setting",
    })
}

fn check(name: &str, value: &str) -> Result<()> {
    let definition = definition(name)?;
    let (fits, reason) = match definition.feature {
        Some(Feature::Replicas) => {
            let allowed = (1..=REPLICAS_MAX).any(|replicas| replicas.to_string() == value);
            (allowed, "must be a number of copies, 1 to 16")
        }
        Some(_) => ([ON, OFF].contains(&value), "must be `on` or `off`"),
        None => {
            let seconds = value.parse::<u64>();
            let plain =
                seconds.is_ok_and(|seconds| seconds <= YEAR_S && seconds.to_string() == value);
            (
                plain,
                "must be a number of seconds, at most 31536000 (one year)",
            )
        }
    };
    let wrong = || Error::BadSetting {
        name: name.to_owned(),
        reason,
    };
    if fits { Ok(()) } else { Err(wrong()) }
}

fn check_catalog(known: &ClusterSettings, ordered: &ClusterSettings) -> Result<()> {
    let mut lasting = [Feature::Catalog, Feature::WriteOrder, Feature::Receipts].into_iter();
    let ended = lasting.find(|feature| known.is_on(*feature) && !ordered.is_on(*feature));
    let mut later = [
        ClusterSettings::REQUIRE_KEYSPACES,
        Feature::WriteOrder.name(),
        Feature::Receipts.name(),
    ]
    .into_iter();
    let early = later.find(|name| !known.is_on(Feature::Catalog) && ordered.get(name) == Some(ON));
    let (name, reason) = match (ended, early) {
        (Some(feature), _) => (feature.name(), "cannot be switched off"),
        (_, Some(name)) => (name, "set `catalog=on` first"),
        _ => return Ok(()),
    };
    let name = name.to_owned();
    Err(Error::BadSetting { name, reason })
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

impl Gossip {
    /// Returns the cluster settings that this node uses, which it has made durable.
    pub fn settings(&self) -> ClusterSettings {
        parse(self.kv(self.id(), KEY_SETTINGS)).unwrap_or_default()
    }

    /// Returns settings of another node that are greater than this node's own, if any. Make them
    /// durable, then [use them](Self::set_settings). O(nodes).
    pub fn newer_settings(&self) -> Option<ClusterSettings> {
        let own = self.kv(self.id(), KEY_SETTINGS);
        let others = self.members().map(|state| state.value(KEY_SETTINGS));
        // Nearly always, all nodes have the same text.
        let greatest = others.filter(|text| *text != own).filter_map(parse).max()?;
        (greatest > self.settings()).then_some(greatest)
    }

    /// Uses these settings, which must be durable, and gossips them.
    ///
    /// # Errors
    /// [`Error::TooLong`], but only if this node gossips 256 other keys.
    pub fn set_settings(&mut self, settings: &ClusterSettings) -> Result<bool> {
        self.set_kv(KEY_SETTINGS, settings.to_string())
    }

    /// Gossips which features this release supports, except for those that
    /// [need a catalog](Feature::needs_catalog): a program that has one adds them to [`KEY_FEATURES`] itself.
    ///
    /// # Errors
    /// As for [`set_settings`](Self::set_settings).
    pub fn announce_features(&mut self) -> Result<bool> {
        let own = Feature::KNOWN
            .iter()
            .filter(|feature| !feature.needs_catalog());
        let names: Vec<&str> = own.map(|feature| feature.name()).collect();
        self.set_kv(KEY_FEATURES, names.join(","))
    }

    /// Returns the members of both rings that are not known to support the feature. While there are
    /// any, it must not be switched on. O(members).
    pub fn unaware_of(&self, feature: Feature) -> Vec<NodeId> {
        let members = self.facts().map(ClusterFacts::needed).unwrap_or_default();
        let unaware = members
            .into_iter()
            .filter(|id| !self.supports(*id, feature));
        unaware.collect()
    }

    /// Returns whether a node is known to support the feature.
    pub(crate) fn supports(&self, id: NodeId, feature: Feature) -> bool {
        let known = self.kv(id, KEY_FEATURES).unwrap_or_default();
        known.split(',').any(|name| name == feature.name())
    }

    /// Returns the settings after a change that an operator requested. Make them durable, then [use
    /// them](Self::set_settings).
    ///
    /// # Errors
    /// As for [`ClusterSettings::changed`]; [`Error::FeatureUnknown`] if the change switches on a
    /// feature that a member does not support.
    pub fn order_settings<'a>(
        &self,
        changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<ClusterSettings> {
        let known = self.newer_settings().unwrap_or_else(|| self.settings());
        self.order_settings_on(&known, changes)
    }

    /// As [`order_settings`](Self::order_settings), for a change of the record `known`.
    ///
    /// # Errors
    /// As for [`order_settings`](Self::order_settings).
    pub fn order_settings_on<'a>(
        &self,
        known: &ClusterSettings,
        changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<ClusterSettings> {
        let ordered = known.changed(self.id(), changes)?;
        check_catalog(known, &ordered)?;
        let kept = self.facts().map(|facts| {
            let open = facts.open.as_ref();
            open.map_or(&facts.current, |open| &open.target).replicas
        });
        if ordered.replicas() == Some(1) && kept > Some(1) {
            return Err(Error::BadSetting {
                name: REPLICAS.to_owned(),
                reason: "must be at least 2 in a cluster that keeps several copies of each key",
            });
        }
        let copies = kept.into_iter().chain(ordered.replicas()).min();
        let copies = copies.unwrap_or(REPLICAS_MAX);
        for (name, settings) in ordered.keyspaces() {
            if let Some(reason) = settings.obstacle(copies, &ordered) {
                return Err(Error::BadSetting { name, reason });
            }
        }
        // The catalog admits only members that support everything before it.
        let unproven = Feature::KNOWN
            .iter()
            .filter(|feature| !known.is_on(Feature::Catalog) || **feature > Feature::Catalog);
        for &feature in unproven {
            let name = feature.name();
            let begins = ordered.get(name).is_some_and(|value| value != OFF)
                && known.get(name) != ordered.get(name);
            let needed = match feature {
                // Releases without expiry ignore the settings of keyspaces.
                Feature::Expiry => ordered.keyspaces() != known.keyspaces(),
                Feature::KeyspaceDrops => ordered.drops() != known.drops(),
                Feature::Linearizable => ordered.pending_keyspaces() != known.pending_keyspaces(),
                _ => false,
            };
            if !begins && !needed {
                continue;
            }
            if let Some(node) = self.unaware_of(feature).first() {
                return Err(Error::FeatureUnknown {
                    feature: feature.name(),
                    node: *node,
                });
            }
        }
        Ok(ordered)
    }

    /// Returns the features that were never set and that all members support. They may be switched
    /// on automatically after [a delay](ClusterSettings::feature_delay_s).
    pub fn features_to_come(&self) -> Vec<Feature> {
        let settings = self.settings();
        let open = |feature: &Feature| {
            let is_next = *feature <= Feature::Catalog || settings.is_on(Feature::Catalog);
            is_next
                && settings.get(feature.name()).is_none()
                && self.unaware_of(*feature).is_empty()
        };
        let member = self
            .facts()
            .is_some_and(|facts| facts.current.contains(self.id()));
        Feature::KNOWN
            .iter()
            .copied()
            .filter(|feature| member && feature.is_switch() && open(feature))
            .collect()
    }
}

/// An invalid text counts as not set.
fn parse(text: Option<&str>) -> Option<ClusterSettings> {
    text?.parse().ok()
}

/// The same limit as that of a ring.
const REPLICAS_MAX: usize = 16;
const REPLICAS: &str = "replicas";
const FEATURE_DELAY: &str = "feature-delay-s";
const FEATURE_DELAY_S: u64 = 3_600;
const YEAR_S: u64 = 365 * 24 * 3_600;
const ON: &str = "on";
const OFF: &str = "off";
const SHOWN_MAX: usize = 64;
const KEYSPACE_BYTES_MAX: usize = 64;
