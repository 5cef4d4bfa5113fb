//! A place of the cluster: a disk, and the node that runs on it for a while.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use dynamokv::coordinator::WallClock;
use dynamokv::gossip::Status;
use dynamokv::ring::NodeId;
use dynamokv::storage::{Engine, State, SyncMode};
use dynamokv::{
    DurabilityMode, EngineKind, Environment, Error, NodeConfig, Parts, Resolver, Restore,
    restore_on,
};
use tokio::task::JoinSet;

use crate::dice::Dice;
use crate::disk::{Crash, Disk, Harm, Plug};
use crate::down::Down;
use crate::foreign::ForeignNode;
use crate::history::{HELD_FOR, Key};
use crate::network::Place;
use crate::plan::{Durability, Fault, Plan};
use crate::standstill::Standstill;
use crate::transport::Wires;
use crate::world::World;

/// One place. The disk outlives the nodes that run on it.
pub struct Host {
    place: usize,
    pub(crate) config: NodeConfig,
    /// Resolves the name of a [platform](crate::platform), if the node runs on one.
    pub(crate) resolver: Option<Resolver>,
    disk: Disk,
    /// The present faults that [impair](Fault::impairs_a_disk) the disk.
    pub(crate) disk_faults: BTreeSet<Fault>,
    /// How many disks the place had before this one.
    life: u64,
    /// Where others reach the node.
    pub(crate) address: String,
    /// Number of fresh addresses that the place has had.
    addresses: u64,
    starts: u64,
    pub(crate) id: Option<NodeId>,
    running: Option<Running>,
    clock_skew_ms: Arc<AtomicI64>,
    /// An older copy of the disk, made while the node ran.
    pub(crate) backup: Option<Disk>,
    /// Changes when older files take the place of the disk. A block device that goes back keeps it.
    directory_identity: u128,
    /// A copy of the disk as the last clean stop left it.
    pub(crate) cold_copy: Option<Disk>,
    /// Whether the node refuses to start on this disk, because the disk is too old or damaged.
    pub(crate) turned_away: bool,
    /// Whether this is the copy of another place's node, started beside it.
    pub(crate) clone: bool,
    /// What the node said when it had to stop by itself.
    pub(crate) ended: Option<String>,
    /// Whether the cluster has heard more from this id than the disk knows: the disk is an older
    /// copy, or a clone has run.
    pub(crate) outrun: bool,
    /// Whether it is being stopped cleanly.
    pub(crate) stopping: bool,
    /// Whether no node is expected here.
    pub(crate) vacant: bool,
    /// Whether the node that is here was asked to leave.
    pub(crate) leaving: bool,
    /// How the node is [kept away](Fault::AbsentMember), if it is.
    pub(crate) away: Option<Away>,
    /// The node of another cluster that has the address while this place's own is down.
    pub(crate) foreign: Option<ForeignNode>,
}

/// The way in which a member is absent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Away {
    /// It is not started.
    Dead,
    /// It reaches only clients, and the members that are cut off with it.
    CutOff,
}

struct Running {
    parts: Arc<Parts>,
    /// Tells the callers that wait for an answer that the node went down.
    down: Down,
    standstill: Standstill,
    accepts: bool,
    /// These are aborted when the node goes down.
    tasks: JoinSet<()>,
}

impl Host {
    /// A place with an empty disk; the first one founds the cluster.
    pub fn new(plan: &Plan, place: usize) -> Self {
        Self {
            place,
            config: config(plan, place),
            resolver: None,
            disk: empty_disk(plan, place),
            disk_faults: BTreeSet::new(),
            life: 0,
            address: address(place, 0),
            addresses: 0,
            starts: 0,
            id: None,
            running: None,
            clock_skew_ms: Arc::default(),
            backup: None,
            directory_identity: 0,
            cold_copy: None,
            turned_away: false,
            clone: false,
            ended: None,
            outrun: false,
            stopping: false,
            vacant: place >= plan.nodes,
            leaving: false,
            away: None,
            foreign: None,
        }
    }

    /// The node that was here is gone for good.
    pub fn vacate(&mut self) {
        self.replace_disk(Vec::new(), None);
        self.vacant = true;
        self.foreign = None;
    }

    /// Whether the node that is here is on its way out, by its own word where it runs.
    pub fn is_leaving(&self) -> bool {
        let says = |parts: &Arc<Parts>| {
            let status = parts.gossip().with(|gossip| gossip.local().profile.status);
            matches!(status, Status::Leaving | Status::Left)
        };
        !self.vacant && self.parts().map_or(self.leaving, says)
    }

    /// Sets the seeds of the node's next start.
    pub fn set_seeds(&mut self, seeds: Vec<String>) {
        if !self.config.bootstrap {
            self.config.seeds = seeds;
        }
    }

    /// The node's parts, while it runs.
    pub fn parts(&self) -> Option<&Arc<Parts>> {
        self.running.as_ref().map(|running| &running.parts)
    }

    /// Tasks that belong to the running node.
    pub fn tasks(&mut self) -> Option<usize> {
        let running = self.running.as_mut()?;
        while running.tasks.try_join_next().is_some() {}
        Some(running.parts.tasks() + running.tasks.len())
    }

    /// Returns the running node if it accepts requests at this address.
    pub fn answers(&self, address: &str) -> Option<(Arc<Parts>, Down, Standstill)> {
        let running = self.running.as_ref()?;
        if address != self.address || !running.accepts {
            return None;
        }
        let parts = Arc::clone(&running.parts);
        Some((parts, running.down.clone(), running.standstill.clone()))
    }

    /// As [`answers`](Self::answers), for a foreign node.
    pub fn foreign_answers(&self, address: &str) -> Option<(Arc<Parts>, Down, Standstill)> {
        let foreign = self.foreign.as_ref()?;
        let parts = Arc::clone(&foreign.parts);
        (address == foreign.address && address == self.address)
            .then(|| (parts, foreign.down.clone(), Standstill::default()))
    }

    /// Which of its nodes runs here: the disk's number, and the start's.
    pub fn start_number(&self) -> (u64, u64) {
        (self.life, self.starts)
    }

    /// Where others reach the node that runs here, or did last.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Gives the node a fresh address from its next start on.
    pub fn renew_address(&mut self) {
        self.addresses += 1;
        self.address = address(self.place, self.addresses);
    }

    /// Notes that the node must stop.
    pub fn note_ended(&mut self, start: (u64, u64), reason: String) {
        if start == self.start_number() && !self.stopping {
            self.ended = Some(reason);
        }
    }

    /// Sets the wall clock right, as an operator does.
    pub fn correct_clock(&self) {
        self.clock_skew_ms.store(0, Ordering::Relaxed);
    }

    /// By how many milliseconds the wall clock is off.
    pub fn clock_skew_ms(&self) -> i64 {
        self.clock_skew_ms.load(Ordering::Relaxed)
    }

    /// Moves the wall clock.
    pub fn jump_clock(&self, by_ms: i64) {
        self.clock_skew_ms.fetch_add(by_ms, Ordering::Relaxed);
    }

    /// Copies the disk as it would be found after a power loss now.
    pub fn back_up(&mut self) {
        self.backup = Some(self.disk.copy());
    }

    /// What a snapshot of the running node would hold.
    pub fn snapshot(&mut self) -> Disk {
        self.disk.copy()
    }

    /// Restores the older copy, if there is one, as an operator does from a snapshot. One that is
    /// too old is refused, and the disk is empty then.
    pub fn restore_snapshot(&mut self, now: Duration, grace: Option<Duration>) {
        let Some(mut snapshot) = self.backup.take() else {
            return;
        };
        let now_ms = wall_clock(move || now, &self.clock_skew_ms)();
        let mut order = Restore::new("snapshot", "data", now_ms);
        if let Some(grace) = grace {
            order.grace_ms = grace.as_millis() as u64;
        }
        let engine = snapshot.plug_in();
        if engine.is_ok_and(|engine| restore_on(engine, &order).is_ok()) {
            snapshot.crash(Crash::Power { kept: usize::MAX });
            self.change_disk(snapshot);
        } else {
            self.empty_disk();
        }
        self.outrun = true;
    }

    /// The disk, and what fails on it.
    pub fn disk(&mut self) -> &mut Disk {
        &mut self.disk
    }

    /// Starts a node on the disk as it is.
    ///
    /// # Errors
    /// Why it does not start, in its words.
    pub fn start(&mut self, world: &Arc<World>, place: usize) -> Result<(), String> {
        self.starts += 1;
        self.ended = None;
        self.stopping = false;
        self.foreign = None;
        let random_seed = world.draw_seed();

        let plug = self.disk.plug_in().map_err(|error| {
            self.turned_away |= self.disk.explains(&error);
            error.to_string()
        })?;
        world.keep(self.disk.check());

        let clock = Arc::clone(world);
        let around = Environment {
            engine: Arc::clone(&plug) as Arc<dyn Engine>,
            directory_identity: Some(self.directory_identity),
            sync_mode: SyncMode::Manual,
            random_seed,
            wall_clock: wall_clock(move || clock.now(), &self.clock_skew_ms),
            address: self.address.clone(),
            resolver: self.resolver.clone(),
        };

        let down = Down::default();
        let standstill = Standstill::default();
        let life = (down.clone(), standstill.clone());
        let connect = |book| Wires::new(Arc::clone(world), place, book, life);
        let hold = |task| Box::pin(standstill.hold(task)) as _;
        let parts = Parts::start_held(&self.config, around, connect, hold).map_err(|error| {
            self.turned_away |= matches!(error, Error::OlderDisk { .. });
            if let Error::Storage(reason) | Error::DataDir { reason, .. } = &error {
                self.turned_away |= self.disk.explains(reason);
            }
            let reason = error.to_string();
            // The operator treats this like a node that learns of its removal while it runs.
            self.ended = matches!(error, Error::Removed).then(|| reason.clone());
            reason
        })?;
        let parts = Arc::new(parts);
        self.id = Some(parts.id());

        // These tasks end with the process: its syncs, and the watchers of its end.
        let mut tasks = JoinSet::new();
        let clock = Arc::clone(world);
        let syncing = Arc::clone(&plug);
        let store = Arc::clone(parts.store());
        let sync = async move { syncing.keep_synced(&store, || clock.sync_time(place)).await };
        tasks.spawn(standstill.hold(sync));
        tasks.spawn(watch_end(
            Arc::clone(world),
            place,
            self.start_number(),
            Arc::clone(&parts),
        ));
        tasks.spawn(watch_power(
            Arc::clone(world),
            place,
            self.start_number(),
            Arc::clone(&plug),
        ));

        self.running = Some(Running {
            parts,
            down,
            standstill,
            accepts: true,
            tasks,
        });
        Ok(())
    }

    /// The process stands still for so long.
    pub fn suspend(&mut self, time: Duration) {
        if let Some(running) = &mut self.running {
            let standstill = running.standstill.clone();
            standstill.begin();
            running.tasks.spawn(async move {
                tokio::time::sleep(time).await;
                standstill.end();
            });
        }
    }

    /// The process goes on, if it stands still.
    pub fn go_on(&self) {
        if let Some(running) = &self.running {
            running.standstill.end();
        }
    }

    /// What holds up the work of the process while that stands still.
    pub fn standstill(&self) -> Option<&Standstill> {
        self.running.as_ref().map(|running| &running.standstill)
    }

    /// Whether the process stands still.
    pub fn is_suspended(&self) -> bool {
        self.standstill().is_some_and(Standstill::is_on)
    }

    /// Ends the node without warning.
    pub fn crash(&mut self, crash: Crash) {
        let Some(running) = self.running.take() else {
            return;
        };
        running.down.set();
        running.standstill.end();
        let store = Arc::clone(running.parts.store());
        self.disk.crash(crash);
        // Nothing syncs for a dead process, so its remaining tasks would wait for ever on an open
        // store.
        let _ = store.close();
    }

    /// See [`Disk::safe_copies`]. The copy of another node has none: it will be thrown away.
    pub fn safe_copies(&mut self, keys: &[Key], power_may_go: bool) -> BTreeMap<Key, State> {
        if self.clone {
            return BTreeMap::new();
        }
        self.disk.safe_copies(keys, power_may_go)
    }

    /// Changes a bit of a record on the disk; whether there was one.
    pub fn damage_record(&mut self, dice: &mut Dice) -> bool {
        self.disk.damage_record(dice).unwrap_or(false)
    }

    /// Kills the node and damages one of its files. Returns what was done.
    pub fn lose_file(&mut self, harm: Harm) -> Option<String> {
        // After a power loss, an engine need not know how far it had synced in its last moments.
        self.crash(Crash::Process);
        self.keep_id();
        self.outrun = true;
        self.disk.lose_file(harm)
    }

    /// Whether the node is being stopped cleanly.
    pub fn is_stopping(&self) -> bool {
        self.stopping && self.running.is_some()
    }

    /// Takes no more requests, in view of a clean stop.
    pub fn close_door(&mut self) {
        if let Some(running) = &mut self.running {
            running.accepts = false;
        }
    }

    /// Throws the disk away: the next node here is a new one, at a new address, and may take the
    /// place of a dead one.
    pub fn replace_disk(&mut self, seeds: Vec<String>, replace: Option<NodeId>) {
        let empty = self.disk.another();
        self.change_disk(empty);
        self.backup = None;
        self.cold_copy = None;
        self.vacant = false;
        self.leaving = false;
        self.id = None;
        self.clone = false;
        self.renew_address();
        self.config.id = None;
        self.config.weight = NodeConfig::default().weight;
        self.config.replace = replace.map(|dead| dead.to_string());
        self.config.bootstrap = false;
        self.config.seeds = seeds;
    }

    /// Throws the disk away, and keeps the address and the settings of a platform.
    pub fn replace_volume(&mut self, seeds: Vec<String>) {
        let address = self.address.clone();
        self.replace_disk(seeds, None);
        self.address = address;
        self.config.replace = Some("former-self".to_owned());
    }

    fn change_disk(&mut self, disk: Disk) {
        self.disk = disk;
        self.life += 1;
        self.outrun = false;
        self.turned_away = false;
    }

    /// Puts the older copy, if there is one, in the place of the disk.
    pub fn restore_backup(&mut self) {
        if let Some(backup) = self.backup.take() {
            self.disk = backup;
            self.outrun = true;
            self.directory_identity += u128::from(!self.config.require_catch_up);
        }
    }

    /// Keeps a copy of the disk, which a clean stop has just left.
    pub fn copy_cold(&mut self) {
        self.cold_copy = Some(self.disk.copy());
    }

    /// Puts that copy in the place of the disk: the same node goes on with what it knew then.
    pub fn roll_back(&mut self) {
        if let Some(copy) = self.cold_copy.take() {
            self.change_disk(copy);
            self.outrun = true;
        }
    }

    /// Empties the disk under a node whose id stands in its configuration.
    pub fn empty_disk(&mut self) {
        self.keep_id();
        let empty = self.disk.another();
        self.change_disk(empty);
        self.outrun = true;
    }

    /// Puts the id of the node into its configuration, since the disk may lose it.
    fn keep_id(&mut self) {
        self.config.id = self.id.map(|id| id.to_string());
        self.config.bootstrap = false;
    }

    /// Notes that a node has ended for good. If it was a clone of this one, the cluster may know
    /// more of their id than this disk does.
    pub fn note_end_of(&mut self, node: NodeId) {
        self.outrun |= self.id == Some(node);
    }

    /// A further copy of the copy from an earlier clean stop.
    pub fn duplicate_cold_copy(&mut self) -> Option<Disk> {
        self.cold_copy.as_mut().map(Disk::copy)
    }

    /// A copy of another node's disk is here, whose node is to run beside the original.
    pub fn become_clone(&mut self, disk: Disk, seeds: Vec<String>) {
        self.replace_disk(seeds, None);
        self.disk = disk;
        self.clone = true;
    }
}

/// What the node at a place is told; the first one founds the cluster.
pub(crate) fn config(plan: &Plan, place: usize) -> NodeConfig {
    let mut config = NodeConfig::default();
    config.engine = EngineKind::Memory;
    config.durability = match plan.durability {
        Durability::Sync => DurabilityMode::Sync,
        Durability::Interval => DurabilityMode::Interval,
        Durability::Os => DurabilityMode::Os,
    };
    config.partitions = plan.partitions();
    config.replicas = plan.replicas;
    if let Some(sites) = plan.sites {
        config.zone = sites.name_of(place).to_owned();
    }
    config.gossip_interval_ms = GOSSIP_INTERVAL_MS;
    config.exchange_interval_ms = EXCHANGE_INTERVAL_MS;

    if let Some(grace) = plan.grace {
        config.tombstone_grace_s = grace.as_secs();
        config.hint_age_max_s = HELD_FOR.as_secs();
        config.tombstone_interval_ms = TOMBSTONE_INTERVAL_MS;
    }

    // Small and slow, so that faults meet transfers half-way.
    config.transfer_page_kib = 1;
    config.transfer_mib_per_second = 1;
    config.hints_max = plan.hints_max;

    if plan.has(Fault::LargeValues) {
        config.value_bytes_max = LARGE_VALUE_BYTES_MAX;
        // The least limit, which holds one part of a key's values and one more value. All siblings
        // of a key may exceed it.
        config.peer_message_mib_max = 1;
        config.siblings_bytes_max = config.peer_message_bytes_max() + 2 * LARGE_VALUE_BYTES_MAX;
    }
    if plan.has(Fault::DamagedRecord) || plan.has(Fault::SlowReads) {
        // What is in memory would hide what is wrong on the disk.
        config.cache_mib = 0;
    }
    // The manual asks for this where a node cannot see that its disk has gone back.
    config.require_catch_up = plan.rolls_back_devices();

    config.bootstrap = place == 0;
    if place != 0 {
        config.seeds = vec![address(0, 0)];
    }
    config.name = Place::Node(place).to_string();
    config
}

/// Returns what a right wall clock shows at a moment of the run.
pub(crate) fn true_ms(at: Duration) -> u64 {
    EPOCH_MS as u64 + at.as_millis() as u64
}

/// A wall clock that is off by `skew` milliseconds; `now` is the time since the run began.
pub(crate) fn wall_clock(
    now: impl Fn() -> Duration + Send + Sync + 'static,
    skew_ms: &Arc<AtomicI64>,
) -> WallClock {
    let skew_ms = Arc::clone(skew_ms);
    Arc::new(move || {
        let now = EPOCH_MS + now().as_millis() as i64;
        (now + skew_ms.load(Ordering::Relaxed)).max(0) as u64
    })
}

async fn watch_end(world: Arc<World>, place: usize, start: (u64, u64), parts: Arc<Parts>) {
    let reason = parts.ended().await.to_string();
    world.note(Place::Node(place), format_args!("must stop: {reason}"));
    world.host(place, |host| host.note_ended(start, reason));
}

async fn watch_power(world: Arc<World>, place: usize, start: (u64, u64), plug: Arc<Plug>) {
    plug.power_lost().await;
    let kept = world.host(place, |host| host.disk().unsynced());
    // The crash aborts this task, so it needs one of its own.
    tokio::spawn(async move { world.crash_at(place, start, kept) });
}

/// The first disk of a place.
pub(crate) fn empty_disk(plan: &Plan, place: usize) -> Disk {
    let disk = Disk::new(plan.engine, Dice::new(plan.seed, &format!("files {place}")));
    if plan.has(Fault::SmallDisks) || plan.has(Fault::OverfullChange) {
        disk.with_reserve(RESERVE_BYTES)
    } else {
        disk
    }
}

/// An address of a place's own: each number is used once.
pub(crate) fn address(place: usize, number: u64) -> String {
    format!("n{place}:{}", FIRST_PORT + number)
}

/// Returns whether a host of the simulated network is a node.
pub(crate) fn is_node(name: &str) -> bool {
    home_of(&format!("{name}:0")).is_some()
}

/// The place whose own address this is, or was.
pub(crate) fn home_of(address: &str) -> Option<usize> {
    let (place, _) = address.strip_prefix('n')?.split_once(':')?;
    place.parse().ok()
}

/// The greatest value, where some are large.
pub(crate) const LARGE_VALUE_BYTES_MAX: usize = 3 << 20;
/// The reserve of a disk that must empty itself: more than is written between two checks of its
/// space.
pub(crate) const RESERVE_BYTES: u64 = 256 << 10;
const FIRST_PORT: u64 = 7_000;
const GOSSIP_INTERVAL_MS: u64 = 200;
const EXCHANGE_INTERVAL_MS: u64 = 500;
const TOMBSTONE_INTERVAL_MS: u64 = 1_000;
/// The wall clocks' time when a run begins, in milliseconds since the Unix epoch.
pub(crate) const EPOCH_MS: i64 = 1_700_000_000_000;
