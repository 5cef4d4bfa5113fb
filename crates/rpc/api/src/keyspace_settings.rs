//! The settings of a keyspace, and their two text forms.
//!
//! Admin commands have *words*, such as `strict write-quorum=local`. The *listing* of all cluster
//! settings, which backups store, has most words under the name `keyspace/NAME`. It has the others
//! under names of their own, such as `write-quorum/NAME`.

use std::fmt;
use std::num::{NonZeroU32, NonZeroU64};
use std::str::FromStr;
use std::time::Duration;

use dynamokv_quorum::zones::ZoneQuorum;

use crate::databases::database_number;
use crate::{ErrorKind, Failure, Reason};

const PREFIX: &str = "keyspace/";
/// The names of the settings that can be listed apart.
const LISTED_APART: [&str; 5] = [
    "crdt-ttl-s",
    "non-exclusive-nx",
    "read-quorum",
    "redis-siblings",
    "write-quorum",
];
/// The listed value of a setting whose word is only its name.
const ON: &str = "on";

const QUORUM_MAX: u32 = 16;
/// The limits of a TTL and of a value, which are the same as in a request.
const TTL_S_MAX: u64 = 3_650 * 24 * 3_600;
const VALUE_BYTES_MAX: u64 = 64 << 20;
/// Greatest number of characters of a caller's text that an error repeats.
const SHOWN_MAX: usize = 64;

/// Settings of a keyspace. They hold for requests that do not say otherwise; `None` is the default
/// of the nodes.
///
/// The text form has a word for each setting that is set, sorted by name:
///
/// ```
/// # use dynamokv_api::KeyspaceSettings;
/// let sessions: KeyspaceSettings = "write-quorum=local ttl-s=1800".parse()?;
/// assert_eq!(sessions.ttl_s, Some(1_800));
/// assert_eq!(sessions.to_string(), "ttl-s=1800 write-quorum=local");
/// # Ok::<(), dynamokv_api::Failure>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyspaceSettings {
    /// Quota of the bytes of all keys and values, in one copy.
    pub bytes_max: Option<NonZeroU64>,
    /// The seconds for which a counter, set or map outlives its last write.
    pub crdt_ttl_s: Option<u64>,
    /// The keyspace was dropped, by the drop with this number. Of its other settings it keeps only
    /// `linearizable` and its write quorum.
    pub dropped: Option<u64>,
    /// Quota of keys and items.
    pub keys_max: Option<NonZeroU64>,
    /// Reads return only the value that was written last, by the clocks of the nodes. It stays so
    /// until a drop.
    pub last_writer: bool,
    /// Each key is a register that a majority of its owners decides. It stays so until a drop.
    pub linearizable: bool,
    /// Transactions, renames and `MSET` of Redis clients may have several keys, and are then not
    /// atomic.
    pub non_atomic: bool,
    /// Redis clients may use `NX` and `XX`, although two of them can both succeed.
    pub non_exclusive_nx: bool,
    /// The keyspace must be empty, and refuses requests until all members have checked that. No
    /// operator sets it.
    pub pending: bool,
    /// The read quorum, R. It is never [`ZoneQuorum::EachZone`].
    pub read_quorum: Option<KeyspaceQuorum>,
    /// Redis clients may write although the keyspace keeps siblings, where commands are weaker.
    pub redis_siblings: bool,
    /// Quota of requests a second, for all nodes together.
    pub requests_per_second: Option<NonZeroU64>,
    /// Fallbacks never count, whatever a request says.
    pub strict: bool,
    /// Every value expires within these seconds, so tombstones are kept for no longer. It stays so
    /// until a drop.
    pub ttl_max_s: Option<NonZeroU64>,
    /// The seconds after which a value expires.
    pub ttl_s: Option<u64>,
    /// Greatest value in bytes.
    pub value_bytes_max: Option<u64>,
    /// The write quorum, W.
    pub write_quorum: Option<KeyspaceQuorum>,
}

/// Rounds up, to at least one second.
fn whole_seconds(time: Duration) -> NonZeroU64 {
    let seconds = time
        .as_secs()
        .saturating_add(u64::from(time.subsec_nanos() > 0));
    NonZeroU64::new(seconds).unwrap_or(NonZeroU64::MIN)
}

impl KeyspaceSettings {
    /// The value of the cluster setting that tells the members to drop the keyspace.
    pub const DROP: &str = "drop";

    /// Returns the settings of a keyspace in which the last write wins, as for sessions and flags.
    pub fn last_writer() -> Self {
        Self {
            last_writer: true,
            ..Self::default()
        }
    }

    /// Returns the settings of a keyspace for locks and exact updates.
    pub fn linearizable() -> Self {
        Self {
            linearizable: true,
            ..Self::default()
        }
    }

    /// Sets [`ttl_s`](Self::ttl_s), rounded up to seconds.
    #[must_use]
    pub fn with_ttl(mut self, ttl: Duration) -> Self {
        self.ttl_s = Some(whole_seconds(ttl).get());
        self
    }

    /// Sets [`ttl_max_s`](Self::ttl_max_s), rounded up to seconds.
    #[must_use]
    pub fn with_ttl_max(mut self, ttl: Duration) -> Self {
        self.ttl_max_s = Some(whole_seconds(ttl));
        self
    }

    /// Returns the name of the cluster setting that has the settings of a keyspace.
    pub fn name_of(keyspace: &str) -> String {
        format!("{PREFIX}{keyspace}")
    }

    /// Returns the keyspace of a name that [`name_of`](Self::name_of) has made.
    pub fn keyspace_of(name: &str) -> Option<&str> {
        name.strip_prefix(PREFIX)
    }

    /// Returns whether concurrent values stay as siblings.
    pub fn keeps_siblings(&self) -> bool {
        !self.linearizable && !self.last_writer
    }

    /// Returns whether Redis clients may write if the keyspace keeps siblings.
    pub fn allows_redis_siblings(&self) -> bool {
        // A quorum that depends on zones, such as `local`, is *named*, as opposed to a number.
        let has_named_quorum = self.read_zones().or(self.write_zones()).is_some();
        self.redis_siblings || self.non_exclusive_nx || has_named_quorum
    }

    /// Returns the settings for a keyspace of a release before 0.2.0, which had no
    /// `redis-siblings`. Redis clients may go on writing where they could, except in `default`.
    #[must_use]
    pub fn upgraded(mut self, keyspace: &str) -> Self {
        let was_open = keyspace != "default" && database_number(keyspace).is_none();
        self.redis_siblings |= was_open && self.keeps_siblings();
        self
    }

    /// Describes each setting in which a keyspace differs from what a creation has `asked` for.
    pub fn differences(mut self, asked: Self) -> Vec<String> {
        // These are no differences: no caller sets `pending`, and an upgrade may have set
        // `redis_siblings`.
        self.pending = asked.pending;
        self.redis_siblings &= asked.redis_siblings;

        let shown = |value: Option<String>| value.unwrap_or_else(|| "unset".to_owned());
        let pairs = self.fields().into_iter().zip(asked.fields());
        pairs
            .filter(|(has, asked)| has != asked)
            .map(|((name, has), (_, asked))| {
                format!("`{name}` is {}, not {}", shown(has), shown(asked))
            })
            .collect()
    }

    /// Returns whether the members must check that a keyspace has no keys before it gets these
    /// settings.
    pub fn needs_new_keyspace(&self) -> bool {
        self.linearizable || self.ttl_max_s.is_some()
    }

    /// Returns R, if it is a number.
    pub fn read_copies(&self) -> Option<NonZeroU32> {
        self.read_quorum?.copies()
    }

    /// Returns W, if it is a number.
    pub fn write_copies(&self) -> Option<NonZeroU32> {
        self.write_quorum?.copies()
    }

    /// Returns R, if it depends on zones, such as `local`.
    pub fn read_zones(&self) -> Option<ZoneQuorum> {
        self.read_quorum?.zones()
    }

    /// Returns W, if it depends on zones, such as `local`.
    pub fn write_zones(&self) -> Option<ZoneQuorum> {
        self.write_quorum?.zones()
    }

    /// Returns whether R or W is `local`.
    pub fn has_local_quorum(&self) -> bool {
        [self.read_zones(), self.write_zones()].contains(&Some(ZoneQuorum::Local))
    }

    /// Returns whether R or W is greater than a number of replicas.
    pub fn has_quorum_above(&self, replicas: usize) -> bool {
        let largest = self.read_copies().max(self.write_copies());
        largest.is_some_and(|copies| copies.get() as usize > replicas)
    }

    /// Applies words such as `keys-max=5 strict -ttl-s`, of which `-NAME` removes a setting.
    ///
    /// # Errors
    /// A word names no setting, or has a value that its setting cannot take.
    pub fn with(mut self, words: &str) -> Result<Self, Failure> {
        for word in words.split_whitespace() {
            match (word.strip_prefix('-'), word.split_once('=')) {
                (Some(name), _) => self.set(name, None)?,
                (None, Some((name, value))) => self.set(name, Some(value))?,
                (None, None) => self.set(word, Some(ON))?,
            }
        }
        Ok(self)
    }

    /// Returns the settings that are listed under `keyspace/NAME`, and those that are listed apart.
    pub fn split(self) -> (Self, Self) {
        let apart = Self {
            crdt_ttl_s: self.crdt_ttl_s,
            non_exclusive_nx: self.non_exclusive_nx,
            read_quorum: self.read_zones().map(KeyspaceQuorum::Zones),
            redis_siblings: self.redis_siblings,
            write_quorum: self.write_zones().map(KeyspaceQuorum::Zones),
            ..Self::default()
        };
        let together = Self {
            crdt_ttl_s: None,
            non_exclusive_nx: false,
            read_quorum: self.read_copies().map(KeyspaceQuorum::Copies),
            redis_siblings: false,
            write_quorum: self.write_copies().map(KeyspaceQuorum::Copies),
            ..self
        };
        (together, apart)
    }

    /// Returns the names and values of the settings that are listed apart.
    pub fn listed_apart(self, keyspace: &str) -> impl Iterator<Item = (String, String)> {
        let (_, apart) = self.split();
        let values = apart.values();
        values.map(move |(name, value)| (format!("{name}/{keyspace}"), value))
    }

    /// Returns the keyspace of a name that [`listed_apart`](Self::listed_apart) has made.
    pub fn keyspace_of_part(name: &str) -> Option<&str> {
        let (setting, keyspace) = name.split_once('/')?;
        LISTED_APART.contains(&setting).then_some(keyspace)
    }

    /// Reads a listing. `words` is the value of `keyspace/NAME`, and `value_of` looks other names
    /// up.
    ///
    /// # Errors
    /// As for [`with`](Self::with).
    pub fn from_listing<'a>(
        keyspace: &str,
        words: &str,
        value_of: impl Fn(&str) -> Option<&'a str>,
    ) -> Result<Self, Failure> {
        let mut settings: Self = words.parse()?;
        for name in LISTED_APART {
            if let Some(value) = value_of(&format!("{name}/{keyspace}")) {
                settings.set(name, Some(value))?;
            }
        }
        Ok(settings)
    }

    /// Returns the names and values of the settings that are set.
    fn values(&self) -> impl Iterator<Item = (&'static str, String)> + use<> {
        let fields = self.fields().into_iter();
        fields.filter_map(|(name, value)| Some((name, value?)))
    }

    fn fields(&self) -> [(&'static str, Option<String>); 17] {
        fn text(value: Option<impl ToString>) -> Option<String> {
            value.map(|value| value.to_string())
        }
        let on = |is_set: bool| is_set.then(|| ON.to_owned());

        [
            ("bytes-max", text(self.bytes_max)),
            ("crdt-ttl-s", text(self.crdt_ttl_s)),
            ("dropped", text(self.dropped)),
            ("keys-max", text(self.keys_max)),
            ("last-writer", on(self.last_writer)),
            ("linearizable", on(self.linearizable)),
            ("non-atomic", on(self.non_atomic)),
            ("non-exclusive-nx", on(self.non_exclusive_nx)),
            ("pending", on(self.pending)),
            ("read-quorum", text(self.read_quorum)),
            ("redis-siblings", on(self.redis_siblings)),
            ("requests-per-second", text(self.requests_per_second)),
            ("strict", on(self.strict)),
            ("ttl-max-s", text(self.ttl_max_s)),
            ("ttl-s", text(self.ttl_s)),
            ("value-bytes-max", text(self.value_bytes_max)),
            ("write-quorum", text(self.write_quorum)),
        ]
    }

    /// Sets a setting, or removes it if there is no value.
    fn set(&mut self, name: &str, value: Option<&str>) -> Result<(), Failure> {
        let wrong = |rule: &str| {
            let shown: String = name.chars().take(SHOWN_MAX).collect();
            let message = format!("`{shown}`: {rule}");
            Failure::new(ErrorKind::Invalid, Reason::Malformed, message)
        };

        let flag = || match value {
            Some(ON) | None => Ok(value.is_some()),
            Some(_) => Err(wrong(&format!("takes no value; `-{name}` removes it"))),
        };
        let number = |most: u64, rule| {
            let read = |text: &str| text.parse().ok().filter(|it: &NonZeroU64| it.get() <= most);
            let number = value.map(|text| read(text).ok_or_else(|| wrong(rule)));
            number.transpose()
        };
        let count = || number(u64::MAX, "must be a number, at least 1");
        let seconds = || number(TTL_S_MAX, "must be 1 to 315360000 (10 years)");
        let bytes = || number(VALUE_BYTES_MAX, "must be 1 to 67108864 (64 MiB)");
        let quorum = |read: fn(&str) -> Result<KeyspaceQuorum, &'static str>| {
            value.map(read).transpose().map_err(wrong)
        };

        match name {
            "bytes-max" => self.bytes_max = count()?,
            "crdt-ttl-s" => self.crdt_ttl_s = seconds()?.map(NonZeroU64::get),
            "dropped" => self.dropped = count()?.map(NonZeroU64::get),
            "keys-max" => self.keys_max = count()?,
            "last-writer" => self.last_writer = flag()?,
            "linearizable" => self.linearizable = flag()?,
            "non-atomic" => self.non_atomic = flag()?,
            "non-exclusive-nx" => self.non_exclusive_nx = flag()?,
            "pending" => self.pending = flag()?,
            "read-quorum" => self.read_quorum = quorum(KeyspaceQuorum::of_reads)?,
            "redis-siblings" => self.redis_siblings = flag()?,
            "requests-per-second" => self.requests_per_second = count()?,
            "strict" => self.strict = flag()?,
            "ttl-max-s" => self.ttl_max_s = seconds()?,
            "ttl-s" => self.ttl_s = seconds()?.map(NonZeroU64::get),
            "value-bytes-max" => self.value_bytes_max = bytes()?.map(NonZeroU64::get),
            "write-quorum" => self.write_quorum = quorum(KeyspaceQuorum::of_writes)?,
            _ => {
                let mut known = Vec::from(self.fields().map(|(name, _)| name));
                known.retain(|name| !["dropped", "pending"].contains(name));
                let known = known.join("`, `");
                return Err(wrong(&format!("no such setting; known are `{known}`")));
            }
        }
        Ok(())
    }
}

impl fmt::Display for KeyspaceSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = self.values().map(|(name, value)| match value.as_str() {
            ON => name.to_owned(),
            _ => format!("{name}={value}"),
        });
        f.write_str(&Vec::from_iter(words).join(" "))
    }
}

impl FromStr for KeyspaceSettings {
    type Err = Failure;

    fn from_str(words: &str) -> Result<Self, Failure> {
        Self::default().with(words)
    }
}

/// R or W of a keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)]
pub enum KeyspaceQuorum {
    /// A number of replicas.
    Copies(NonZeroU32),
    /// A quorum that depends on the zones of a key's replicas.
    Zones(ZoneQuorum),
}

impl KeyspaceQuorum {
    /// Reads a read quorum.
    ///
    /// # Errors
    /// What the quorum must be.
    pub fn of_reads(text: &str) -> Result<Self, &'static str> {
        match Self::of_writes(text) {
            Ok(Self::Zones(ZoneQuorum::EachZone)) => Err(
                "`each-zone` is only for writes; use `local`, which sees such writes in every zone",
            ),
            Ok(quorum) => Ok(quorum),
            Err(_) => Err("must be 1 to 16, or `local`"),
        }
    }

    /// Reads a write quorum.
    ///
    /// # Errors
    /// What the quorum must be.
    pub fn of_writes(text: &str) -> Result<Self, &'static str> {
        match (text.parse::<NonZeroU32>(), text.parse()) {
            (Ok(copies), _) if copies.get() <= QUORUM_MAX => Ok(Self::Copies(copies)),
            (_, Ok(zones)) => Ok(Self::Zones(zones)),
            _ => Err("must be 1 to 16, `local` or `each-zone`"),
        }
    }

    fn copies(self) -> Option<NonZeroU32> {
        match self {
            Self::Copies(copies) => Some(copies),
            Self::Zones(_) => None,
        }
    }

    fn zones(self) -> Option<ZoneQuorum> {
        match self {
            Self::Zones(zones) => Some(zones),
            Self::Copies(_) => None,
        }
    }
}

impl fmt::Display for KeyspaceQuorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Copies(copies) => copies.fmt(f),
            Self::Zones(zones) => zones.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn every_setting_reads_back_from_its_words_and_from_its_listing() {
        let flags = "last-writer linearizable non-atomic non-exclusive-nx pending";
        for (read, write) in [("2", "each-zone"), ("local", "16")] {
            let words = format!(
                "bytes-max=1 crdt-ttl-s=2 dropped=3 keys-max=4 {flags} read-quorum={read} \
                 redis-siblings requests-per-second=5 strict ttl-max-s=7 ttl-s=6 \
                 value-bytes-max=8 write-quorum={write}"
            );
            let settings: KeyspaceSettings = words.parse().unwrap();
            assert_eq!(settings.to_string(), words);
            assert_eq!(settings.values().count(), settings.fields().len());

            let apart = BTreeMap::from_iter(settings.listed_apart("k"));
            let value_of = |name: &str| apart.get(name).map(String::as_str);
            let together = settings.split().0.to_string();
            let listed = KeyspaceSettings::from_listing("k", &together, value_of);
            assert_eq!(listed, Ok(settings));
        }
    }
}
