//! One run: the cluster forms, works under faults, and comes to rest.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dynamokv::Parts;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::admin::create;
use crate::applications::{APPLICATIONS, Applications};
use crate::crdts::carts::{self, Carts};
use crate::crdts::{self, Crdts};
use crate::creations::Creations;
use crate::end::{End, HighWater};
use crate::expiry::Expiring;
use crate::filling::Filling;
use crate::history::Key;
use crate::incarnations::Incarnations;
use crate::invariants::{self, Violation, keys_are_indexed, no_stray_copies};
use crate::kv::Kv;
use crate::last_writer::LastWriter;
use crate::nemesis::Nemesis;
use crate::network::Place;
use crate::orders::Orders;
use crate::phone::Phone;
use crate::plan::{Fault, Plan};
use crate::ranges::Ranges;
use crate::record::Record;
use crate::registers::{self, Registers};
use crate::watchers::{self, Watchers};
use crate::workload::Client;
use crate::world::World;
use crate::{dead_ends, migration, panics, sites};

/// What came of a run.
#[derive(Debug, Clone)]
pub struct Report {
    /// What was run.
    pub plan: Plan,
    /// The first promise that was broken.
    pub violation: Option<Violation>,
    /// One number for all events.
    pub digest: u64,
    /// How many events there were.
    pub events: u64,
    /// Virtual time that passed.
    pub virtual_time: Duration,
    /// What was counted, faults by their kind among it.
    pub counts: BTreeMap<String, u64>,
    /// The events, where they were asked for.
    pub trace: Vec<String>,
}

/// Runs a plan in this thread and in virtual time. Without a trace, the run may end early once a
/// promise is broken.
///
/// # Panics
/// Where the runtime cannot be made, or where the nodes panic.
pub fn run(plan: Plan, keep_trace: bool) -> Report {
    in_virtual_time(plan, keep_trace, play)
}

/// Makes the world of a plan, and plays it on a runtime of its own.
#[allow(clippy::expect_used)]
pub(crate) fn in_virtual_time(
    plan: Plan,
    keep_trace: bool,
    play: impl AsyncFnOnce(&Arc<World>) -> Report,
) -> Report {
    panics::watch();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime of one thread needs nothing that could be missing");
    let report = runtime.block_on(async {
        let world = World::new(plan, keep_trace);
        let report = play(&world).await;
        world.end();
        report
    });
    drop(runtime);
    report
}

/// The clients that check their own keyspaces.
struct Beside {
    applications: Applications,
    carts: Carts,
    crdts: Crdts,
    expiring: Expiring,
    incarnations: Incarnations,
    creations: Creations,
    last_writer: LastWriter,
    orders: Orders,
    ranges: Ranges,
    registers: Registers,
    watchers: Watchers,
}

async fn play(world: &Arc<World>) -> Report {
    let formed = form(world).await;
    let mut end = match formed {
        Ok(()) => {
            let mut nemesis = Nemesis::new(world);
            let create = async |name: &str, settings: &str| create(world, name, settings).await;
            let mut beside = Beside {
                crdts: Crdts::new(world.record(), Arc::clone(world) as _),
                expiring: Expiring::new(world),
                incarnations: Incarnations::new(world),
                creations: Creations::new(world),
                orders: Orders::new(world),
                ranges: Ranges::new(world),
                registers: Registers::new(world.record(), Arc::clone(world) as _, create).await,
                last_writer: LastWriter::new(world).await,
                applications: Applications::new(world).await,
                carts: Carts::new(world).await,
                watchers: Watchers::new(world),
            };
            work(world, &mut nemesis, &mut beside).await;
            if world.is_decided() {
                return conclude(world.record(), &world.end_state());
            }
            settle(world, &mut nemesis, &mut beside).await
        }
        Err(reason) => End {
            unsettled: reason,
            ..End::default()
        },
    };

    if world.plan().grace.is_some() {
        // Owners delete a tombstone at different moments, which is no difference between replicas.
        end.forget_tombstones();
    }
    conclude(world.record(), &end)
}

/// Checks what was recorded and how the cluster stands in the end.
pub(crate) fn conclude(record: &Record, end: &End) -> Report {
    let history = record.history(std::mem::take);
    for node in end.nodes.values() {
        for (key, state) in &node.copies {
            if let Ok(key) = key.object_key() {
                record.see(&key, state);
            }
        }
    }

    for limit in record.plan().limits() {
        record.excuses(limit, true);
    }
    invariants::tally(&history, end, record);
    let mut counts = record.counts();
    counts.extend(record.tally.lock().counts());

    let violation = record
        .broken()
        .or_else(|| invariants::check(&history, end).err());
    record.note(EVERYBODY, format_args!("the end: {:?}", fingerprint(end)));
    report(record, violation, counts)
}

/// Returns the report of a run. A panic of a node comes before any other violation.
pub(crate) fn report(
    record: &Record,
    violation: Option<Violation>,
    counts: BTreeMap<String, u64>,
) -> Report {
    Report {
        plan: record.plan().clone(),
        violation: panics::noticed().or(violation),
        digest: record.trace(|trace| trace.digest()),
        events: record.trace(|trace| trace.events()),
        virtual_time: record.now(),
        counts,
        trace: record.trace(|trace| trace.lines().to_vec()),
    }
}

/// The first node founds the cluster, the others join it.
pub(crate) async fn form(world: &Arc<World>) -> Result<(), Vec<String>> {
    for place in world.occupied() {
        world.start(place).map_err(|reason| vec![reason])?;
    }
    await_rest(world, FORMING_MAX).await?;

    if world.plan().has(Fault::Upgrade)
        && let Err(story) = migration::play(world).await
    {
        world.violate(migration::NAME, story.clone());
        return Err(vec![story]);
    }
    if world.plan().has(Fault::Watches) && !create(world, watchers::KEYSPACE, "").await {
        return Err(vec![format!("{} is not created", watchers::KEYSPACE)]);
    }
    sites::create_keyspaces(world)
        .await
        .map_err(|reason| vec![reason])
}

/// The safety phase: clients work while things go wrong.
async fn work(world: &Arc<World>, nemesis: &mut Nemesis, beside: &mut Beside) {
    let plan = world.plan();
    if plan.has(Fault::Delay) {
        world.network(|network| network.weather().stalls = STALLS_PER_MILLE);
    }

    let mut clients = JoinSet::new();
    for number in 0..plan.clients {
        let share = (plan.operations + number) / plan.clients;
        clients.spawn(client(world, number as u32).work(share));
    }

    let gauge = async {
        while !world.is_decided() {
            for _ in 0..GAUGINGS {
                sleep(GAUGING).await;
                world.measure_nodes();
                world.look_at_steps();
                world.look_at_outcomes();
                world.look_at_owners();
                world.observe();
            }
            world.look_at_disks();
        }
    };

    let faults = async {
        nemesis.keep_members_away().await;
        tokio::select! {
            biased;
            () = async { while clients.join_next().await.is_some() {} } => {}
            () = nemesis.rage() => {}
        }
    };

    tokio::select! {
        biased;
        () = faults => {}
        () = beside.expiring.work() => {}
        () = beside.registers.work(Phone::new(Arc::clone(world), registers::CLIENT)) => {}
        () = beside.incarnations.work() => {}
        () = beside.creations.work() => {}
        () = beside.orders.work() => {}
        () = beside.ranges.work() => {}
        () = beside.crdts.work(Phone::new(Arc::clone(world), crdts::CLIENT)) => {}
        () = beside.carts.work() => {}
        () = beside.last_writer.work() => {}
        () = beside.applications.work() => {}
        () = beside.watchers.work() => {}
        () = crate::backups::work(world) => {}
        () = gauge => {}
        () = sleep(WORK_MAX) => {
            let story = format!("a client or the operator still waits after {WORK_MAX:?}");
            world.violate("calls_end", story);
        }
    }

    // The last requests may have used a newer ring than the last gauging has seen.
    world.measure_nodes();
}

pub(crate) fn client(world: &Arc<World>, number: u32) -> Client<Phone> {
    let phone = Phone::new(Arc::clone(world), number);
    Client::new(world.record(), number, phone).in_world(world)
}

/// The liveness phase: no more faults; everything must come to rest, and every request be answered.
async fn settle(world: &Arc<World>, nemesis: &mut Nemesis, beside: &mut Beside) -> End {
    let began = world.now();
    let mended = timeout(SETTLING_MAX, nemesis.mend()).await.is_ok();
    let left = (began + SETTLING_MAX).saturating_sub(world.now());
    let rested = tokio::select! {
        biased;
        rested = await_rest(world, left.max(GAUGING)) => rested,
        never = nemesis.keep_tending() => never,
    };
    let settled_after = world.now() - began;
    world.look_at_outcomes();

    // The further clients check their own keyspaces.
    beside.applications.end().await;
    if rested.is_ok() {
        // Before the next checks move the clocks.
        beside.carts.end().await;
    }
    beside.expiring.end().await;
    let phone = Phone::new(Arc::clone(world), registers::CLIENT);
    beside.registers.end(phone, world.occupied()).await;
    beside.orders.end().await;
    beside.incarnations.end().await;
    beside.creations.end().await;
    if rested.is_ok() {
        let phone = Phone::new(Arc::clone(world), crdts::CLIENT);
        beside.crdts.end(phone, &world.occupied()).await;
        beside.watchers.end().await;
    }
    beside.ranges.end().await;
    beside.last_writer.end().await;

    // Merging the heavy key and filling the disks need a cluster without faults.
    let merged = merge(world).await;
    let emptied = match Filling::new(world).filter(|_| rested.is_ok()) {
        Some(filling) => fill(world, nemesis, filling).await,
        None => Ok(()),
    };

    if rested.is_ok() {
        world.keep(no_stray_copies::check(world).await);
        world.keep(keys_are_indexed::check(world).await);
    }

    // Each key must be readable, and no work may be left.
    let mut failed_probes = probe(world, client(world, READER), &world.occupied()).await;
    failed_probes.extend(merged.err());
    let tasks_left = tasks_left(world).await;
    operations_ended(world).await;

    let mut end = world.end_state();
    match rested.and(emptied) {
        Ok(()) if mended => end.settled_after = Some(settled_after),
        Ok(()) => end.unsettled.push("the replacement of a node".to_owned()),
        Err(reasons) => end.unsettled = reasons,
    }
    end.failed_probes = failed_probes;
    end.tasks_left = tasks_left;
    end.high_water = high_water(world);

    // These scenarios check themselves. They may lose sites, which the history does not expect.
    if end.settled_after.is_some() {
        let has_played = tokio::select! {
            biased;
            has_played = dead_ends::play_one(world) => has_played,
            never = nemesis.keep_tending() => never,
        };
        if !has_played {
            crdts::reuse::play(world).await;
        }
    }
    end
}

pub(crate) async fn await_rest(world: &Arc<World>, timeout: Duration) -> Result<(), Vec<String>> {
    let deadline = world.now() + timeout;
    loop {
        match world.at_rest() {
            Ok(()) => {
                world.note(EVERYBODY, format_args!("at rest"));
                return Ok(());
            }
            Err(reasons) if world.now() >= deadline => {
                world.note(EVERYBODY, format_args!("not at rest: {reasons:?}"));
                return Err(reasons);
            }
            Err(_) => sleep(GAUGING).await,
        }
    }
}

/// Fills the disks, and waits for rest after that.
async fn fill(
    world: &Arc<World>,
    nemesis: &mut Nemesis,
    filling: Filling,
) -> Result<(), Vec<String>> {
    let filled = async {
        filling.fill_twice().await;
        await_rest(world, SETTLING_MAX).await
    };
    tokio::select! {
        biased;
        rested = filled => rested,
        never = nemesis.keep_tending() => never,
    }
}

/// Merges all values of the heavy key, and waits until the replicas agree on the result.
async fn merge(world: &Arc<World>) -> Result<(), String> {
    let key = world.plan().heavy_key();
    let written = key.filter(|key| world.history(|history| history.writes_to(*key).count() > 0));
    let (Some(key), Some(place)) = (written, world.occupied().first().copied()) else {
        return Ok(());
    };
    if !client(world, MERGER).merge(key, place).await {
        return Err(format!("{key} could not be merged through n{place}"));
    }
    let rested = await_rest(world, ENDING_MAX).await;
    rested.map_err(|reasons| format!("no rest after a merge: {}", reasons.join(", ")))
}

/// Reads every key through some node, strictly and from all replicas; says which could not be read.
pub(crate) async fn probe(
    record: &Record,
    mut reader: Client<impl Kv>,
    places: &[usize],
) -> Vec<String> {
    let keys: Vec<Key> = record.history(|history| history.keys().collect());
    let mut failed = Vec::new();
    for (key, place) in keys.into_iter().zip(places.iter().copied().cycle()) {
        if !reader.probe(key, place, record.plan().replicas).await {
            failed.push(format!("{key} could not be read through n{place}"));
        }
    }
    failed
}

/// Returns the number of leaked tasks. Gossip exchanges come and go, so the least of many samples
/// counts.
async fn tasks_left(world: &World) -> usize {
    // Between far sites, some exchange is always under way.
    world.network(|network| network.set_sites(None));

    let deadline = world.now() + ENDING_MAX;
    let mut least = usize::MAX;
    while least > 0 && world.now() < deadline {
        let alive = tokio::runtime::Handle::current()
            .metrics()
            .num_alive_tasks();
        let known: usize = (0..world.places())
            .filter_map(|place| world.host(place, |host| host.tasks()))
            .sum();
        least = least.min(alive.saturating_sub(known));
        sleep(BETWEEN_LOOKS).await;
    }
    least
}

/// Waits for a moment at which no node coordinates an operation. Even idle nodes confirm tombstones
/// now and then.
async fn operations_ended(world: &World) {
    let deadline = world.now() + ENDING_MAX;
    let operations = |place: &usize| {
        world.host(*place, |host| {
            host.parts().map_or(0, |parts| parts.operations())
        })
    };
    while world.running().iter().map(operations).sum::<usize>() > 0 && world.now() < deadline {
        sleep(BETWEEN_LOOKS).await;
    }
}

/// Looks at what must be bounded on a node.
pub(crate) fn measure(record: &Record, parts: &Parts) {
    // Reads use the next ring, and its N, before that ring is current.
    let view = parts.view();
    for ring in [&*view.current, view.read_ring()] {
        record.count_max(COPIES, ring.replication_factor() as u64);
    }

    record.count_max(OPERATIONS, parts.operations() as u64);
    record.count_max(HINTS, parts.hints().unwrap_or_default());
    let counters = parts.store().counters();
    record.count_max(SIBLINGS, counters.siblings_max);
    record.count_max(CONTEXT, counters.context_entries_max);
    record.see_view(parts.id(), &parts.gossip().with(|gossip| gossip.snapshot()));
}

pub(crate) fn high_water(record: &Record) -> Vec<HighWater> {
    let plan = record.plan();
    let clients = plan.clients as u64 + u64::from(plan.has(Fault::AbsentMember));
    let keyspaces = if plan.has_named_quorums() { 3 } else { 1 };
    let keys = keyspaces * u64::from(plan.keys) + u64::from(plan.heavy_key().is_some());
    let places = record.places() as u64;
    let counts = record.counts();
    let of = |what: &'static str, bound: u64| HighWater {
        what,
        seen: counts.get(what).copied().unwrap_or_default(),
        bound,
    };
    let further_keys = counts.get(FURTHER_KEYS).copied().unwrap_or_default();
    let writes = (plan.operations + plan.cut_off_operations()) as u64;
    let ranges = u64::from(plan.has(Fault::Ranges));
    let deleted_items = counts.get(DELETED_ITEMS).copied().unwrap_or_default();
    let crdts = u64::from(plan.has(Fault::Crdts)) * crdts::CLIENTS as u64;
    let carts = u64::from(plan.has(Fault::KeyExpiry)) * carts::CLIENTS as u64;
    let watchers = u64::from(plan.has(Fault::Watches));
    let of_backups = u64::from(plan.has(Fault::Backups));
    let applications = u64::from(plan.has(Fault::Applications)) * u64::from(APPLICATIONS);
    vec![
        // Each attempt of a request may leave repairs or late copies running until its deadline.
        // So may each item in the delete of a range.
        of(
            OPERATIONS,
            (clients + applications + crdts + carts + watchers + ranges) * OPERATIONS_A_CLIENT
                + deleted_items
                + of_backups,
        ),
        // Markers fold by key: one for each target at most, removed nodes among them.
        of(HINTS, (keys + further_keys) * places * 2),
        of(SIBLINGS, writes.min(SIBLINGS_HARD)),
        of(CONTEXT, writes),
    ]
}

/// What the trace tells of the end.
fn fingerprint(end: &End) -> Vec<String> {
    end.nodes
        .iter()
        .flat_map(|(id, node)| {
            node.copies
                .iter()
                .map(move |(key, state)| format!("{id} {key} {}", state.context()))
        })
        .collect()
}

/// The place of events that concern the whole cluster.
const EVERYBODY: Place = Place::Everybody;
const STALLS_PER_MILLE: u32 = 200;
const FORMING_MAX: Duration = Duration::from_secs(120);
/// The bound of virtual time within which the clients must have made all their calls.
const WORK_MAX: Duration = Duration::from_secs(1_800);
/// The bound of virtual time within which everything must be at rest after the last fault.
pub const SETTLING_MAX: Duration = Duration::from_secs(120);
pub(crate) const GAUGING: Duration = Duration::from_millis(250);
/// Gaugings between two looks at all disks.
const GAUGINGS: usize = 2;
/// The longest deadline of background work, also of that which a crashed node has left.
pub(crate) const ENDING_MAX: Duration = Duration::from_secs(30);
const BETWEEN_LOOKS: Duration = Duration::from_millis(7);
/// The number of the client that reads everything in the end.
pub(crate) const READER: u32 = 999;
/// That of the client that merges what others have left to be merged.
const MERGER: u32 = 998;
/// N changes during a run.
pub(crate) const COPIES: &str = "most copies of a key";
/// Keys that expire or are dropped, which the plan does not count.
pub(crate) const FURTHER_KEYS: &str = "further keys";
pub(crate) const DELETED_ITEMS: &str = "most items in the delete of a range";
const OPERATIONS: &str = "most operations under way on a node";
const HINTS: &str = "most hints on a node";
const SIBLINGS: &str = "most siblings of a key";
const CONTEXT: &str = "most entries of a context";
const OPERATIONS_A_CLIENT: u64 = 40;
const SIBLINGS_HARD: u64 = 256;
