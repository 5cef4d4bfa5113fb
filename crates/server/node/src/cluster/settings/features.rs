//! Rolls out features in an upgraded cluster.
//!
//! A *switch* is a cluster setting that turns a feature on for good. Each node gossips the features
//! that it supports. Once all members have supported one for `feature-delay-s`, the member that
//! proposes membership changes switches it on. Until then, the upgrade can be rolled back.
//!
//! Invariant: a switch that an operator has set, on or off, is left as it is.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_api::ClusterSettings;
use dynamokv_gossip::{Gossip, KEY_FEATURES};
use dynamokv_rpc::operator::KEY_ROLLBACK_ENDS;
use tokio::time::Instant;

use super::names::ON;
use super::{COMMAND_WAIT, Metadata, definitions};
use crate::Error;
use crate::base::Base;
use crate::base::gossiped_settings::GossipedSettings;
use crate::base::workers::Worker;
use crate::cluster::catalog::{Entry, Next, Proposer};
use crate::cluster::migration;
use crate::local::admin_error::AdminError;

/// Tells gossip which features this node supports.
pub(super) fn announce(base: &Base) -> Result<(), Error> {
    let supported = migration::switches::features().chain(definitions::switches());
    let supported = Vec::from_iter(supported).join(",");

    let gossip = base.cluster.gossip();
    gossip.with(|gossip| gossip.set_kv(KEY_FEATURES, supported))?;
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

impl Rollout {
    /// Turns on the switches that are due.
    pub(super) async fn step(&mut self, base: &Base, metadata: &Metadata, worker: &Worker) {
        let gossip = base.cluster.gossip();
        let has_copy = metadata.catalog.exists() && base.keyspaces.is_known();
        let mut coming = gossip.with(|gossip| switches_to_come(gossip));
        coming.retain(|_| has_copy);

        // Every member keeps the time, since any of them can become the one that proposes.
        self.supported_since.retain(|name, _| coming.contains(name));
        for name in coming {
            self.supported_since
                .entry(name)
                .or_insert_with(Instant::now);
        }

        let Some(delay) = gossip.with(|gossip| delay(gossip)) else {
            return self.announce_rollback_end(base, None);
        };
        let first = self.supported_since.values().min();
        self.announce_rollback_end(base, first.map(|since| *since + delay));

        if !gossip.with(|gossip| gossip.is_proposer()) || base.cluster.is_quarantined() {
            return;
        }
        for (name, since) in &self.supported_since {
            if since.elapsed() < delay {
                continue;
            }
            match switch_on(base, metadata, name).await {
                Ok(()) => tracing::warn!(name, "feature switched on; no rollback from now on"),
                Err(error) => worker.note(format_args!("{name} not switched on: {error}")),
            }
        }
    }

    /// Tells the log, and `dynamokv status --all` through gossip, when the time for a rollback ends.
    fn announce_rollback_end(&mut self, base: &Base, end: Option<Instant>) {
        if std::mem::replace(&mut self.announced, end) == end {
            return;
        }

        let left_s = end.map(|end| end.saturating_duration_since(Instant::now()).as_secs());
        if let Some(left_s) = left_s.filter(|left_s| *left_s > 0) {
            let help = "`dynamokv settings feature-delay-s=0` keeps the new features off";
            tracing::warn!(left_s, help, "time for a rollback will end");
        }

        let end_s = left_s.map(|left_s| left_s.saturating_add(base.clock.machine_ms() / 1_000));
        let value = end_s.map(|end_s| end_s.to_string()).unwrap_or_default();
        // The value is short, so this cannot fail.
        let gossip = base.cluster.gossip();
        let _ = gossip.with(|gossip| gossip.set_kv(KEY_ROLLBACK_ENDS, value));
    }
}

/// Returns the switches that were never set and that all members support, if this node is a member.
fn switches_to_come(gossip: &Gossip) -> Vec<&'static str> {
    let settings = gossip.settings();
    let ring_state = gossip.ring_state();
    let is_member = ring_state.is_some_and(|ring_state| ring_state.current.contains(gossip.id()));

    let is_to_come = |name: &&str| {
        is_member && settings.get(name).is_none() && gossip.unaware_of(name).is_empty()
    };
    definitions::switches().filter(is_to_come).collect()
}

/// Returns for how long all members must have supported a feature; `None` if only an operator
/// switches it on.
fn delay(gossip: &Gossip) -> Option<Duration> {
    let delay_s = definitions::value_in(&gossip.settings(), ClusterSettings::FEATURE_DELAY)?
        .parse()
        .ok()?;
    (delay_s > 0).then(|| Duration::from_secs(delay_s))
}

async fn switch_on(base: &Base, metadata: &Metadata, name: &str) -> Result<(), AdminError> {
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
