//! Defines the cluster settings that operators can change: their names, defaults and allowed
//! values.

use dynamokv_api::{ClusterSettings, cluster_id};

use super::names::{OFF, ON};

/// The switch for all that release 0.1.1 would misread.
pub(crate) const FORMAT_11: &str = "format-11";

/// The rank of the catalog's entry `require-keyspaces` once the keyspaces that earlier releases
/// used without creating them are created. Of two entries, that with the higher *rank* wins. With a
/// lower one, an operator of 0.1.1 has set it.
pub(crate) const ADOPTED_RANK: u64 = 1;

/// Greatest number of replicas: the same limit as that of a ring.
pub(crate) const REPLICAS_MAX: usize = 16;
const NONE: &str = "none";
const YEAR_S: u64 = 365 * 24 * 3_600;

/// A cluster setting.
pub(crate) struct Definition {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    /// The value if it was not set.
    pub(crate) default: &'static str,
    pub(crate) meaning: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Turns on a feature of the same name. That needs all members to support it, and cannot be
    /// undone. The next release has the feature for good, and its migration takes the switch over.
    Switch,
    /// `on` or `off`.
    Flag,
    Replicas,
    Seconds,
    ClusterId,
}

pub(crate) const DEFINITIONS: [Definition; 5] = [
    Definition {
        name: ClusterSettings::FEATURE_DELAY,
        kind: Kind::Seconds,
        default: "3600",
        meaning: "seconds for which all members must have supported a feature before it is \
                  switched on automatically; 0 disables that",
    },
    Definition {
        name: FORMAT_11,
        kind: Kind::Switch,
        default: OFF,
        meaning: "on: nodes of 0.1.1 can no longer take part, and refuse the data directories; \
                  cannot be switched off",
    },
    Definition {
        name: ClusterSettings::PREDECESSOR,
        kind: Kind::ClusterId,
        default: NONE,
        meaning: "id of the cluster that this one replaces, whose running clients and gateways \
                  change to this one; a restore sets it",
    },
    Definition {
        name: ClusterSettings::REPLICAS,
        kind: Kind::Replicas,
        default: "1",
        meaning: "number of replicas of each key (N), 1 to 16; takes effect once there are that \
                  many members, and never goes back to 1",
    },
    Definition {
        name: ClusterSettings::REQUIRE_KEYSPACES,
        kind: Kind::Flag,
        default: OFF,
        meaning: "on: requests for a keyspace that was not created are refused; an upgraded \
                  cluster turns it on after `format-11`",
    },
];

impl Definition {
    pub(crate) fn of(name: &str) -> Option<&'static Self> {
        DEFINITIONS.iter().find(|known| known.name == name)
    }

    /// Checks a value, which must be written as the nodes write it. The error is the broken rule.
    pub(super) fn check(&self, value: &str) -> Result<(), &'static str> {
        let number = value.parse::<u64>().ok();
        let number = number.filter(|number| number.to_string() == value);

        let (is_valid, rule) = match self.kind {
            Kind::Switch | Kind::Flag => ([ON, OFF].contains(&value), "must be `on` or `off`"),
            Kind::Replicas => (
                number.is_some_and(|replicas| (1..=REPLICAS_MAX as u64).contains(&replicas)),
                "must be a number of replicas, 1 to 16",
            ),
            Kind::Seconds => (
                number.is_some_and(|seconds| seconds <= YEAR_S),
                "must be a number of seconds, at most 31536000 (one year)",
            ),
            Kind::ClusterId => (
                value == NONE || cluster_id::parse(value.as_bytes()).is_some(),
                "must be the id of a cluster, 16 hexadecimal digits, or `none`",
            ),
        };
        if is_valid { Ok(()) } else { Err(rule) }
    }
}

/// Returns the names of the switches.
pub(super) fn switches() -> impl Iterator<Item = &'static str> {
    let switches = DEFINITIONS.iter().filter(|it| it.kind == Kind::Switch);
    switches.map(|switch| switch.name)
}

/// Returns the value of a setting in a record, or else its default.
pub(super) fn value_in<'a>(record: &'a ClusterSettings, name: &str) -> Option<&'a str> {
    record
        .get(name)
        .or(Definition::of(name).map(|it| it.default))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid_and_other_spellings_are_not() {
        for definition in &DEFINITIONS {
            assert_eq!(definition.check(definition.default), Ok(()));
            for value in ["", "ON", "01", "+1", "-1", "1 ", "on\nx=y", "31536001"] {
                assert!(definition.check(value).is_err(), "{value:?}");
            }
        }

        let replicas = Definition::of(ClusterSettings::REPLICAS).unwrap();
        let is_valid = ["0", "1", "16", "17"].map(|value| replicas.check(value).is_ok());
        assert_eq!(is_valid, [false, true, true, false]);
    }
}
