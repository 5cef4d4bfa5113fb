//! Turns on the switches of the data formats 1 to 10. A *switch* is a cluster setting that enables
//! a feature for good. This release behaves as if all of these were on, but the nodes and tools of
//! 0.1.1 read them, and its guides set them.

use dynamokv_api::ClusterSettings;

use crate::base::Base;
use crate::cluster::catalog::Proposer;
use crate::cluster::settings::definitions::FORMAT_11;
use crate::cluster::settings::names::{CATALOG, OFF, ON};
use crate::cluster::settings::{COMMAND_WAIT, Metadata};

/// The last of them. Its feature shows that a node runs 0.1.1 or a later release.
pub(super) const FORMAT_10: &str = "format-10";

/// All of them, each after those that it needs.
pub(crate) const SWITCHES: [&str; 13] = [
    "named-messages",
    "expiry",
    "keyspace-drops",
    "items",
    "linearizable",
    "keyspace-limits",
    CATALOG,
    "write-order",
    "receipts",
    "absent-members",
    "crdts",
    "format-9",
    FORMAT_10,
];

const WITHHOLD_DEGRADED: &str = "withhold-degraded";

/// Returns the features that 0.1.1 expects of the other members.
pub(crate) fn features() -> impl Iterator<Item = &'static str> {
    let without_switch = ["replicas", "joint-removal", WITHHOLD_DEGRADED];
    SWITCHES.into_iter().chain(without_switch)
}

/// Returns the value that a setting of an earlier release has for good; `None` for any other name.
pub(crate) fn fixed_value(name: &str) -> Option<&'static str> {
    match name {
        WITHHOLD_DEGRADED => Some(OFF),
        ClusterSettings::REQUIRE_KEYSPACES => Some(ON),
        _ => SWITCHES.contains(&name).then_some(ON),
    }
}

/// Turns on the switches that are off, on all members that can be reached. The other members fetch
/// the entries later.
///
/// That needs no vote. Each entry gets a higher *rank*, by which it wins against any command that
/// sets the switch to `off`.
pub(crate) async fn turn_on(base: &Base, metadata: &Metadata) {
    let catalog = &metadata.catalog;
    let is_on = |name| catalog.entry(name).value.as_deref() == Some(ON);
    let is_due = super::is_migrated(base) && catalog.exists() && base.keyspaces.is_known();
    // With `format-11` on, no node of 0.1.1 is left to read them.
    if !is_due || is_on(FORMAT_11) {
        return;
    }

    // The switch `catalog` has no entry: it is on wherever there are entries.
    let off = SWITCHES.into_iter().filter(|name| *name != CATALOG);
    let off: Vec<&str> = off.filter(|name| !is_on(name)).collect();
    if off.is_empty() {
        return;
    }

    let proposer = Proposer::new(base, catalog, COMMAND_WAIT / 2);
    for name in &off {
        proposer.declare_next(name, catalog.entry(name).rank + 1, Some(ON.to_owned()));
    }
    for name in &off {
        proposer.spread(name).await;
    }
    tracing::info!(switches = off.join(","), "earlier features switched on");
}
