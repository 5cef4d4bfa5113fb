//! What the cluster says about the loss of a zone is true.

use std::collections::BTreeSet;
use std::sync::Arc;

use dynamokv::coordinator::QuorumMode;
use dynamokv::coordinator::quorum::survival::{Loss, Quorum, Rule, Survival};
use dynamokv::coordinator::quorum::zones::ZoneQuorum;
use dynamokv::ring::{NodeId, Placement, Zone};

use super::Case;
use crate::limits::Limit;

pub(super) fn check(case: &Case<'_>) {
    safe_writes_are_elsewhere(case);
    if case.request.is_patient {
        unstopped_requests_succeed(case);
    }
}

/// A write that the loss of a zone is said not to lose is durable outside of it.
fn safe_writes_are_elsewhere(case: &Case<'_>) {
    let Some(dot) = case.dot() else { return };
    let copies = case.zones_with(dot);

    for zone in case.sites.zones() {
        let mut claims = case.rings.values().map(|ring| claim(case, &**ring, &zone));
        if claims.all(|loss| !loss.loses_writes && !loss.loses_hinted_writes) {
            let is_elsewhere = copies.iter().any(|other| *other != zone);
            let has_fallbacks = !case.request.strict && exchanges_members(case, &zone);
            let excuse = case
                .excuse_for_copies()
                .or(Limit::TwoRingsInZone.when(has_fallbacks));
            case.demand("safe_writes_are_elsewhere", excuse, is_elsewhere);
        }
    }
}

/// Returns whether the rings together have more members in a zone than any one of them.
fn exchanges_members(case: &Case<'_>, zone: &Zone) -> bool {
    let inside = |ring: &Arc<dyn Placement>| -> Vec<NodeId> {
        let members = ring.members().iter().filter(|member| member.zone == *zone);
        members.map(|member| member.id).collect()
    };

    let all: BTreeSet<NodeId> = case.rings.values().flat_map(inside).collect();
    case.rings.values().all(|it| inside(it).len() < all.len())
}

/// A request that the loss of a zone is said not to stop succeeds, whatever happens in that zone.
fn unstopped_requests_succeed(case: &Case<'_>) {
    let Some((_, ring)) = case.only_ring() else {
        return;
    };

    for zone in case.sites.zones().filter(|zone| *zone != case.home) {
        let loss = claim(case, ring, &zone);
        let is_read = case.request.write.is_none();
        if is_read && loss.stops_reads || !is_read && loss.stops_writes {
            continue;
        }

        let others = ring.members().iter().filter(|member| member.zone != zone);
        let others: Vec<NodeId> = others.map(|member| member.id).collect();
        let has_all = |id| {
            case.period
                .reached
                .get(id)
                .is_some_and(|reached| others.iter().all(|it| reached.contains(it)))
        };
        let is_refused = ring
            .owners(case.token)
            .iter()
            .any(|id| case.period.refusing.contains(id));
        let excuse = Limit::TooFewNodes
            .when(!others.iter().all(has_all))
            .or(Limit::Refill.when(is_read && loss.degrades_reads && is_refused));
        case.demand("unstopped_requests_succeed", excuse, case.answers.is_ok());
    }
}

/// Returns what the loss of a zone is said to mean for requests like this one.
fn claim(case: &Case<'_>, ring: &dyn Placement, zone: &Zone) -> Loss {
    let majority = Quorum::Copies(ring.replication_factor() / 2 + 1);
    let named = case.request.key.write_quorum();
    let rule = Rule::Quorums {
        read: named.map_or(majority, |_| Quorum::Named(ZoneQuorum::Local)),
        write: named.map_or(majority, Quorum::Named),
        mode: match case.request.strict {
            true => QuorumMode::Strict,
            false => QuorumMode::Sloppy,
        },
    };
    Survival::of(ring).loss(zone, ring.partition_of(case.token), rule)
}
