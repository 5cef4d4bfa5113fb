//! The manifest of a backup, which describes its cluster, keyspaces and files, and is stored as
//! JSON.
//!
//! A *shard* is one of 16 equal parts of the ring. A differential backup has only what differs from
//! its *base*, an earlier full backup. A *switch* is a cluster setting that turns a feature on.
//! *Gaps* are partitions of which too few replicas have answered.

use std::collections::{BTreeMap, BTreeSet};

use dynamokv_api::{ClusterSettings, Failure, KeyspaceSettings};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_128;

use crate::{Error, Gaps, Location, Result, file};

/// The latest format that this release reads. It writes the earliest one that a backup allows.
pub const FORMAT: u64 = 3;
/// The format of a backup in which no counter has *stamps*, the notes in which its values record
/// their own lifetime.
pub(crate) const SECOND_FORMAT: u64 = 2;
/// The format of a backup in which no counter, set or map expires, no keyspace has added settings,
/// and there are no [`Gaps`].
pub(crate) const FIRST_FORMAT: u64 = 1;
/// Number of equal parts of the ring, each with files of its own.
pub const SHARDS: u32 = 16;

pub(crate) const MANIFEST: &str = "manifest.json";
const MANIFEST_COPY: &str = "manifest.json.zst";
/// The manifest of an unfinished backup, without shards.
pub(crate) const PLAN: &str = "plan.json";
/// An empty file that marks a backup for deletion.
pub(crate) const PRUNED: &str = "pruned";
/// Begins the name of the setting that denies a certificate.
pub(crate) const CERTIFICATE: &str = "certificate/";

/// The description of a backup. Times are milliseconds since the Unix epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Manifest {
    /// The name of its directory when it was written.
    pub name: String,
    /// The name of the cluster.
    pub cluster: String,
    /// The id of the cluster, 16 hexadecimal digits.
    pub cluster_id: String,
    /// It has the writes that were acknowledged before this time.
    pub began_ms: u64,
    /// When it was complete; 0 before that.
    pub ended_ms: u64,
    /// The full backup from which it differs; `None` if it is one.
    pub base: Option<Base>,
    /// The keyspaces that were asked for; empty for all.
    pub selection: BTreeSet<String>,
    /// The keyspaces, settings and access tokens of the cluster.
    pub catalog: Catalog,
    /// The [`SHARDS`], in the order of their tokens.
    pub shards: Vec<Shard>,
    /// The keyspaces that were dropped or cleared while it was made. It may have any part of them.
    #[serde(default)]
    pub emptied: BTreeSet<String>,
    /// The keyspaces whose restore was unfinished at its beginning or its end.
    #[serde(default)]
    pub restoring: BTreeSet<String>,
}

/// Identifies a full backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Base {
    /// Its [name](Manifest::name).
    pub name: String,
    /// Tells the manifests of two commands apart that have completed it at the same time.
    pub ended_ms: u64,
}

/// The switch for the storage format 11, which a cluster turns on once it has no node of 0.1.1.
const FORMAT_11: &str = "format-11";

/// The entries of the catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Catalog {
    /// The keyspaces that were created.
    pub keyspaces: BTreeMap<String, Keyspace>,
    /// The cluster settings that were set, and the denied certificates, by their names.
    pub settings: BTreeMap<String, String>,
    /// The records of the access tokens, if they were asked for.
    pub tokens: Option<Vec<String>>,
    /// The number of valid tokens, also if they were not asked for.
    #[serde(default)]
    pub valid_tokens: u64,
    /// The ids of the revoked tokens, also if tokens were not asked for.
    #[serde(default)]
    pub revoked_tokens: BTreeSet<String>,
    /// How often each keyspace was dropped or cleared, also if it was not created.
    #[serde(default)]
    pub incarnations: BTreeMap<String, u64>,
}

impl Catalog {
    /// Returns how often a keyspace was dropped or cleared.
    pub(crate) fn incarnation(&self, name: &str) -> u64 {
        let of_created = self
            .keyspaces
            .get(name)
            .map(|keyspace| &keyspace.incarnation);
        of_created
            .max(self.incarnations.get(name))
            .copied()
            .unwrap_or(0)
    }

    /// Leaves out what concerns only other keyspaces, and the settings of the cluster. The switches
    /// stay, because a restore reads the settings of keyspaces by them.
    pub(crate) fn select(&mut self, selection: &BTreeSet<String>) {
        self.keyspaces.retain(|name, _| selection.contains(name));
        self.incarnations.retain(|name, _| selection.contains(name));

        let is_switch =
            |name: &str| [FORMAT_11, ClusterSettings::REQUIRE_KEYSPACES].contains(&name);
        self.settings
            .retain(|name, _| match KeyspaceSettings::keyspace_of_part(name) {
                Some(keyspace) => selection.contains(keyspace),
                None => name.starts_with(CERTIFICATE) || is_switch(name),
            });
    }

    pub(crate) fn has_format_11(&self) -> bool {
        self.is_on(FORMAT_11)
    }

    /// Returns whether each keyspace has to be created, and needs a setting for Redis clients if it
    /// keeps siblings. That was not so before 0.2.0.
    pub(crate) fn has_adopted_keyspaces(&self) -> bool {
        self.has_format_11() && self.requires_keyspaces()
    }

    pub(crate) fn requires_keyspaces(&self) -> bool {
        self.is_on(ClusterSettings::REQUIRE_KEYSPACES)
    }

    fn is_on(&self, setting: &str) -> bool {
        self.settings
            .get(setting)
            .is_some_and(|value| value == "on")
    }

    /// Returns `None` if the keyspace was not created.
    ///
    /// # Errors
    /// A later release has written a setting that this one does not know.
    pub(crate) fn read_settings(&self, name: &str) -> Result<Option<KeyspaceSettings>, Failure> {
        let value_of = |listed: &str| self.settings.get(listed).map(String::as_str);
        let read = |it: &Keyspace| KeyspaceSettings::from_listing(name, &it.settings, value_of);
        self.keyspaces.get(name).map(read).transpose()
    }

    /// As [`read_settings`](Self::read_settings), with the defaults for unreadable settings.
    pub(crate) fn settings_of(&self, name: &str) -> Option<KeyspaceSettings> {
        let settings = self.read_settings(name).transpose()?;
        Some(settings.unwrap_or_default())
    }

    pub(crate) fn is_linearizable(&self, name: &str) -> bool {
        self.settings_of(name)
            .is_some_and(|settings| settings.linearizable)
    }
}

/// A keyspace that was created.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Keyspace {
    /// Its settings, as an admin command has them.
    pub settings: String,
    /// How often it was dropped or cleared.
    pub incarnation: u64,
}

/// A part of the ring, or what has been written of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Shard {
    /// Its files, in order.
    pub runs: Vec<Run>,
    /// The size of these files.
    pub stored_bytes: u64,
    /// The live data of each keyspace, with what only the base has.
    pub usage: BTreeMap<String, Usage>,
    /// A number above all versions that its linearizable keys have had.
    pub version_floor: u64,
    /// The members that did not answer for some page.
    pub absent: BTreeSet<String>,
    /// Number of keys that are missing, since their only copies were damaged.
    pub lost: u64,
    /// The keyspaces in which a counter, set or map expires as a whole, or has done so.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) expiring: BTreeSet<String>,
    /// The keyspaces in which a counter has [stamps](dynamokv_storage::crdt::Stamp).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) stamped: BTreeSet<String>,
    /// The partitions of which too few replicas have answered.
    #[serde(default, skip_serializing_if = "Gaps::is_empty")]
    pub(crate) gaps: Gaps,
}

/// The files that one start of the command has written for a shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Run {
    /// A part of their names.
    pub name: String,
    /// Their number.
    pub files: u32,
    /// In a differential backup: whether each has a file of keys. `stored_bytes` leaves those out.
    #[serde(default)]
    pub has_keys: bool,
}

/// An amount of data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Usage {
    /// Keys and items that have a value.
    pub keys: u64,
    /// Bytes of their keys and values.
    pub bytes: u64,
}

impl std::ops::AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.bytes += other.bytes;
    }
}

impl Manifest {
    /// Returns the live data of each keyspace that has some, or was created.
    pub fn usage(&self) -> BTreeMap<String, Usage> {
        let named = self.catalog.keyspaces.keys().chain(&self.selection);
        let mut sums: BTreeMap<_, _> = named.map(|name| (name.clone(), Usage::default())).collect();
        for (name, usage) in self.shards.iter().flat_map(|shard| &shard.usage) {
            *sums.entry(name.clone()).or_default() += *usage;
        }
        sums
    }

    /// Returns the number of keys that are missing, since their only copies were damaged.
    pub fn lost(&self) -> u64 {
        self.shards.iter().map(|shard| shard.lost).sum()
    }

    /// Returns the partitions of which too few replicas have answered.
    #[doc(hidden)]
    pub fn gaps(&self) -> Gaps {
        let mut gaps = Gaps::default();
        for shard in &self.shards {
            gaps.merge(&shard.gaps);
        }
        gaps
    }

    pub(crate) fn has_gaps(&self) -> bool {
        self.shards.iter().any(|shard| !shard.gaps.is_empty())
    }

    pub(crate) fn has_gaps_in(&self, keyspace: &str) -> bool {
        let is_linearizable = self.catalog.is_linearizable(keyspace);
        self.shards
            .iter()
            .any(|shard| shard.gaps.affect(is_linearizable))
    }

    /// Returns whether it has all that the cluster had: it has met no drop, clear or lost key, and
    /// enough replicas have answered.
    pub fn is_complete(&self) -> bool {
        self.emptied.is_empty() && self.lost() == 0 && !self.has_gaps()
    }

    /// Returns whether it is complete, has met no unfinished restore, and has the keyspaces that were
    /// asked for.
    pub(crate) fn is_whole(&self) -> bool {
        self.is_complete()
            && self.restoring.is_empty()
            && self.selection.iter().all(|keyspace| self.has(keyspace))
    }

    /// Returns whether a keyspace has keys or settings in it, or is the one that always exists.
    pub(crate) fn has(&self, keyspace: &str) -> bool {
        self.keys_of(keyspace) > 0
            || self.catalog.keyspaces.contains_key(keyspace)
            || keyspace == "default"
    }

    /// Returns whether counters, sets or maps of a keyspace expire as a whole.
    fn has_key_expiry(&self, keyspace: &str) -> bool {
        let settings = self.catalog.settings_of(keyspace);
        settings.is_some_and(|settings| settings.crdt_ttl_s.is_some())
            || self
                .shards
                .iter()
                .any(|shard| shard.expiring.contains(keyspace))
    }

    /// Returns its format. Releases that read only the first would bring expired keys back, lose
    /// settings, or take a backup with gaps for complete. Those that read the second would take a
    /// counter with stamps for a string.
    pub(crate) fn format(&self) -> u64 {
        if self.shards.iter().any(|shard| !shard.stamped.is_empty()) {
            return FORMAT;
        }
        if self.has_gaps() {
            return SECOND_FORMAT;
        }

        let expiring = self.shards.iter().flat_map(|shard| &shard.expiring);
        let mut names = expiring.chain(self.catalog.keyspaces.keys());
        let mut listed = self.catalog.settings.keys();
        let has_parts = listed.any(|name| KeyspaceSettings::keyspace_of_part(name).is_some());
        match has_parts || names.any(|name| self.has_key_expiry(name)) {
            true => SECOND_FORMAT,
            false => FIRST_FORMAT,
        }
    }

    /// Returns whether a keyspace was asked for.
    pub(crate) fn covers(&self, keyspace: &str) -> bool {
        self.selection.is_empty() || self.selection.contains(keyspace)
    }

    /// Returns the number of live keys of a keyspace.
    pub(crate) fn keys_of(&self, keyspace: &str) -> u64 {
        let parts = self
            .shards
            .iter()
            .filter_map(|shard| shard.usage.get(keyspace));
        parts.map(|usage| usage.keys).sum()
    }

    /// Returns whether both are of the same keyspaces of the same cluster.
    pub fn is_same_series(&self, other: &Self) -> bool {
        (&self.cluster_id, &self.selection) == (&other.cluster_id, &other.selection)
    }

    /// Returns what a differential backup says of this one.
    pub fn as_base(&self) -> Base {
        Base {
            name: self.name.clone(),
            ended_ms: self.ended_ms,
        }
    }
}

/// Writes a JSON file with format and checksum.
pub(crate) async fn save(
    location: &Location,
    name: &str,
    format: u64,
    content: &impl Serialize,
) -> Result<()> {
    let content = json!(content);
    let file = json!({ "format": format, "checksum": checksum(&content), "content": content });
    location.put(name, format!("{file:#}\n").into()).await
}

/// Reads a file of [`save`]; `None` if it does not exist.
pub(crate) async fn load<T: DeserializeOwned>(
    location: &Location,
    name: &str,
) -> Result<Option<T>> {
    let Some(bytes) = location.get(name).await? else {
        return Ok(None);
    };
    let damaged = |error| location.damaged(name, format!("is cut or damaged: {error}"));
    let mut file: Value = serde_json::from_slice(&bytes).map_err(damaged)?;
    match file["format"].as_u64() {
        None => return Err(location.damaged(name, "is not a file of a DynamoKV backup")),
        Some(format) if format > FORMAT => {
            let path = location.child(name).to_string();
            return Err(Error::LaterFormat { path, format });
        }
        Some(format) if format < FIRST_FORMAT || file["checksum"] != checksum(&file["content"]) => {
            return Err(location.damaged(name, "is damaged: its checksum differs"));
        }
        Some(_) => {}
    }
    serde_json::from_value(file["content"].take()).map_err(damaged)
}

/// Writes a compressed copy of a manifest, which a restore with `--salvage` reads if the manifest
/// is damaged.
pub(crate) async fn save_copy(location: &Location, manifest: &Manifest) -> Result<()> {
    let text = json!(manifest).to_string();
    file::save(location, ".", MANIFEST_COPY, &mut text.into())
        .await
        .map(drop)
}

/// Returns `None` if there is no intact copy.
pub(crate) async fn load_copy(location: &Location) -> Option<Manifest> {
    serde_json::from_slice(&file::load(location, ".", MANIFEST_COPY).await.ok()?).ok()
}

fn checksum(content: &Value) -> String {
    format!("{:032x}", xxh3_128(content.to_string().as_bytes()))
}
