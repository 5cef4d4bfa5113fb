//! Health of this node: what does not work, and whether it serves reads and writes.
//!
//! [`run`] checks once a second, and each request for the status checks as well. Whatever fails is
//! entered into the [`Problems`](crate::local::problems::Problems) of the node, by the checks here
//! and by the background tasks. Log, gossip, `/readyz`, the status and the metrics report them from
//! there. Items that fail again and again are in [`retries`](crate::local::problems::retries).
//!
//! A *problem* has a kind, a subject and a reason. A check passes all current problems of its kind
//! to `problems.replace`, so those that it no longer finds end. The *view* is this node's snapshot
//! of the rings and the live nodes, and a *register* is a linearizable key.

pub(crate) mod certificate;
mod change_space;
pub(crate) mod changes;
pub(crate) mod disk_space;
pub(crate) mod file_descriptors;
mod keyspaces;
pub(crate) mod losses;
mod redis;
mod releases;
pub(crate) mod rollout;
mod shared_settings;
pub(crate) mod store_probe;
mod tokens;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dynamokv_api::command;
use dynamokv_coordinator::{Membership, View};
use dynamokv_gossip::{Contact, Gossip, NodeState, Status};
use dynamokv_handoff::repair::Hints;
use dynamokv_ring::{NodeId, PartitionId};
use dynamokv_security::Guard;
use dynamokv_storage::Error;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::store_probe::StoreProbe;
use self::tokens::TokenExpiries;
use crate::NodeConfig;
use crate::base::workers::{Ended, Worker};
use crate::base::{Base, deref_to_base, lost};
use crate::cluster::probes::reach;
use crate::cluster::settings::rules::KEYSPACES_MAX;
use crate::cluster::settings::tokens::TOKENS_MAX;
use crate::cluster::settings::{Metadata, majority_loss};
use crate::local::audience::Audience;
use crate::local::memory::MemoryLimit;
use crate::local::problems::gossiped::KEY_PROBLEMS;
use crate::local::problems::{Effect, Kind, Problem};
use crate::local::ticks;
use crate::local::words::counted;
use crate::membership::auto_removal::AutoRemoval;
use crate::membership::bootstrap::Bootstrap;
use crate::membership::former_selves;
use crate::membership::seeds::Seeds;
use crate::recovery::quarantine::Quarantine;
use crate::registers::{Registers, catch_up};
use crate::repair::tombstone_gc::Delays;
use crate::requests::gateways::Gateways;
use crate::requests::refusals::Refusals;

/// Interval between checks.
pub(crate) const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Gossip intervals within which a node that was refused for its id asks again, if it still runs.
const CONFLICT_WINDOW: u32 = 40;
/// Gossip intervals for which the growth of a counter is reported.
const GROWTH_WINDOW: u32 = 60;

/// The parts whose state is checked, and what the checks keep.
pub(crate) struct HealthChecks {
    pub(crate) base: Arc<Base>,
    pub(crate) bootstrap: Arc<Bootstrap>,
    pub(crate) seeds: Arc<Seeds>,
    pub(crate) auto_removal: AutoRemoval,
    pub(crate) quarantine: Arc<Quarantine>,
    pub(crate) metadata: Arc<Metadata>,
    pub(crate) registers: Arc<Registers>,
    pub(crate) hints: Arc<Hints>,
    pub(crate) delays: Arc<Delays>,
    pub(crate) refusals: Arc<Refusals>,
    /// The rules of this node's ports; unset before they open.
    pub(crate) guard: OnceLock<Arc<Guard>>,
    /// Unset if the node does not watch the memory of its process.
    pub(crate) memory: OnceLock<Arc<MemoryLimit>>,
    pub(crate) probe: StoreProbe,
    pub(crate) growth: RecentGrowth,
    /// Whether [`Kind::Lost`] was reported since the start.
    pub(crate) has_lost_keys: AtomicBool,
    /// Whether this node has counted in the reads of all its partitions since its start.
    pub(crate) has_counted: AtomicBool,
}
deref_to_base!(HealthChecks);

/// Checks for as long as the node runs. Logs problems and gossips their kinds.
pub(crate) async fn run(health: &HealthChecks, worker: &Worker) -> Ended {
    loop {
        check(health);
        health.problems.log();
        // Tells the others whether this node still lacks registers of its partitions.
        catch_up::gossip_voter_state(&health.registers);

        let own = own_kinds(&health.problems.all());
        // This node consents that a new node replaces its *former self*, the dead member whose
        // address it has, only while it has all its own data. A lack of quorums is no obstacle:
        // they may need the very member that is to be replaced.
        let reasons = health.problems.not_ready();
        let is_refilled = reasons.iter().all(|reason| reason.kind == Kind::Quorum)
            && health.problems.of_kind(Kind::Refill).is_none();
        let has_changed = health.cluster.gossip().with(|gossip| {
            let has_changed = gossip.kv(health.me, KEY_PROBLEMS).unwrap_or_default() != own;
            // The value is short, so this cannot fail.
            let _ = gossip.set_kv(KEY_PROBLEMS, own);
            former_selves::give_opinions(gossip, is_refilled);
            has_changed
        });

        // A refresh notes which nodes report a full disk or memory. Gossip causes one only for the
        // problems of other nodes, so this node must do that for its own.
        if has_changed {
            health.cluster.refresh();
        }
        worker.rest(CHECK_EVERY).await;
    }
}

/// Checks how operators have set the cluster up, for as long as the ports of this node are open.
/// Readiness depends on none of that, so no request for the status repeats these checks.
pub(crate) async fn watch_setup(health: &HealthChecks, gateways: &Gateways) {
    let mut tokens = TokenExpiries::default();
    loop {
        let view = health.cluster.view();
        shared_settings::check(health, &view, gateways);
        tokens.check(health);
        bootstrap(health, &view);
        ticks::sleep(CHECK_EVERY).await;
    }
}

/// Returns the kinds of problems to gossip, without those that each node observes by itself.
fn own_kinds(problems: &[Problem]) -> String {
    let kinds = problems.iter().map(|problem| problem.kind);
    let own = kinds.filter(|kind| kind.effect() != Effect::Observed);
    let mut names: Vec<&str> = own.map(Kind::name).collect();
    names.dedup();
    names.join(",")
}

/// Returns the reasons why this node does not serve reads and writes; none if it does.
pub(crate) fn not_ready(health: &HealthChecks) -> Vec<Problem> {
    check(health);
    health.problems.not_ready()
}

/// Returns the problems to show to operators, the worst first: those that make the node not ready
/// at once, and the others after their grace time.
pub(crate) fn report(health: &HealthChecks) -> Vec<Problem> {
    let mut report = not_ready(health);
    let all = health.problems.all().into_iter();
    report.extend(all.filter(|problem| !problem.is_not_ready()));
    report
}

/// Makes all checks that need no I/O. O(members).
pub(crate) fn check(health: &HealthChecks) {
    let view = health.cluster.view();
    membership(health, &view);
    store(health);
    losses::check(health, &view);
    linearizable_loss(health);
    counts(health, &view);
    catalog_space(health);
    keyspaces::check(health, &view);
    change_space::check(health, &view);
    redis::check(health);
    releases::check(health);
    let problems = &health.problems;
    if let Some(memory) = health.memory.get() {
        memory.report(problems);
    }
    problems.replace(Kind::Certificate, own(certificate::problem(health)));
    let expired = certificate::has_expired(health).then_some("");
    problems.replace(Kind::CertificateExpired, own(expired));
    let cannot_serve = certificate::lacks_server_auth(health).then_some("");
    problems.replace(Kind::CertificateUsage, own(cannot_serve));
    problems.replace(Kind::OpenPort, certificate::open_ports(health));
    others(health, &view);
}

/// Gives a reason the empty subject, which marks a problem of this node itself.
fn own<R>(reason: Option<R>) -> Option<(&'static str, R)> {
    reason.map(|reason| ("", reason))
}

/// Checks the node's place in the cluster.
fn membership(health: &HealthChecks, view: &View) {
    let problems = &health.problems;
    let member = view.has_member(health.me);
    let conflict = health.quarantine.is_conflict();
    let starting = member && health.cluster.is_quarantined() && !conflict;
    // The id of the cluster is 0 until this node has met or created one.
    let knows_one = view.fence.cluster != 0;
    let waits_for = || {
        health
            .cluster
            .gossip()
            .with(|gossip| health.bootstrap.waits_for(gossip))
    };
    problems.replace(Kind::NoCluster, own((!knows_one).then(waits_for)));
    outside_the_rings(health, view, knows_one && !member);
    problems.replace(Kind::Start, own(starting.then_some("")));
    let has_no_copy = member && !health.keyspaces.is_known();
    problems.replace(Kind::Catalog, own(has_no_copy.then_some("")));
    problems.replace(Kind::IdInUse, own(conflict.then_some("")));

    let isolation = reach::check_quorums(health, view).err();
    problems.replace(Kind::Quorum, own(isolation.filter(|_| member && !starting)));

    problems.replace(Kind::Clock, own(health.clock.disagreement()));
    // An uncertain time matters only to a node that has values which expire.
    let doubt = health.clock.doubt();
    let doubt = doubt.filter(|_| health.store.has_expiring_values());
    problems.replace(Kind::Expiry, own(doubt));

    // The `forgotten` partitions are those that this node has yet to refill.
    let forgotten = view.forgotten.iter();
    let left = forgotten.filter(|id| view.current.owns(view.me, **id));
    let mut left: BTreeSet<_> = left.copied().collect();
    // Partitions whose registers it has yet to fetch count too. Every node fetches them when the
    // first linearizable keyspace is created, and after a start.
    if health.keyspaces.serves_linearizable() && !starting {
        left.extend(catch_up::unusable(&health.registers, view));
    }
    // A node with the only copies is not ready before its first refill has ended, since reads fail
    // until then. Later refills do not count: each new linearizable keyspace would make the node
    // not ready.
    if member && !starting && !has_no_copy && left.is_empty() {
        health.has_counted.store(true, Ordering::Relaxed);
    }
    let is_needed =
        view.current.replication_factor() == 1 && !health.has_counted.load(Ordering::Relaxed);
    let is_awaited = is_needed && !left.is_empty();
    problems.replace(Kind::OnlyCopy, own(is_awaited.then_some("")));
    let refill = (!left.is_empty()).then(|| refill(health, view, &left));
    problems.replace(Kind::Refill, own(refill));

    let members = view.current.members().len();
    let wanted = view.current.replication_factor();
    let few = (member && members < wanted).then(|| {
        let members = counted(members, "member", "members");
        format!("{members} cannot keep {wanted} copies of each key")
    });
    problems.replace(Kind::Copies, own(few));
    let single = member && wanted == 1 && members > 1;
    problems.replace(Kind::SingleCopy, own(single.then_some("")));
    let unheeded = if knows_one {
        unheeded(&health.config, view)
    } else {
        Vec::new()
    };
    problems.replace(Kind::Settings, unheeded);
}

/// Checks whether this node would create a second cluster after the loss of its disk, or belongs to
/// one. A cluster on loopback addresses is an experiment.
fn bootstrap(health: &HealthChecks, view: &View) {
    let gossip = health.cluster.gossip();
    let address = gossip.with(|gossip| gossip.local().profile.address.parse::<SocketAddr>());
    let is_at_risk = health.bootstrap.at_start().is_some()
        && view.current.members().len() > 1
        && !address.is_ok_and(|address| address.ip().is_loopback());

    // The problem names the cluster and the directory, since a packaged single node has both from a
    // file that the setting `seeds` turns off.
    let details = is_at_risk.then(|| {
        let directory = health.config.data_dir.display();
        format!("cluster {}, data in {directory}", health.config.cluster)
    });
    health.problems.replace(Kind::Bootstrap, own(details));

    let caller = health.bootstrap.called_by_other(view.fence.cluster);
    let details = caller.map(|address| format!("it has a node at {address}"));
    health.problems.replace(Kind::OlderCluster, own(details));
}

/// Checks why this node is in neither the current nor the next ring: it has not joined yet, or is
/// leaving.
fn outside_the_rings(health: &HealthChecks, view: &View, is_outside: bool) {
    let gossip = health.cluster.gossip();
    let status = gossip.with(|gossip| gossip.local().profile.status);
    let is_leaving = matches!(status, Status::Leaving | Status::Left);

    let waiting = gossip.with(|gossip| former_selves::waiting(gossip, view, &health.config));
    // A member of the ring, the *former self*, had this node's address, and keeps it from joining.
    let held = waiting.and_then(|waiting| Some((waiting.former_self, waiting.obstacle?)));
    let joining = (is_outside && !is_leaving && held.is_none()).then_some("");
    health.problems.replace(Kind::AddressTaken, held);
    health.problems.replace(Kind::Joining, own(joining));

    let leaving = (is_outside && is_leaving).then(|| {
        let mut targets = health.hints.targets();
        gossip.with(|gossip| targets.retain(|id| !gossip.is_live(*id)));
        match health.cluster.names(targets).as_str() {
            "" => String::new(),
            names => format!("hints for {names} wait"),
        }
    });
    health.problems.replace(Kind::Leaving, own(leaving));
}

/// Describes the partitions that are left to refill, and names their owners that are down.
fn refill(health: &HealthChecks, view: &View, left: &BTreeSet<PartitionId>) -> String {
    let owners = left.iter().flat_map(|id| view.current.owners_of(*id));
    let down: BTreeSet<NodeId> = owners
        .copied()
        .filter(|id| *id != view.me && !view.live.contains(id))
        .collect();

    let count = counted(left.len(), "is", "are");
    match health.cluster.names(down).as_str() {
        "" => format!("{count} left"),
        names => format!("{count} left; replicas that are down: {names}"),
    }
}

/// Returns the settings of this node that conflict with the cluster's. One with the default value
/// is left out, since it may not have been set at all.
fn unheeded(config: &NodeConfig, view: &View) -> Vec<(&'static str, String)> {
    let usual = NodeConfig::default();
    let ring = &view.current;
    let partitions = ring.partitions() as usize;
    let replicas = ring.replication_factor();

    let fixed = [
        (
            "partitions",
            config.partitions as usize,
            usual.partitions as usize,
            partitions,
        ),
        ("replicas", config.replicas, usual.replicas, replicas),
    ];
    let fixed = fixed.into_iter();
    let fixed = fixed.filter(|(_, given, usual, has)| given != usual && given != has);
    let fixed =
        fixed.map(|(key, given, _, has)| (key, format!("is {given}, but the cluster has {has}")));

    let quorums = [
        ("read-quorum", config.read_quorum),
        ("write-quorum", config.write_quorum),
    ];
    let quorums = quorums.into_iter().filter(|(_, given)| *given > replicas);
    let quorums = quorums.map(|(key, given)| {
        let replicas = counted(replicas, "replica", "replicas");
        (key, format!("is {given}, but the cluster has {replicas}"))
    });
    fixed.chain(quorums).collect()
}

/// Checks whether a member has reported that most owners of registers have lost their disks.
fn linearizable_loss(health: &HealthChecks) {
    let Some(nodes) = majority_loss::unaccepted(&health.metadata) else {
        return health.problems.clear(Kind::LinearizableLoss, "");
    };

    let names = health.cluster.names(nodes);
    health.problems.set(Kind::LinearizableLoss, "", names);
}

/// Checks whether the catalog is nine tenths full.
fn catalog_space(health: &HealthChecks) {
    let keyspaces = KEYSPACES_MAX / 10 * 9;
    let tokens = TOKENS_MAX / 10 * 9;
    let table = health.keyspaces.table();
    let now_s = health.clock.machine_ms() / 1_000;
    let scarce = [
        (
            "keyspaces",
            keyspaces,
            KEYSPACES_MAX,
            table.by_name.len() >= keyspaces && table.created().count() >= keyspaces,
        ),
        (
            "tokens",
            tokens,
            TOKENS_MAX,
            health.metadata.tokens.are_at_least(tokens, now_s),
        ),
    ];
    let scarce = scarce.into_iter().filter(|(.., is_scarce)| *is_scarce);
    let scarce =
        scarce.map(|(what, count, limit, _)| (what, format!("at least {count} of {limit}")));
    health.problems.replace(Kind::CatalogRoom, scarce);
}

/// Checks whether the store can be written and read.
fn store(health: &HealthChecks) {
    let store = &health.store;
    let probe = &health.probe;
    let problems = &health.problems;
    let stalled = probe.stalled();
    let mut failure = stalled.map(|took| format!("a write has taken {} s", took.as_secs()));
    let mut full = store.is_full().then(String::new);
    let no_space = store.engine().check_free_space().err();
    match no_space.or_else(|| probe.write_failure(store)) {
        Some(Error::DiskFull { reason, .. } | Error::Unsynced { reason }) => {
            full = Some(reason.to_string());
        }
        // A failed sync has its own kind. A closed store belongs to a node that is stopping.
        None | Some(Error::Poisoned { .. } | Error::Closed) => {}
        Some(other) => failure = Some(other.to_string()),
    }
    problems.replace(Kind::DiskFull, own(full));
    problems.replace(Kind::DiskFailed, own(store.poison()));
    problems.replace(Kind::Writes, own(failure));
    problems.replace(Kind::Reads, own(probe.read_failure()));
    problems.replace(Kind::DataDir, own(health.config.derived.misplaced.as_ref()));
}

/// Checks counters of the store that have grown recently.
fn counts(health: &HealthChecks, view: &View) {
    let counters = health.store.counters();
    let interval = health
        .cluster
        .gossip()
        .with(|gossip| gossip.config().interval);
    let has_grown = |kind, count| {
        health
            .growth
            .has_grown(kind, count, interval * GROWTH_WINDOW)
    };

    let damaged = counters.damaged_records;
    let damage = has_grown(Kind::Damage, damaged).then(|| counted(damaged, "time", "times"));
    // Damage to the only copies is reported as `Kind::Lost` instead, which ends once the keys are
    // written or deleted.
    let is_told = health.has_lost_keys.load(Ordering::Relaxed) && lost::has_only_copies(view);
    let damage = damage.filter(|_| !is_told);
    health.problems.replace(Kind::Damage, own(damage));

    let soft = health.store.options().sibling_limit_soft as u64;
    let most = counters.siblings_max;
    let refused = counters.siblings_refused;
    let beyond = if most >= soft { most } else { 0 };
    let siblings = has_grown(Kind::Siblings, beyond + refused).then(|| {
        let refused = counted(refused, "write was", "writes were");
        format!("a key has had {most}, `siblings-soft` is {soft}; {refused} refused")
    });
    health.problems.replace(Kind::Siblings, own(siblings));
}

/// Checks the other nodes, and what waits for them.
fn others(health: &HealthChecks, view: &View) {
    // If the seeds resolve only to this node, no answer is to be expected from them.
    let is_listed_alone = health.seeds.others().is_ok_and(|others| others.is_empty());
    let other_seeds: &[String] = match is_listed_alone {
        true => &[],
        false => &health.config.seeds,
    };

    let gossip = health.cluster.gossip();
    let (seeds, unreached, down, id_conflicts, blockers, pending) = gossip.with(|gossip| {
        (
            silent_seeds(gossip, other_seeds),
            unreached(gossip),
            changes::without_vacancies(gossip, down(gossip, view)),
            id_conflicts(gossip),
            changes::blockers(gossip, view),
            changes::pending(gossip, health.config.audience()),
        )
    });

    // Without clients, only gossip shows that this node cannot call another.
    for (node, _) in &unreached {
        health.cluster.suspect(*node);
    }

    // Only the command line removes a whole site.
    let silent_site = |id| match health.config.audience() {
        Audience::Operator => silent_site(view, &down, id),
        Audience::Host => String::new(),
    };

    let problems = &health.problems;
    problems.replace(Kind::Seeds, seeds);
    problems.replace(Kind::Unreached, unreached);
    problems.replace(Kind::Down, down.iter().map(|id| (id, silent_site(*id))));
    problems.replace(Kind::IdConflict, id_conflicts);
    problems.replace(
        Kind::Displaced,
        gossip.with(|gossip| displaced(gossip, view)),
    );
    let with_site = |(id, reason): (NodeId, String)| match silent_site(id).as_str() {
        "" => (id, reason),
        warning => (id, warning.to_owned()),
    };
    problems.replace(Kind::Change, blockers.into_iter().map(with_site));
    problems.replace(Kind::Pending, pending);
    problems.replace(Kind::Deletes, health.delays.get());

    let hints = &health.hints;
    let ranges = hints.targets().into_iter().filter_map(|target| {
        let ranges = hints.slices(target);
        (ranges > 0).then(|| (target, counted(ranges, "range", "ranges")))
    });
    problems.replace(Kind::HintRanges, ranges);
}

/// Returns the seeds that do not answer, if this node has not met any other.
fn silent_seeds(gossip: &Gossip, seeds: &[String]) -> Vec<(String, String)> {
    if gossip.live_count() > 1 {
        return Vec::new();
    }
    let silent = |seed: &String| Some((seed.clone(), failure_at(gossip, seed)?));
    seeds.iter().filter_map(silent).collect()
}

/// Returns nodes whose heartbeats arrive but which do not answer at their address.
fn unreached(gossip: &Gossip) -> Vec<(NodeId, String)> {
    let silent = |state: &NodeState| {
        let address = &state.profile.address;
        let reason = failure_at(gossip, address).filter(|_| reach::is_heard(gossip, state.id))?;
        Some((state.id, format!("{address}: {reason}")))
    };
    gossip.members().filter_map(silent).collect()
}

fn failure_at(gossip: &Gossip, address: &str) -> Option<String> {
    match gossip.contact_at(address)? {
        Contact::Failed { reason } => Some(reason.clone()),
        _ => None,
    }
}

/// Warns if a node is down together with all others of its zone. They may only be cut off.
fn silent_site(view: &View, down: &[NodeId], node: NodeId) -> String {
    let Some(zone) = view.zone_of(node) else {
        return String::new();
    };

    let members = view.current.members().iter();
    let site = Vec::from_iter(members.filter(|member| member.zone == *zone));
    match site.len() > 1 && site.iter().all(|member| down.contains(&member.id)) {
        true => format!(
            "all of zone {zone} is silent: first check the link to it; if the whole zone is lost, \
             use `{}`",
            command!("dynamokv remove --lost-zone {}", zone)
        ),
        false => String::new(),
    }
}

fn down(gossip: &Gossip, view: &View) -> Vec<NodeId> {
    let members = view.current.members().iter().map(|member| member.id);
    members
        .filter(|id| *id != view.me && !gossip.is_live(*id))
        .collect()
}

/// Returns nodes whose id is claimed by another node.
fn id_conflicts(gossip: &Gossip) -> Vec<(NodeId, String)> {
    let claims = gossip.conflicts(gossip.config().interval * CONFLICT_WINDOW);
    let claims = claims.map(|(id, other)| {
        let known = gossip.address_of(id).unwrap_or("an unknown address");
        (id, format!("one is at {known}, one at {other}"))
    });
    claims.collect()
}

/// Returns members that are down while a node other than their replacement has their address.
fn displaced(gossip: &Gossip, view: &View) -> Vec<(NodeId, String)> {
    let down = down(gossip, view);
    if down.is_empty() {
        return Vec::new();
    }

    let live = gossip.members().filter(|state| gossip.is_live(state.id));
    let at: BTreeMap<&str, &NodeState> = live
        .map(|state| (state.profile.address.as_str(), state))
        .collect();

    // The memory also has the members that this node has not met since its start.
    let known = gossip.memory();
    let displaced = down.into_iter().filter_map(|id| {
        let address = known.get(&id)?.address.as_str();
        let other = at.get(address)?;

        // A replacement may use the address. Until it has met the cluster, it gives its own id as
        // the one that it replaces.
        let replaced = other.replaces();
        let is_replacement = replaced == Some(id) || replaced == Some(other.id);
        (!is_replacement).then(|| (id, format!("{} at {address}", other.id)))
    });
    displaced.collect()
}

/// Counters that have grown recently.
#[derive(Debug, Default)]
pub(crate) struct RecentGrowth(Mutex<BTreeMap<Kind, (u64, Option<Instant>)>>);

impl RecentGrowth {
    /// Returns whether the counter has grown within this time.
    fn has_grown(&self, kind: Kind, count: u64, within: Duration) -> bool {
        let mut known = self.0.lock();
        let (last, grown) = known.entry(kind).or_default();
        if count > *last {
            *last = count;
            *grown = Some(Instant::now());
        }
        grown.is_some_and(|at| at.elapsed() < within)
    }
}
