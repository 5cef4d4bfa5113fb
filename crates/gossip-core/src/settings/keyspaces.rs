//! Settings of single keyspaces, which are part of the [cluster settings](ClusterSettings).

use std::collections::BTreeMap;
use std::fmt;
use std::num::{NonZeroU32, NonZeroU64};
use std::str::FromStr;

use super::SHOWN_MAX;
use crate::{ClusterSettings, Error, Feature};

/// Settings of a keyspace. They hold for requests that do not say otherwise; `None` is the default
/// of the nodes.
///
/// The text form has the settings that are set, sorted by name, with a space between two:
///
/// ```
/// # use dynamokv_gossip_core::KeyspaceSettings;
/// let sessions: KeyspaceSettings = "ttl-s=1800 write-quorum=1".parse()?;
/// assert_eq!(sessions.ttl_s, Some(1_800));
/// assert_eq!(sessions.to_string(), "ttl-s=1800 write-quorum=1");
/// # Ok::<(), dynamokv_gossip_core::Error>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyspaceSettings {
    /// Quota of the bytes of all keys and values, in one copy.
    pub bytes_max: Option<NonZeroU64>,
    /// The keyspace is being dropped, by the change of the cluster settings with this version. It
    /// has no other settings then.
    pub dropped: Option<u64>,
    /// Quota of keys and items.
    pub keys_max: Option<NonZeroU64>,
    /// Reads return only the value that was written last, by the clocks of the nodes.
    pub last_writer: bool,
    /// Each key is a register that a majority of its owners decides. It stays so until a drop.
    pub linearizable: bool,
    /// Transactions and renames of Redis clients may have several keys, and are then not atomic.
    pub non_atomic: bool,
    /// The keyspace must be empty, and refuses requests until all members have checked that. No
    /// operator sets it.
    pub pending: bool,
    /// R.
    pub read_quorum: Option<NonZeroU32>,
    /// Quota of requests a second, for all nodes together.
    pub requests_per_second: Option<NonZeroU64>,
    /// Stand-ins never count, whatever a request says.
    pub strict: bool,
    /// Every value expires within these seconds, so tombstones are kept for no longer. It stays so
    /// until a drop.
    pub ttl_max_s: Option<NonZeroU64>,
    /// The seconds after which a value expires.
    pub ttl_s: Option<u64>,
    /// Greatest value in bytes.
    pub value_bytes_max: Option<u64>,
    /// W.
    pub write_quorum: Option<NonZeroU32>,
}

impl KeyspaceSettings {
    /// The value of the cluster setting that orders to drop the keyspace. The record then has the
    /// number of the drop.
    pub const DROP: &str = "drop";

    /// Returns the name of the cluster setting that has the settings of a keyspace.
    pub fn name_of(keyspace: &str) -> String {
        format!("{PREFIX}{keyspace}")
    }

    /// Returns the keyspace that a cluster setting is for.
    pub fn keyspace_of(name: &str) -> Option<&str> {
        name.strip_prefix(PREFIX)
    }

    /// Returns whether these settings hold from the first key on, so that only a new keyspace can
    /// get them and only a drop ends them.
    pub fn needs_new_keyspace(&self) -> bool {
        self.linearizable || self.ttl_max_s.is_some()
    }

    /// Returns whether only nodes with [`Feature::KeyspaceLimits`] can read these settings.
    fn has_limits(&self) -> bool {
        let quota = self
            .bytes_max
            .or(self.keys_max)
            .or(self.requests_per_second);
        quota.or(self.ttl_max_s).is_some()
    }

    /// Returns the settings that an order makes of those `before`; `None` stands for no settings.
    /// The error says why the order is refused.
    pub(crate) fn ordered(
        before: Option<Self>,
        order: Option<Self>,
    ) -> Result<Option<Self>, &'static str> {
        let was = before.unwrap_or_default();
        let Some(mut order) = order else {
            let stays =
                "a keyspace stays linearizable, and keeps its `ttl-max-s`, until it is dropped";
            return if was.needs_new_keyspace() {
                Err(stays)
            } else {
                Ok(None)
            };
        };
        order.linearizable |= was.linearizable;
        order.ttl_max_s = order.ttl_max_s.or(was.ttl_max_s);
        order.pending = before.map_or(order.needs_new_keyspace(), |before| before.pending);
        if before.is_some() && order.linearizable != was.linearizable {
            return Err(
                "only a new keyspace can be linearizable; use another name, or drop this one",
            );
        }
        if before.is_some() && order.ttl_max_s != was.ttl_max_s {
            return Err(
                "only a new keyspace can get a `ttl-max-s`; use another name, or drop this one",
            );
        }
        if order
            .ttl_max_s
            .is_some_and(|max| order.ttl_s > Some(max.get()))
        {
            return Err("`ttl-s` must not exceed `ttl-max-s`");
        }
        let has_quorum = order.read_quorum.or(order.write_quorum).is_some();
        if order.linearizable && (has_quorum || order.last_writer) {
            return Err(
                "a linearizable keyspace has one value for each key, which a majority decides; leave out the quorums and `last-writer`",
            );
        }
        Ok(Some(order))
    }

    /// Returns why requests could not follow these settings in a cluster that keeps so many copies
    /// of each key; `None` if they can.
    pub(crate) fn obstacle(
        &self,
        copies: usize,
        cluster: &ClusterSettings,
    ) -> Option<&'static str> {
        let quorums = [self.read_quorum, self.write_quorum];
        let mut quorums = quorums.into_iter().flatten();
        if quorums.any(|quorum| quorum.get() as usize > copies) {
            return Some("a quorum must not exceed the number of replicas of each key");
        }
        if self.dropped.is_some() && !cluster.is_on(Feature::KeyspaceDrops) {
            return Some(
                "a drop needs `keyspace-drops=on`, which `dynamokv settings` shows with the members that prevent it",
            );
        }
        if self.linearizable && !cluster.is_on(Feature::Linearizable) {
            return Some(
                "this kind of keyspace needs `linearizable=on`, which `dynamokv settings` shows with the members that prevent it",
            );
        }
        if self.has_limits() && !cluster.is_on(Feature::KeyspaceLimits) {
            return Some(
                "quotas and `ttl-max-s` need `keyspace-limits=on`, which `dynamokv settings` shows with the members that prevent it",
            );
        }
        if self.non_atomic && !cluster.is_on(Feature::Receipts) {
            return Some(
                "`non-atomic` needs `receipts=on`, which `dynamokv settings` shows with the members that prevent it",
            );
        }
        let ttls = [self.ttl_s, self.ttl_max_s.map(NonZeroU64::get)];
        let is_short = ttls.into_iter().flatten().any(|s| s < EARLIER_TTL_S_MIN);
        if is_short && !cluster.is_on(Feature::WriteOrder) {
            return Some(
                "a TTL below 5 s needs `write-order=on`, which `dynamokv settings` shows with the \
                 members that prevent it",
            );
        }
        let expires = self.ttl_s.is_some() || self.ttl_max_s.is_some();
        (expires && !cluster.is_on(Feature::Expiry)).then_some(
            "`ttl-s` needs `expiry=on`, which `dynamokv settings` shows with the members that prevent it",
        )
    }
}

impl fmt::Display for KeyspaceSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = |name: &str, value: Option<u64>| value.map(|value| format!("{name}={value}"));
        let quorum = |quorum: Option<NonZeroU32>| quorum.map(|quorum| quorum.get().into());
        let limit = |name, limit: Option<NonZeroU64>| number(name, limit.map(NonZeroU64::get));
        let words = [
            limit(BYTES_MAX, self.bytes_max),
            number(DROPPED, self.dropped),
            limit(KEYS_MAX, self.keys_max),
            self.last_writer.then(|| LAST_WRITER.to_owned()),
            self.linearizable.then(|| LINEARIZABLE.to_owned()),
            self.non_atomic.then(|| NON_ATOMIC.to_owned()),
            self.pending.then(|| PENDING.to_owned()),
            number(READ_QUORUM, quorum(self.read_quorum)),
            limit(REQUESTS_PER_SECOND, self.requests_per_second),
            self.strict.then(|| STRICT.to_owned()),
            limit(TTL_MAX, self.ttl_max_s),
            number(TTL, self.ttl_s),
            number(VALUE_BYTES_MAX, self.value_bytes_max),
            number(WRITE_QUORUM, quorum(self.write_quorum)),
        ];
        let words: Vec<String> = words.into_iter().flatten().collect();
        f.write_str(&words.join(" "))
    }
}

impl FromStr for KeyspaceSettings {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let wrong = |reason| Error::BadSetting {
            name: text.chars().take(SHOWN_MAX).collect(),
            reason,
        };
        let mut settings = Self::default();
        for word in text.split_whitespace() {
            let (name, value) = word.split_once('=').unwrap_or((word, ""));
            let number = |least: u64, most: u64| {
                let number = value.parse().ok();
                number.filter(|number| (least..=most).contains(number))
            };
            let quorum = || {
                let number = number(1, QUORUM_MAX)?;
                NonZeroU32::new(number.try_into().ok()?)
            };
            let quota = || {
                let quota = number(1, u64::MAX).and_then(NonZeroU64::new);
                quota.ok_or_else(|| wrong("a quota must be a number, at least 1"))
            };
            match name {
                BYTES_MAX => settings.bytes_max = Some(quota()?),
                KEYS_MAX => settings.keys_max = Some(quota()?),
                REQUESTS_PER_SECOND => settings.requests_per_second = Some(quota()?),
                DROPPED => {
                    let version = number(1, u64::MAX);
                    settings.dropped =
                        Some(version.ok_or_else(|| wrong("`dropped` has a version"))?);
                }
                LAST_WRITER if value.is_empty() => settings.last_writer = true,
                LINEARIZABLE if value.is_empty() => settings.linearizable = true,
                NON_ATOMIC if value.is_empty() => settings.non_atomic = true,
                PENDING if value.is_empty() => settings.pending = true,
                STRICT if value.is_empty() => settings.strict = true,
                READ_QUORUM | WRITE_QUORUM => {
                    let quorum = quorum().ok_or_else(|| wrong("a quorum must be 1 to 16"))?;
                    match name {
                        READ_QUORUM => settings.read_quorum = Some(quorum),
                        _ => settings.write_quorum = Some(quorum),
                    }
                }
                TTL => {
                    let ttl_s = number(1, TTL_S_MAX);
                    let must = "`ttl-s` must be 1 to 315360000 (10 years)";
                    settings.ttl_s = Some(ttl_s.ok_or_else(|| wrong(must))?);
                }
                TTL_MAX => {
                    let ttl_s = number(1, TTL_S_MAX).and_then(NonZeroU64::new);
                    let must = "`ttl-max-s` must be 1 to 315360000 (10 years)";
                    settings.ttl_max_s = Some(ttl_s.ok_or_else(|| wrong(must))?);
                }
                VALUE_BYTES_MAX => {
                    let bytes = number(1, VALUE_BYTES_LIMIT);
                    let must = "`value-bytes-max` must be 1 to 67108864 (64 MiB)";
                    settings.value_bytes_max = Some(bytes.ok_or_else(|| wrong(must))?);
                }
                _ => {
                    return Err(wrong(
                        "known are `bytes-max`, `keys-max`, `last-writer`, `linearizable`, `non-atomic`, `read-quorum`, `requests-per-second`, `strict`, `ttl-max-s`, `ttl-s`, `value-bytes-max` and `write-quorum`",
                    ));
                }
            }
        }
        Ok(settings)
    }
}

impl ClusterSettings {
    /// Returns the settings of all keyspaces that have some, by name. Unreadable ones, of a later
    /// release, are left out.
    pub fn keyspaces(&self) -> BTreeMap<String, KeyspaceSettings> {
        let readable = self.iter().filter_map(|(name, value)| {
            let keyspace = KeyspaceSettings::keyspace_of(name)?;
            Some((keyspace.to_owned(), value.parse().ok()?))
        });
        readable.collect()
    }

    pub(crate) fn has_limits(&self) -> bool {
        self.keyspaces().values().any(KeyspaceSettings::has_limits)
    }
}

const PREFIX: &str = "keyspace/";
const BYTES_MAX: &str = "bytes-max";
const DROPPED: &str = "dropped";
const KEYS_MAX: &str = "keys-max";
const LAST_WRITER: &str = "last-writer";
const LINEARIZABLE: &str = "linearizable";
const NON_ATOMIC: &str = "non-atomic";
const PENDING: &str = "pending";
const READ_QUORUM: &str = "read-quorum";
const REQUESTS_PER_SECOND: &str = "requests-per-second";
const STRICT: &str = "strict";
const TTL_MAX: &str = "ttl-max-s";
const TTL: &str = "ttl-s";
const VALUE_BYTES_MAX: &str = "value-bytes-max";
const WRITE_QUORUM: &str = "write-quorum";
const QUORUM_MAX: u64 = 16;
/// Earlier releases refuse settings with a shorter ttl.
const EARLIER_TTL_S_MIN: u64 = 5;
/// The same limits as those of a request.
const TTL_S_MAX: u64 = 3_650 * 24 * 3_600;
const VALUE_BYTES_LIMIT: u64 = 64 << 20;
