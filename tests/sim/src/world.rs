//! The simulated world: places, network, disks, and the record of what happens in them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use dynamokv::Parts;
use dynamokv::coordinator::View;
use dynamokv::gossip::{Gossip, Status};
use dynamokv::ring::{NodeId, Placement};
use dynamokv::storage::ObjectKey;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::conditions::{Conditions, Period};
use crate::dice::Dice;
use crate::disk::{self, Crash};
use crate::history::{Key, Moment};
use crate::horizons::Horizons;
use crate::host::{self, Host};
use crate::invariants::acknowledged_copies_stay_durable::Disks;
use crate::invariants::outcomes_hold::Wish;
use crate::invariants::owners_have_acknowledged_writes::{self, NodeDisks};
use crate::invariants::stages_stay_in_step::Step;
use crate::limits::Limit;
use crate::network::{Fate, Network, Place};
use crate::plan::{Fault, Plan};
use crate::record::Record;
use crate::registers::Machines;
use crate::rest;
use crate::run::{GAUGING, measure};
use crate::sites::LocalWrite;

/// Everything that one run is made of. One thread works on it; the locks are never waited for.
pub struct World {
    record: Arc<Record>,
    network: Mutex<Network>,
    hosts: Vec<Mutex<Host>>,
    conditions: Mutex<Conditions>,
    pub(crate) local_writes: Mutex<Vec<LocalWrite>>,
    /// When a slow message has last moved in a call from one place to another.
    pub(crate) progress: Mutex<BTreeMap<(Place, Place), Instant>>,
    seeds: Mutex<Dice>,
    disks: Mutex<Dice>,
    peer_message_bytes_max: usize,
}

impl Deref for World {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.record
    }
}

impl World {
    /// The world before anything runs. Needs a tokio runtime with paused time.
    pub fn new(plan: Plan, keep_trace: bool) -> Arc<Self> {
        let seed = plan.seed;
        let began = Instant::now();
        let world = Arc::new(Self {
            network: Mutex::new(Network::new(seed, plan.sites)),
            hosts: (0..plan.places())
                .map(|place| Mutex::new(Host::new(&plan, place)))
                .collect(),
            conditions: Mutex::default(),
            local_writes: Mutex::default(),
            progress: Mutex::default(),
            seeds: Mutex::new(Dice::new(seed, "nodes")),
            disks: Mutex::new(Dice::new(seed, "disks")),
            peer_message_bytes_max: host::config(&plan, 0).peer_message_bytes_max(),
            record: Record::new(plan, keep_trace, move || began.elapsed()),
        });

        // The copy of a disk takes data to another place without a message.
        let plan = world.plan();
        if !plan.has(Fault::ClonedDisk) && !plan.has(Fault::ForeignSnapshot) {
            *world.horizons.lock() = Horizons::new(plan.places());
        }

        let looked_at = Arc::downgrade(&world);
        world.show_disks(move |keys| {
            let world = looked_at.upgrade();
            world.map(|world| world.disks(keys)).unwrap_or_default()
        });
        world
    }

    /// The record of the run.
    pub fn record(&self) -> &Arc<Record> {
        &self.record
    }

    /// Works on the network.
    pub fn network<R>(&self, work: impl FnOnce(&mut Network) -> R) -> R {
        work(&mut self.network.lock())
    }

    /// Draws what becomes of a message.
    pub fn fate(&self, from: Place, to: Place) -> Fate {
        let fate = self.network.lock().fate(self.now(), from, to);
        self.count("messages", 1);
        if fate.arrives.is_none() {
            self.count("messages lost", 1);
        } else if let (Place::Node(from), Place::Node(to)) = (from, to) {
            self.horizons.lock().note(from, to, self.now());
        }
        if fate.again.is_some() {
            self.count("messages doubled", 1);
        }
        fate
    }

    /// Notes the present faults, by which the calls of applications and in sites are judged.
    pub(crate) fn observe(&self) {
        if self.plan().has(Fault::Applications) || self.plan().sites.is_some() {
            self.conditions.lock().observe(self);
        }
    }

    /// Returns what has held since `from`.
    pub(crate) fn period_since(&self, from: Moment) -> Period {
        self.conditions.lock().since(from)
    }

    /// The greatest message that is read of those between `asker` and a node.
    pub fn message_bytes_max(&self, asker: Place) -> usize {
        match asker {
            Place::Client(_) => CLIENT_MESSAGE_BYTES_MAX,
            Place::Node(_) | Place::Everybody => self.peer_message_bytes_max,
        }
    }

    /// Works on one place. `work` must not come back to the same place.
    pub fn host<R>(&self, place: usize, work: impl FnOnce(&mut Host) -> R) -> R {
        work(&mut self.hosts[place].lock())
    }

    /// Returns the node that runs at a place.
    pub(crate) fn parts(&self, place: usize) -> Option<Arc<Parts>> {
        self.host(place, |host| host.parts().cloned())
    }

    /// The machine that a message to this address reaches: whose it is now, or else whose it was.
    pub fn machine_at(&self, address: &str) -> Option<usize> {
        let has_it = |place: &usize| self.host(*place, |host| host.address() == address);
        let home = host::home_of(address).filter(|home| *home < self.places());
        (0..self.places()).find(has_it).or(home)
    }

    /// The places where a node runs, those aside that are copies of others.
    pub fn running(&self) -> Vec<usize> {
        let runs = |host: &mut Host| host.parts().is_some() && !host.clone;
        let runs = |place: &usize| self.host(*place, runs);
        (0..self.places()).filter(runs).collect()
    }

    /// Returns the [running](Self::running) nodes that have no clone. The cluster may take either
    /// of a node and its clone for the member.
    pub fn undisputed(&self) -> Vec<usize> {
        // What a clone has said holds while it is down, too.
        let clone_of = |place| self.host(place, |host| host.id.filter(|_| host.clone));
        let cloned: BTreeSet<NodeId> = (0..self.places()).filter_map(clone_of).collect();
        let id_of = |place: usize| self.host(place, |host| host.id);
        let mut places = self.running();
        places.retain(|place| id_of(*place).is_none_or(|id| !cloned.contains(&id)));
        places
    }

    /// Those of the undisputed nodes that know all that was said in their name.
    pub fn knowing(&self) -> Vec<usize> {
        let mut places = self.undisputed();
        places.retain(|place| !self.host(*place, |host| host.outrun));
        self.excuses(Limit::OldDisk, places != self.running());
        places
    }

    /// Ends the node at a place for good. If it was a clone, its original may not know what the
    /// cluster has heard under their id.
    pub fn end_for_good(&self, place: usize) {
        self.crash(place, 0);
        let Some(id) = self.host(place, |host| host.id) else {
            return;
        };
        for other in (0..self.places()).filter(|other| *other != place) {
            self.host(other, |host| host.note_end_of(id));
        }
    }

    /// The places where a node is expected to run.
    pub fn occupied(&self) -> Vec<usize> {
        let occupied = |host: &mut Host| !host.vacant && !host.clone;
        let occupied = |place: &usize| self.host(*place, occupied);
        (0..self.places()).filter(occupied).collect()
    }

    /// Returns whether the node at a place is [kept away](Fault::AbsentMember).
    pub(crate) fn is_away(&self, place: usize) -> bool {
        self.host(place, |host| host.away.is_some())
    }

    /// Returns whether any node is kept away.
    pub(crate) fn has_absence(&self) -> bool {
        (0..self.places()).any(|place| self.is_away(place))
    }

    /// Starts the node at a place.
    ///
    /// # Errors
    /// Why it does not start.
    pub fn start(self: &Arc<Self>, place: usize) -> Result<(), String> {
        let started = self.host(place, |host| host.start(self, place));
        self.leaps(|leaps| leaps.note_start(self.now()));
        match &started {
            Ok(()) => self.note(Place::Node(place), format_args!("starts")),
            Err(reason) => self.note(Place::Node(place), format_args!("does not start: {reason}")),
        }
        started
    }

    /// Crashes the node at a place. A power loss keeps only `kept` of the unsynced writes.
    pub fn crash(&self, place: usize, kept: usize) {
        let crash = if self.plan().loses_power() {
            Crash::Power { kept }
        } else {
            Crash::Process
        };
        self.note(Place::Node(place), format_args!("crashes: {crash:?}"));

        // After its restart, the node has its stage before it knows again that the change is chosen.
        self.see_steps(&self.step(place).into_iter().collect());
        self.look_at_outcomes();

        let operations = self.host(place, |host| host.parts().map(|parts| parts.operations()));
        self.count("crashes during operations", (operations > Some(0)).into());
        self.host(place, |host| host.crash(crash));
    }

    /// As [`crash`](Self::crash), if it is still that start of the node which runs.
    pub fn crash_at(&self, place: usize, start: (u64, u64), kept: usize) {
        if self.host(place, |host| host.start_number()) == start {
            self.crash(place, kept);
        }
    }

    /// Begins to stop the node at a place cleanly; its disk is left to the next one.
    pub fn stop(self: &Arc<Self>, place: usize) {
        let (start, running) = self.host(place, |host| {
            host.stopping = true;
            let running = host.parts().cloned().zip(host.standstill().cloned());
            (host.start_number(), running)
        });
        let Some((parts, standstill)) = running else {
            return;
        };

        self.note(Place::Node(place), format_args!("stops"));
        let world = Arc::clone(self);
        tokio::spawn(standstill.hold(async move {
            parts.announce_stop().await;
            // It may have crashed meanwhile, and another start of it runs.
            let goes_on = |host: &mut Host| host.start_number() == start && host.is_stopping();
            world.host(place, |host| {
                if goes_on(host) {
                    host.close_door();
                }
            });
            let closed = parts.close().await;
            drop(parts);
            world.host(place, |host| {
                if goes_on(host) {
                    host.crash(Crash::Process);
                    if closed.is_ok() {
                        host.copy_cold();
                    }
                }
            });
            world.note(Place::Node(place), format_args!("stopped: {closed:?}"));
        }));
    }

    /// Moves the wall clock at a place, as a fault.
    pub fn jump_clock(&self, place: usize, by_ms: i64) {
        self.host(place, |host| host.jump_clock(by_ms));
        let skew_ms = |place| self.host(place, |host| host.clock_skew_ms());
        let skews_ms: Vec<i64> = self.occupied().into_iter().map(skew_ms).collect();
        self.leaps(|leaps| leaps.note_jump(self.now(), &skews_ms));
    }

    /// A fresh seed for a start of a node.
    pub fn draw_seed(&self) -> u64 {
        self.seeds.lock().number()
    }

    /// How long a sync takes at a place.
    pub fn sync_time(&self, place: usize) -> Duration {
        if self.host(place, |host| host.disk_faults.contains(&Fault::SlowDisk)) {
            return self
                .disks
                .lock()
                .duration(SLOW_DISK_SYNC / 3, SLOW_DISK_SYNC);
        }

        let place = Place::Node(place);
        let (slow, standstill) = {
            let network = self.network.lock();
            (
                network.is_slow(place),
                network.standstill(self.now(), place),
            )
        };
        standstill + disk::sync_time(&mut self.disks.lock(), slow)
    }

    /// What the disks have of these keys after the worst crash that may come. A joiner may be given
    /// up, so its disk does not count.
    fn disks(&self, keys: &[Key]) -> Disks {
        self.look_at_outcomes();
        let is_joiner = |id| !self.outcomes.lock().has_admitted(id);
        let counts = |place: &usize| !self.host(*place, |host| host.id).is_some_and(is_joiner);

        let power_may_go = self.plan().loses_power();
        (0..self.places())
            .filter(counts)
            .map(|place| self.host(place, |host| host.safe_copies(keys, power_may_go)))
            .collect()
    }

    /// Notes N, and the sizes that must be bounded, of all running nodes.
    pub fn measure_nodes(&self) {
        let parts = |place| self.parts(place);
        for parts in self.running().into_iter().filter_map(parts) {
            measure(self, &parts);
        }
    }

    /// Checks the rings that the nodes read from.
    pub(crate) fn look_at_outcomes(&self) {
        for place in 0..self.places() {
            if let Some(view) = self.host(place, |host| Some(host.parts()?.view())) {
                self.keep(self.outcomes.lock().see(&view));
            }
        }
    }

    /// Lets later rings fulfil a wish that may have been void.
    pub(crate) fn allow(&self, wish: Wish) {
        self.look_at_outcomes();
        self.outcomes.lock().allow(wish);
    }

    /// Checks that no node runs ahead in a membership change.
    pub(crate) fn look_at_steps(&self) {
        let steps = self
            .knowing()
            .into_iter()
            .filter_map(|place| self.step(place));
        self.see_steps(&steps.collect());
    }

    fn step(&self, place: usize) -> Option<(NodeId, Step)> {
        let parts = self.parts(place)?;
        parts.gossip().with(|gossip| {
            let step = Step {
                ring_state: gossip.ring_state()?.clone(),
                mark: gossip.local().stage_mark(),
                excused: gossip.change_view().excused,
                is_chosen: gossip.is_chosen(),
                defers: gossip.defers_gains(gossip.id()),
            };
            Some((gossip.id(), step))
        })
    }

    /// Checks that the owners in each ring that a node reads from have the acknowledged writes.
    pub fn look_at_owners(&self) {
        let running = self.undisputed().into_iter();
        let views: Vec<Arc<View>> = running
            .filter_map(|place| self.host(place, |host| Some(host.parts()?.view())))
            .collect();

        let now = self.now();
        let mut last_views = self.last_views.lock();
        last_views.see(&views);
        let misses_node = |place: usize| {
            let absent =
                |host: &mut Host| Some(host.parts()?.gossip().with(|gossip| gossip.absent()));
            self.host(place, absent)
                .is_some_and(|absent| !absent.is_empty())
        };
        if last_views.has_laggard() || (0..self.places()).any(misses_node) {
            let since = now.saturating_sub(GAUGING);
            self.history(|history| *history.left_behind_since.get_or_insert(since));
        }

        let mut rings: BTreeMap<u64, &dyn Placement> = BTreeMap::new();
        for view in views.iter().filter(|view| view.fence.cluster != 0) {
            if self.excuses(Limit::ChangedMembers, last_views.is_left_behind(view)) {
                continue;
            }
            let ring = view.read_ring();
            rings.insert(ring.fingerprint(), ring);
        }

        let keys: Vec<Key> = self.history(|history| history.keys().collect());
        let power_may_go = self.plan().loses_power();
        let disk = |place: usize| {
            let disk = |host: &mut Host| Some((host.id?, host.safe_copies(&keys, power_may_go)));
            self.host(place, disk)
        };
        let disks: NodeDisks = (0..self.places()).filter_map(disk).collect();
        let owners = |key: Key| {
            let Ok(object) = key.object_key() else {
                return Vec::new();
            };
            let owners =
                |ring: &&dyn Placement| ring.owners(object.token()).iter().copied().collect();
            rings.values().map(owners).collect()
        };
        let refuses = |owner, key: Key| {
            key.object_key()
                .is_ok_and(|object| last_views.refuses(owner, object.token()))
        };
        self.keep(self.history(|history| {
            owners_have_acknowledged_writes::check(history, now, &disks, owners, refuses)
        }));
    }

    /// Ends all nodes, whose references would keep the world from being dropped.
    pub fn end(&self) {
        for place in 0..self.places() {
            self.host(place, |host| host.crash(Crash::Process));
        }
    }
}

impl Machines for World {
    fn correct_clocks(&self) {
        for place in 0..self.places() {
            self.host(place, |host| host.correct_clock());
        }
    }

    fn jump_clocks(&self, by_ms: i64) {
        for place in 0..self.places() {
            self.host(place, |host| host.jump_clock(by_ms));
        }
    }

    fn stored_keys(&self) -> Vec<ObjectKey> {
        let parts = |place| self.parts(place);
        let nodes = self.running().into_iter().filter_map(parts);
        nodes.flat_map(|parts| rest::stored_keys(&parts)).collect()
    }

    fn have_leaver(&self) -> bool {
        let knows_one = |gossip: &Gossip| {
            let mut members = gossip.members();
            members.any(|member| member.profile.status == Status::Leaving)
        };

        let parts = |place| self.parts(place);
        let mut nodes = self.running().into_iter().filter_map(parts);
        nodes.any(|parts| parts.gossip().with(|gossip| knows_one(gossip)))
    }
}

/// The longest sync of a [slow disk](Fault::SlowDisk).
pub(crate) const SLOW_DISK_SYNC: Duration = Duration::from_secs(3);
/// What the client library reads by default.
const CLIENT_MESSAGE_BYTES_MAX: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_node_does_not_know_what_its_copy_has_said_until_all_is_made_up_for() {
        let world = World::new(Plan::new(1, 1), false);
        world.start(0).unwrap();
        assert_eq!(world.knowing(), [0]);
        let copy = world.host(0, |host| host.snapshot());
        world.host(1, |host| host.become_clone(copy, Vec::new()));
        world.start(1).unwrap();
        assert_eq!(world.knowing(), [0; 0], "who of them is the member");
        world.crash(1, 0);
        assert_eq!(world.knowing(), [0; 0], "the copy is only down");
        world.end_for_good(1);
        world.host(1, Host::vacate);
        assert_eq!((world.running(), world.knowing()), (vec![0], vec![]));
        world.host(0, |host| host.outrun = false);
        assert_eq!(world.knowing(), [0]);
        world.end();
    }
}
