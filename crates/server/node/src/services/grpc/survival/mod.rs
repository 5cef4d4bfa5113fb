//! Tells operators what the loss of each zone, or of one more node, would cost the keyspaces.
//!
//! A *rule* is the quorums that requests need, and a *group* is the keyspaces with one rule.
//! `dynamokv_coordinator::quorum::survival` counts the partitions that a loss affects.

mod rules;
mod summary;

use std::collections::BTreeSet;

use dynamokv_coordinator::Membership;
use dynamokv_coordinator::quorum::survival::{Loss, Rule, Survival};
use dynamokv_ring::{NodeId, Placement, Zone};
use dynamokv_rpc::pb;

use self::rules::Group;
use self::summary::Summary;
use super::admin_format::count;
use crate::requests::data_path::DataPath;

/// Rules that are reported: the default quorums, linearizable keys, and eight others.
const RULES_MAX: usize = 10;
/// Names that are reported of the keyspaces with one rule, or of the zones in one sentence.
const NAMES_MAX: usize = 3;

/// What the loss of one zone costs.
struct ZoneLoss<'a> {
    zone: &'a Zone,
    stops_admin_commands: bool,
    /// The affected partitions of each [`Group`].
    losses: Vec<Loss<u32>>,
}

/// Returns the report on a ring. The loss of an only zone costs everything, so the report is then
/// empty while all nodes are up.
pub(super) fn report(core: &DataPath, ring: &dyn Placement) -> pb::SurvivalResponse {
    let mut response = pb::SurvivalResponse::default();
    let down = down(core, ring);
    let survival = Survival::with_down(ring, &down);
    let has_zones = survival.zones().len() > 1;
    if !has_zones && down.is_empty() {
        return response;
    }

    let keyspaces = core.keyspaces.table();
    let groups = rules::groups(&keyspaces, core.config.quorums(), ring.replication_factor());
    let (shown, omitted) = groups.split_at(groups.len().min(RULES_MAX));
    let judge = |zone| ZoneLoss {
        zone,
        stops_admin_commands: survival.stops_admin_commands(zone),
        losses: Vec::from_iter(
            shown
                .iter()
                .map(|group| survival.total_loss(zone, group.rule)),
        ),
    };
    let zones: Vec<ZoneLoss> = survival.zones().filter(|_| has_zones).map(judge).collect();

    response.zones = zones.iter().map(|zone| zone_message(zone, shown)).collect();
    let full = survival.live().filter(|id| core.cluster.is_full(*id));
    let summary = Summary {
        survival: &survival,
        shown,
        omitted: omitted.iter().map(|group| group.keyspaces.len()).sum(),
        partitions: ring.partitions(),
        down: down.iter().map(|id| core.cluster.names([*id])).collect(),
        full: full.map(|id| core.cluster.names([id])).collect(),
    };
    response.summary = summary.paragraphs(&zones);
    if has_zones {
        response
            .warnings
            .extend(warning(&survival, ring.partitions()));
    }
    response
}

/// Returns the members of a ring that are down now. One that is only planned counts as up.
fn down(core: &DataPath, ring: &dyn Placement) -> BTreeSet<NodeId> {
    let view = core.cluster.view();
    let members = ring.members().iter().map(|member| member.id);
    members
        .filter(|id| view.has_member(*id) && *id != view.me && !view.live.contains(id))
        .collect()
}

/// Warns if a zone has a majority of some partition. Operators expect a majority to outlast a zone,
/// whereas a smaller quorum is their own choice.
fn warning(survival: &Survival, partitions: u32) -> Option<String> {
    let with_majority = |zone| survival.total_loss(zone, Rule::Linearizable).loses_writes;
    let zones = Vec::from_iter(survival.zones().filter(|zone| with_majority(zone) > 0));
    let at_risk: u32 = zones.iter().map(|zone| with_majority(zone)).sum();

    (at_risk > 0).then(|| {
        format!(
            "{at_risk} of {partitions} partitions have most of their replicas in zone {}, so even \
             linearizable and strict writes can be lost with one zone; use 4 replicas in two zones \
             of at least 2 nodes each, or at least 3 replicas in three equal zones",
            summary::listed(zones.iter().map(|zone| zone.as_str()), "or")
        )
    })
}

fn zone_message(zone: &ZoneLoss, groups: &[Group]) -> pb::ZoneLoss {
    let rules = groups.iter().zip(&zone.losses);

    let mut message = pb::ZoneLoss::default();
    message.zone = zone.zone.as_str().to_owned();
    message.stops_admin_commands = zone.stops_admin_commands;
    message.rules = rules
        .map(|(group, loss)| rule_message(group, loss))
        .collect();
    message
}

fn rule_message(group: &Group, loss: &Loss<u32>) -> pb::RuleLoss {
    let names = group.keyspaces.iter().take(NAMES_MAX);

    let mut message = pb::RuleLoss::default();
    message.rule = rules::describe(group.rule);
    message.keyspaces = names.map(|name| (*name).to_owned()).collect();
    message.keyspace_count = count(group.keyspaces.len());
    message.stops_reads = loss.stops_reads;
    message.degrades_reads = loss.degrades_reads;
    message.stops_writes = loss.stops_writes;
    message.loses_writes = loss.loses_writes;
    message.loses_hinted_writes = loss.loses_hinted_writes;
    message
}
