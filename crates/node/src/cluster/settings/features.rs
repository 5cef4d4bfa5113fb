//! Rolls out features in an upgraded cluster.
//!
//! Each node gossips the features that it supports. Once all members support one, the member that
//! proposes membership changes switches it on. A feature that excludes earlier releases first waits
//! for `feature-delay-s`, so that the upgrade can still be rolled back.
//!
//! Invariant: a switch that an operator has set, on or off, is left as it is.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_gossip::{Feature, Gossip, KEY_FEATURES};
use dynamokv_rpc::AdminError;
use dynamokv_rpc::operator::KEY_ROLLBACK_ENDS;
use tokio::time::Instant;

use super::added::{ADDED, JOINT_REMOVAL, missing_before};
use super::names::ON;
use super::{COMMAND_WAIT, Metadata};
use crate::Error;
use crate::base::Base;
use crate::base::workers::Worker;
use crate::cluster::catalog::{Entry, Next, Proposer};

/// Tells gossip which features and settings this node supports.
pub(super) fn announce(base: &Base) -> Result<(), Error> {
    let carries_catalog = base.transport.carries_catalog();
    let mut supported: Vec<&str> = Feature::KNOWN
        .iter()
        .filter(|feature| carries_catalog || !feature.needs_catalog())
        .map(|feature| feature.name())
        .collect();
    if carries_catalog {
        supported.extend(ADDED.iter().map(|setting| setting.name));
        supported.push(JOINT_REMOVAL);
    }

    base.cluster.gossip().with(|gossip| {
        gossip.define_settings(ADDED);
        gossip.set_kv(KEY_FEATURES, supported.join(","))
    })?;
    Ok(())
}

/// The switches that wait to be turned on.
#[derive(Default)]
pub(super) struct Rollout {
    /// By name, since when all members have supported the switch without a break.
    supported_since: BTreeMap<&'static str, Instant>,
    /// When the first of them ends the time for a rollback, as last announced.
    announced: Option<Instant>,
}

/// A switch that was never set, and that all members support.
struct Switch {
    name: &'static str,
    waits_for_delay: bool,
    /// Whether it shuts out a release that could still run.
    ends_rollback: bool,
    /// Whether another switch must be on first. The delay runs meanwhile.
    waits_for_switch: bool,
}

impl Rollout {
    /// Turns on the switches that are due.
    pub(super) async fn step(&mut self, base: &Base, metadata: &Metadata, worker: &Worker) {
        let (coming, delay_s, leads) = base.cluster.gossip().with(|gossip| {
            let delay_s = gossip.gossiped_settings().feature_delay_s();
            (switches_to_come(gossip), delay_s, gossip.is_proposer())
        });
        self.supported_since
            .retain(|name, _| coming.iter().any(|switch| switch.name == *name));

        let mut rollback_ends = None::<Instant>;
        for switch in coming {
            // Every member keeps the time, since any of them can become the leader.
            let name = switch.name;
            let since = self
                .supported_since
                .entry(name)
                .or_insert_with(Instant::now);
            if let Some(delay_s) = delay_s.filter(|_| switch.ends_rollback)
                && let Some(end) = since.checked_add(Duration::from_secs(delay_s))
            {
                rollback_ends = Some(rollback_ends.map_or(end, |other| other.min(end)));
            }

            let is_due = !switch.waits_for_switch
                && delay_s.is_some_and(|delay_s| {
                    !switch.waits_for_delay || since.elapsed().as_secs() >= delay_s
                });

            if leads && is_due && base.keyspaces.is_known() && !base.cluster.is_quarantined() {
                match switch_on(base, metadata, name).await {
                    Ok(()) if switch.ends_rollback => {
                        tracing::warn!(name, "feature switched on; no rollback from now on");
                    }
                    Ok(()) => tracing::info!(name, "cluster feature switched on"),
                    Err(error) => worker.note(format_args!("{name} not switched on: {error}")),
                }
            }
        }
        self.announce_rollback_end(base, rollback_ends);
    }

    /// Tells the log, and `dynamokv status --all` through gossip, when the time for a rollback ends.
    fn announce_rollback_end(&mut self, base: &Base, end: Option<Instant>) {
        if std::mem::replace(&mut self.announced, end) == end {
            return;
        }

        let left_s = end.map(|end| end.saturating_duration_since(Instant::now()).as_secs());
        if let Some(left_s) = left_s.filter(|left_s| *left_s > 0) {
            let help = "`dynamokv settings feature-delay-s=0` keeps the new features off";
            tracing::warn!(left_s, help, "time for a rollback ends soon");
        }

        let end_s = left_s.map(|left_s| left_s.saturating_add(base.clock.machine_ms() / 1_000));
        let value = end_s.map(|end_s| end_s.to_string()).unwrap_or_default();
        // The value is short, so this cannot fail.
        let gossip = base.cluster.gossip();
        let _ = gossip.with(|gossip| gossip.set_kv(KEY_ROLLBACK_ENDS, value));
    }
}

fn switches_to_come(gossip: &Gossip) -> Vec<Switch> {
    // The catalog has shut out the releases before it already.
    let has_catalog = gossip.gossiped_settings().is_on(Feature::Catalog);
    let known = gossip.features_to_come().into_iter().map(|feature| Switch {
        name: feature.name(),
        waits_for_delay: feature.excludes_earlier_releases(),
        ends_rollback: feature.excludes_earlier_releases()
            && !(has_catalog && feature < Feature::Catalog),
        waits_for_switch: false,
    });
    // Each added switch excludes the releases before it.
    let added = gossip.added_switches_to_come().into_iter();
    let added = added.map(|name| Switch {
        name,
        waits_for_delay: true,
        ends_rollback: true,
        waits_for_switch: missing_before(name, &gossip.gossiped_settings()).is_some(),
    });
    known.chain(added).collect()
}

async fn switch_on(base: &Base, metadata: &Metadata, name: &str) -> Result<(), AdminError> {
    if metadata.gossiped(base).switch_on(name).await? {
        return Ok(());
    }

    // An operator may have set the switch meanwhile.
    let on_if_unset = |entry: &Entry| {
        Ok(entry.value.is_none().then(|| Next {
            rank: 0,
            value: Some(ON.to_owned()),
        }))
    };
    let mut proposer = Proposer::new(base, &metadata.catalog, COMMAND_WAIT);
    proposer.decide(name, on_if_unset).await?;
    proposer.confirm(name, |_, _| true).await
}
