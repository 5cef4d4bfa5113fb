//! The place of a new cluster setting or feature switch.

use dynamokv_gossip::{AddedSetting, ClusterSettings, Feature};

use super::names::{OFF, ON};

/// The switch that lets the cluster go on without members that are down or cut off.
pub(crate) const ABSENT_MEMBERS: &str = "absent-members";

/// The switch for counters, sets and maps. An earlier release would store an addition as a value.
pub(crate) const CRDTS: &str = "crdts";

/// The switch for all that the releases before data format 9 would misread, such as an aborted
/// membership change. It needs `write-order`, which that format implies, and [`ABSENT_MEMBERS`].
pub(crate) const FORMAT_9: &str = "format-9";

/// The switch for all that release 0.1.0 would misread: the stamps of strings and additions. It
/// needs [`FORMAT_9`].
pub(crate) const FORMAT_10: &str = "format-10";

/// The feature of removing a zone together with a new number of replicas. It needs no switch, since
/// the command checks that all remaining members have it.
pub(crate) const JOINT_REMOVAL: &str = "joint-removal";

/// Whether callers that may be clients of preview 3 get an error in place of a degraded result.
pub(crate) const WITHHOLD_DEGRADED: &str = "withhold-degraded";

/// The settings beyond the frozen [`Definition::KNOWN`](dynamokv_gossip::Definition::KNOWN).
///
/// The node announces, checks and shows each of them, and turns a switch on once all members
/// support it. [`InForce`](super::InForce) keeps the values that requests read.
pub(crate) const ADDED: &[AddedSetting] = &[
    AddedSetting::switch(
        ABSENT_MEMBERS,
        "on: membership changes and other cluster-wide work continue without members that are \
         down; cannot be switched off",
    ),
    AddedSetting::switch(
        CRDTS,
        "on: CRDTs (counters, sets and maps) can be used; cannot be switched off",
    ),
    AddedSetting::switch(
        FORMAT_9,
        "on: membership changes can be cancelled, and earlier releases refuse the data \
         directories; cannot be switched off",
    ),
    AddedSetting::switch(
        FORMAT_10,
        "on: with siblings, DEL wins over SET XX and expired strings are freed in minutes; earlier \
         releases refuse the data directories; cannot be switched off",
    ),
    AddedSetting::value(
        WITHHOLD_DEGRADED,
        ON,
        "off: no client of preview 3 or earlier remains, so all callers get degraded results",
        |value| (value != ON && value != OFF).then_some("must be `on` or `off`"),
    ),
];

/// Returns a switch that must be on before the switch `name`, and is not.
pub(super) fn missing_before(name: &str, record: &ClusterSettings) -> Option<&'static str> {
    let needed = [Feature::WriteOrder.name(), ABSENT_MEMBERS, FORMAT_9];
    let count = match name {
        FORMAT_9 => 2,
        FORMAT_10 => 3,
        _ => 0,
    };

    needed
        .into_iter()
        .take(count)
        .find(|switch| record.get(switch) != Some(ON))
}
