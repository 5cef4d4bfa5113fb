//! The settings of a keyspace that came after `KeyspaceSettings`, which is released and cannot grow.
//!
//! They have two forms. Admin commands and the catalog have *words*, such as `write-quorum=local`.
//! Earlier programs cannot read a keyspace with such a word, so nodes *list* each as a setting of
//! its own: `write-quorum/KEYSPACE` with the value `local`. Backups store that form.

use std::collections::BTreeMap;
use std::fmt;

pub use dynamokv_quorum::zones::ZoneQuorum;

/// The name of [`AddedSettings::crdt_ttl_s`].
pub const CRDT_TTL: &str = "crdt-ttl-s";
/// The name of [`AddedSettings::non_exclusive_nx`].
pub const NON_EXCLUSIVE_NX: &str = "non-exclusive-nx";
/// The name of [`AddedSettings::read_quorum`], and of R as a number.
pub const READ_QUORUM: &str = "read-quorum";
/// The name of [`AddedSettings::write_quorum`], and of W as a number.
pub const WRITE_QUORUM: &str = "write-quorum";

/// The listed value of a setting whose word is only its name.
const ON: &str = "on";
/// Ten years, as for any other TTL.
const TTL_S_MAX: u64 = 3_650 * 24 * 3_600;

/// The added settings of one keyspace. The text form has their words, sorted by name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AddedSettings {
    /// The seconds for which a counter, set or map outlives its last write.
    pub crdt_ttl_s: Option<u64>,
    /// Redis clients may use `NX` and `XX`, although two of them can both succeed.
    pub non_exclusive_nx: bool,
    /// R, if it has a name instead of a number. It is never [`ZoneQuorum::EachZone`].
    pub read_quorum: Option<ZoneQuorum>,
    /// W, if it has a name instead of a number.
    pub write_quorum: Option<ZoneQuorum>,
}

impl AddedSettings {
    /// Returns whether none is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the names of those that are set.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.values().map(|(name, _)| name)
    }

    /// Applies a word, of which `-NAME` removes a setting. Returns `false` if the word is left to
    /// `KeyspaceSettings`. So is a quorum with a number, which also removes that quorum's name.
    ///
    /// # Errors
    /// What the value must be.
    pub fn apply(&mut self, word: &str) -> Result<bool, &'static str> {
        if let Some(name) = word.strip_prefix('-') {
            return self.set(name, None);
        }

        let (name, value) = word.split_once('=').unwrap_or((word, ON));
        if is_quorum(name) && value.parse::<u64>().is_ok() {
            self.set(name, None)?;
            return Ok(false);
        }
        self.set(name, Some(value))
    }

    /// Returns the names and values under which nodes list these settings of a keyspace.
    pub fn listed(&self, keyspace: &str) -> impl Iterator<Item = (String, String)> {
        self.values()
            .map(move |(name, value)| (format!("{name}/{keyspace}"), value))
    }

    /// Returns the keyspace that a listed setting is for, if it is one of these.
    pub fn keyspace_of(listed: &str) -> Option<&str> {
        let (name, keyspace) = listed.split_once('/')?;
        Self::known().any(|known| known == name).then_some(keyspace)
    }

    /// Returns those of one keyspace. `value_of` looks a listed setting up. Unreadable values, of a
    /// later release, are left out.
    pub fn of<'a>(keyspace: &str, value_of: impl Fn(&str) -> Option<&'a str>) -> Self {
        let mut added = Self::default();
        for name in Self::known() {
            let _ = added.set(name, value_of(&format!("{name}/{keyspace}")));
        }
        added
    }

    /// As [`of`](Self::of), for all keyspaces that have any among these names and values.
    pub fn by_keyspace<'a>(
        listed: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> BTreeMap<&'a str, Self> {
        let listed = BTreeMap::from_iter(listed);
        let value_of = |name: &str| listed.get(name).copied();

        let keyspaces = listed.keys().copied().filter_map(Self::keyspace_of);
        keyspaces
            .map(|keyspace| (keyspace, Self::of(keyspace, value_of)))
            .collect()
    }

    fn known() -> impl Iterator<Item = &'static str> {
        Self::default().fields().into_iter().map(|(name, _)| name)
    }

    fn values(&self) -> impl Iterator<Item = (&'static str, String)> {
        let fields = self.fields().into_iter();
        fields.filter_map(|(name, value)| Some((name, value?)))
    }

    fn fields(&self) -> [(&'static str, Option<String>); 4] {
        [
            (CRDT_TTL, self.crdt_ttl_s.map(|ttl_s| ttl_s.to_string())),
            (NON_EXCLUSIVE_NX, self.non_exclusive_nx.then(|| ON.into())),
            (READ_QUORUM, self.read_quorum.map(|name| name.to_string())),
            (WRITE_QUORUM, self.write_quorum.map(|name| name.to_string())),
        ]
    }

    /// Sets or removes a setting. Returns whether it is one of these.
    fn set(&mut self, name: &str, value: Option<&str>) -> Result<bool, &'static str> {
        match name {
            CRDT_TTL => self.crdt_ttl_s = value.map(crdt_ttl_s).transpose()?,
            NON_EXCLUSIVE_NX if value.is_some_and(|value| value != ON) => {
                return Err("takes no value; `-non-exclusive-nx` removes it");
            }
            NON_EXCLUSIVE_NX => self.non_exclusive_nx = value.is_some(),
            READ_QUORUM => self.read_quorum = value.map(read_quorum).transpose()?,
            WRITE_QUORUM => self.write_quorum = value.map(write_quorum).transpose()?,
            _ => return Ok(false),
        }
        Ok(true)
    }
}

impl fmt::Display for AddedSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = self.values().map(|(name, value)| match value.as_str() {
            ON => name.to_owned(),
            _ => format!("{name}={value}"),
        });
        f.write_str(&words.collect::<Vec<_>>().join(" "))
    }
}

/// Returns the name of the setting that a word sets or removes.
pub fn name_in(word: &str) -> &str {
    let word = word.strip_prefix('-').unwrap_or(word);
    word.split_once('=').map_or(word, |(name, _)| name)
}

/// Returns whether a setting has either a name here, or a number in `KeyspaceSettings`.
pub fn is_quorum(name: &str) -> bool {
    matches!(name, READ_QUORUM | WRITE_QUORUM)
}

/// Reads the name of a read quorum.
///
/// # Errors
/// What the quorum must be.
pub fn read_quorum(text: &str) -> Result<ZoneQuorum, &'static str> {
    match text.parse() {
        Ok(ZoneQuorum::EachZone) => {
            Err("`each-zone` is only for writes; use `local`, which sees such writes in every zone")
        }
        Ok(quorum) => Ok(quorum),
        Err(_) => Err("must be 1 to 16, or `local`"),
    }
}

/// Reads the name of a write quorum.
///
/// # Errors
/// What the quorum must be.
pub fn write_quorum(text: &str) -> Result<ZoneQuorum, &'static str> {
    text.parse()
        .map_err(|_| "must be 1 to 16, `local` or `each-zone`")
}

fn crdt_ttl_s(text: &str) -> Result<u64, &'static str> {
    let seconds = text.parse().ok();
    seconds
        .filter(|seconds| (1..=TTL_S_MAX).contains(seconds))
        .ok_or("must be 1 to 315360000 (10 years)")
}
