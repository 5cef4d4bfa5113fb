//! The cluster settings that this crate knows, and the values that they allow.

use super::added::Check;
use super::{FEATURE_DELAY, OFF, ON, REPLICAS, REPLICAS_MAX, SHOWN_MAX};
use crate::{AddedSetting, ClusterSettings, Error, Feature, Result};

const YEAR_S: u64 = 365 * 24 * 3_600;

/// A setting that this crate knows.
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
    /// All settings that this crate knows.
    pub const KNOWN: &[Definition] = &[
        Definition {
            name: "expiry",
            feature: Some(Feature::Expiry),
            default: OFF,
            meaning: "on: values can expire; switched on automatically as soon as all members \
                support it",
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
            meaning: "on: a partition key can have items; switched on automatically as soon as \
                all members support it",
        },
        Definition {
            name: "keyspace-drops",
            feature: Some(Feature::KeyspaceDrops),
            default: OFF,
            meaning: "on: keyspaces can be dropped; switched on automatically as soon as all \
                members support it",
        },
        Definition {
            name: "keyspace-limits",
            feature: Some(Feature::KeyspaceLimits),
            default: OFF,
            meaning: "on: keyspaces can have quotas and a maximum TTL; switched on automatically \
                as soon as all members support it",
        },
        Definition {
            name: "linearizable",
            feature: Some(Feature::Linearizable),
            default: OFF,
            meaning: "on: keyspaces can be linearizable; switched on automatically as soon as all \
                members support it",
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
            meaning: "number of replicas of each key (N), 1 to 16; takes effect once there are \
                that many members, and never goes back to 1",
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
            meaning: "on: last-writer-wins keyspaces store only the latest value, and keys \
                recognize retried writes; switched on automatically after `catalog`, and cannot \
                be switched off",
        },
        Definition {
            name: "receipts",
            feature: Some(Feature::Receipts),
            default: OFF,
            meaning: "on: linearizable keys recognize retried writes, can be incremented, and \
                serve all waiting writes in one round; switched on automatically after `catalog`, \
                and cannot be switched off",
        },
    ];
}

/// Returns the check for the values of a known or added setting.
pub(super) fn check_of(name: &str, added: &[AddedSetting]) -> Result<Check> {
    if let Some(known) = Definition::KNOWN.iter().find(|known| known.name == name) {
        return Ok(match known.feature {
            Some(Feature::Replicas) => check_replicas,
            Some(_) => check_switch,
            None => check_seconds,
        });
    }

    match added.iter().find(|added| added.name == name) {
        Some(added) => Ok(added.check.unwrap_or(check_switch)),
        None => Err(Error::BadSetting {
            name: name.chars().take(SHOWN_MAX).collect(),
            reason: "unknown cluster setting",
        }),
    }
}

fn check_switch(value: &str) -> Option<&'static str> {
    let is_valid = [ON, OFF].contains(&value);
    (!is_valid).then_some("must be `on` or `off`")
}

fn check_replicas(value: &str) -> Option<&'static str> {
    let is_valid = (1..=REPLICAS_MAX).any(|replicas| replicas.to_string() == value);
    (!is_valid).then_some("must be a number of replicas, 1 to 16")
}

fn check_seconds(value: &str) -> Option<&'static str> {
    let seconds = value.parse::<u64>();
    let is_valid = seconds.is_ok_and(|seconds| seconds <= YEAR_S && seconds.to_string() == value);
    (!is_valid).then_some("must be a number of seconds, at most 31536000 (one year)")
}
