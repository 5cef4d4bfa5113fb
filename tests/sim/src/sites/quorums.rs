//! The promises of `local` and `each-zone`. The sizes are worked out anew here, so that a mistake
//! in those of the nodes shows.

use std::collections::BTreeSet;
use std::time::Duration;

use dynamokv::coordinator::quorum::zones::ZoneQuorum;
use dynamokv::ring::{NodeId, Placement, Zone};
use dynamokv::rpc::pb::{Answer, AnswerKind};

use super::Case;
use crate::history::{History, WriteId};
use crate::invariants::available::{Needs, excuse_with};
use crate::limits::Limit;
use crate::run::GAUGING;

/// More than a request takes inside a site, and less than the longer round trips between sites.
const LOCAL_MAX: Duration = Duration::from_millis(75);

/// How long a breaker may be open after a fault. A call times out after up to 10 s, and opens one for
/// up to 5 s. The caller may fail probes meanwhile, which opens those of others for as long again.
const AVOIDED_MAX: Duration = Duration::from_secs(20);

/// A write that a majority of the replicas in a zone has acknowledged.
pub(crate) struct LocalWrite {
    id: WriteId,
    zone: Zone,
    ring: u64,
}

pub(super) fn check(case: &Case<'_>) {
    let Some(write_quorum) = case.request.key.write_quorum() else {
        return;
    };

    match case.request.write {
        Some(id) => note_local_majorities(case, id),
        None => read_sees_its_site(case),
    }

    if case.request.write.is_some() && write_quorum == ZoneQuorum::EachZone {
        each_zone_has_its_copies(case);
    } else if case.request.is_patient {
        each_site_serves(case);
        waits_for_no_other_site(case);
    }
}

/// Returns whether most of the replicas in a zone have answered.
fn had_majority(case: &Case<'_>, ring: &dyn Placement, zone: &Zone) -> bool {
    let answers = case.answers.unwrap_or_default();
    let has_answered = |id: &&NodeId| {
        let is_own = |it: &Answer| it.kind() == AnswerKind::Replica && it.node == id.to_string();
        answers.iter().any(is_own)
    };

    let replicas = case.replicas_in(ring, zone);
    2 * replicas.iter().filter(has_answered).count() > replicas.len()
}

fn note_local_majorities(case: &Case<'_>, id: WriteId) {
    let Some((number, ring)) = case.only_ring() else {
        return;
    };

    for zone in case.sites.zones() {
        if had_majority(case, ring, &zone) {
            let ring = number;
            case.world
                .local_writes
                .lock()
                .push(LocalWrite { id, zone, ring });
        }
    }
}

fn read_sees_its_site(case: &Case<'_>) {
    const NAME: &str = "local_reads_see_local_writes";

    if case.answers.is_err() {
        return;
    }
    let world = case.world;
    let is_replacing = !world.history(|history| history.is_read(case.request.began, world.now()));
    let Some((number, ring)) = case.only_ring().filter(|_| !is_replacing) else {
        return case.demand(NAME, Some(Limit::NoLocalMajority), false);
    };

    let sees_all = world.history(|history| {
        let writes = world.local_writes.lock();
        let mut own = writes
            .iter()
            .filter(|it| it.zone == case.home && it.ring == number);
        !own.any(|write| last_read_misses(history, write.id))
    });
    let excuse = Limit::NoLocalMajority.when(!had_majority(case, ring, &case.home));
    case.demand(NAME, excuse, sees_all);
}

fn last_read_misses(history: &History, id: WriteId) -> bool {
    let both = history.reads().last().zip(history.write(id));
    both.is_some_and(|(read, write)| {
        write.key == read.key
            && write.acknowledged_before(read.invoked)
            && write.dot().is_some_and(|dot| !read.context.covers(&dot))
            && !history.forgettable(write, read.returned)
    })
}

/// While the members change, the write has its copies by one of the rings at least.
fn each_zone_has_its_copies(case: &Case<'_>) {
    let Some(dot) = case.dot() else { return };

    let copies = case.zones_with(dot);
    let has_all = case.rings.values().any(|ring| {
        case.sites.zones().all(|zone| {
            let replicas = case.replicas_in(&**ring, &zone).len();
            replicas == 0 || 2 * copies.iter().filter(|it| **it == zone).count() > replicas
        })
    });
    let excuse = case
        .excuse_for_copies()
        .or(Limit::OldHint.when(case.has_old_hint(dot)));
    case.demand("each_zone_has_its_copies", excuse, has_all);
}

/// Returns the copies that `local` needs. If no replica at home takes a write, another zone does.
fn local_quorum(case: &Case<'_>, ring: &dyn Placement) -> usize {
    let at_home = case.replicas_in(ring, &case.home);
    let stays_home = at_home.iter().any(|id| case.reaches(&[*id]));

    let zones = case
        .sites
        .zones()
        .filter(|zone| !stays_home || *zone == case.home);
    zones
        .map(|zone| case.replicas_in(ring, &zone).len() / 2 + 1)
        .fold(2, usize::max)
}

/// A local quorum needs its number of healthy nodes, in whatever zones.
fn each_site_serves(case: &Case<'_>) {
    let request = &case.request;
    let needs = match request.write {
        _ if request.strict => Needs::Owners,
        Some(_) => Needs::AnyNodes,
        None => Needs::AnOwner,
    };
    let quorum = |ring: &dyn Placement| local_quorum(case, ring);

    // A strict write needs its replicas in both rings of a change.
    let lacks_replicas = case.rings.values().any(|ring| {
        let owners = ring.owners(case.token).iter();
        owners.filter(|id| case.reaches(&[**id])).count() < quorum(&**ring)
    });
    let excuse = excuse_with(&case.period, case.node, case.token, needs, quorum)
        .or(Limit::TooFewReplicas.when(request.strict && lacks_replicas));

    let is_cut = case.world.network(|network| network.has_cut_link());
    if is_cut {
        case.world.judges("each_site_serves during a cut", excuse);
    }
    case.demand("each_site_serves", excuse, case.answers.is_ok());
}

fn waits_for_no_other_site(case: &Case<'_>) {
    let ring = case.only_ring().map(|(_, ring)| ring).filter(|ring| {
        let replicas = case.replicas_in(*ring, &case.home);

        // A forwarded write also needs the links from the replica that coordinates it.
        let reaches_others = |id| {
            let reached = case.period.reached.get(id);
            reached.is_some_and(|reached| replicas.iter().all(|it| reached.contains(it)))
        };
        let is_forwarded = case.request.write.is_some() && !replicas.contains(&case.node);
        replicas.len() >= 2
            && case.reaches(&replicas)
            && (!is_forwarded || replicas.iter().all(reaches_others))
    });

    let is_local = ring.is_some_and(|ring| had_majority(case, ring, &case.home))
        && case.world.now() <= case.request.began + LOCAL_MAX;
    let excuse = match ring {
        Some(ring) => {
            Limit::AvoidedAtHome.when(avoids_near_replica(case, ring) && had_fault_at_home(case))
        }
        None => Some(Limit::RemoteFillsIn),
    };
    case.demand("local_requests_stay_local", excuse, is_local);
}

fn avoids_near_replica(case: &Case<'_>, ring: &dyn Placement) -> bool {
    let from = case.request.began.saturating_sub(GAUGING);
    let avoided = case.world.period_since(from).avoided;
    let replicas = case.replicas_in(ring, &case.home);
    replicas.iter().any(|id| avoided.contains(id))
}

/// Faults of other zones, and of the links to them, are no reason to avoid a near replica.
fn had_fault_at_home(case: &Case<'_>) -> bool {
    let from = case.request.began.saturating_sub(AVOIDED_MAX);
    let period = case.world.period_since(from);

    let members = period.all_views.iter().flat_map(|it| it.current.members());
    let near = members.filter(|member| member.zone == case.home);
    let near: BTreeSet<NodeId> = near.map(|member| member.id).collect();
    near.iter().any(|id| {
        let reached = period.reached.get(id);
        reached.is_none_or(|reached| !reached.is_superset(&near))
    })
}
