//! Injects the faults of a plan one after the other, and ends them all before the liveness phase.

mod absence;
mod cancel;
mod half_dead;
mod identity;
mod joiners;
mod operator;
mod progress;
mod setbacks;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use self::joiners::LostJoiner;
use self::operator::{Loss, Operator};
use crate::dice::Dice;
use crate::disk::{FAULT_POINTS, Harm};
use crate::host::Away;
use crate::limits::Limit;
use crate::network::{Place, Weather};
use crate::plan::Fault;
use crate::world::{SLOW_DISK_SYNC, World};

/// Makes faults until it is told to mend them.
pub struct Nemesis {
    world: Arc<World>,
    dice: Dice,
    /// The present faults, each with its end and its place.
    ending: Vec<(Duration, Fault, usize)>,
    /// Nodes that stay down until then.
    down_until: BTreeMap<usize, Duration>,
    /// The place whose wall clock has leapt, and the leap in milliseconds.
    leapt: Option<(usize, i64)>,
    /// When the last process that stands still for long goes on.
    suspended_until: Duration,
    /// From when on all nodes may go down at once again.
    restarts_after: Duration,
    lost_joiners: Vec<LostJoiner>,
    operator: Operator,
}

impl Nemesis {
    /// For the faults of the world's plan.
    pub fn new(world: &Arc<World>) -> Self {
        Self {
            world: Arc::clone(world),
            dice: Dice::new(world.plan().seed, "faults"),
            ending: Vec::new(),
            down_until: BTreeMap::new(),
            leapt: None,
            suspended_until: Duration::ZERO,
            restarts_after: Duration::ZERO,
            lost_joiners: Vec::new(),
            operator: Operator::new(world),
        }
    }

    /// Makes one fault after the other; never completes.
    pub async fn rage(&mut self) {
        loop {
            let calm = self.calm();
            self.wait(calm).await;
            if let Some(fault) = self.world.plan().choose_fault(&mut self.dice) {
                self.make(fault).await;
            }
        }
    }

    /// Draws the time until the next fault.
    fn calm(&mut self) -> Duration {
        self.dice
            .duration(SHORTEST_CALM, self.world.plan().calm_max)
    }

    /// Ends all faults of network and disks, starts the nodes that are down, and finishes an open
    /// replacement.
    pub async fn mend(&mut self) {
        self.world.note(EVERYBODY, format_args!("all faults end"));
        self.end_faults();

        if self.world.plan().has(Fault::Suspension) {
            // A process notices its pause by its next heartbeat, and then closes all connections
            // for a moment.
            sleep(2 * TENDING).await;
        }
        if self.world.plan().has(Fault::SlowDisk) {
            // A sync that has begun stays slow.
            sleep(SLOW_DISK_SYNC).await;
        }
        // The cluster would seem to be at rest before a write that is still held.
        let now = self.world.now();
        if let Some(time) = self.world.network(|network| network.held_arrive_in(now)) {
            sleep(time).await;
        }

        while self.tend().await {
            sleep(TENDING).await;
        }
    }

    /// Ends all faults but the absence of members.
    fn end_faults(&mut self) {
        self.ending.clear();
        self.down_until.clear();
        self.operator.hurry();
        self.lost_joiners.iter_mut().for_each(LostJoiner::hurry);
        self.empty_disks();
        self.world.network(|network| network.clear_up());
        for place in 0..self.world.places() {
            self.world.host(place, |host| host.go_on());
            self.world.host(place, |host| host.disk_faults.clear());
            self.heal_disk(place);
        }

        // A node that does not know how old its disk is waits until its operator has set the clock.
        if let Some((place, by_ms)) = self.leapt.take() {
            self.world.jump_clock(place, -by_ms);
        }
    }

    /// Restarts nodes that end by themselves, as a node does some time after its disk has failed.
    pub async fn keep_tending(&mut self) -> ! {
        loop {
            sleep(TENDING).await;
            self.tend().await;
        }
    }

    /// Waits; ends what is over, and tends to the nodes as an operator would.
    async fn wait(&mut self, time: Duration) {
        let until = self.world.now() + time;
        loop {
            self.world.observe();
            self.end_what_is_over();
            self.tend().await;
            let now = self.world.now();
            if now >= until {
                return;
            }
            sleep(TENDING.min(until - now)).await;
        }
    }

    /// Waits for a short-lived state of the nodes. Returns whether it holds now.
    async fn await_moment(&mut self, timeout: Duration, holds: impl Fn(&World) -> bool) -> bool {
        let deadline = self.world.now() + timeout;
        while self.world.now() < deadline {
            for _ in 0..LOOKS {
                if holds(&self.world) {
                    return true;
                }
                sleep(TENDING / LOOKS).await;
            }
            self.wait(Duration::ZERO).await;
        }
        false
    }

    /// Starts the nodes that are down, and advances a replacement. Returns whether work is left.
    async fn tend(&mut self) -> bool {
        let now = self.world.now();
        self.down_until.retain(|_, until| *until > now);
        self.world.look_at_outcomes();
        let on_older = self.operator.on_older();
        self.operator.see_off(&mut self.dice);
        self.operator.renew_outsiders().await;
        let has_lost_joiners = self.tend_joiners().await;

        for place in self.world.occupied() {
            let stays_dead = self.world.host(place, |host| host.away == Some(Away::Dead));
            if stays_dead || Some(place) == on_older {
                continue;
            }
            let (ended, running) = self.world.host(place, |host| {
                (host.ended.as_deref().is_some(), host.parts().is_some())
            });
            if running && ended {
                self.world.crash(place, 0);
                self.world.count("nodes that ended by themselves", 1);
            }
            let due = (!running || ended) && !self.down_until.contains_key(&place);
            if due {
                self.send_foreign_node_away(place);
                self.operator.tell_seeds(place);
                if self.world.start(place).is_err() {
                    self.world.count("failed starts", 1);
                }
            }
        }

        self.operator.replace(&mut self.dice).await;
        let unsettled = |place: &usize| {
            self.world.host(*place, |host| {
                host.parts().is_none() || host.is_stopping() || host.is_leaving()
            })
        };
        has_lost_joiners || self.operator.is_busy() || self.world.occupied().iter().any(unsettled)
    }

    async fn make(&mut self, fault: Fault) {
        self.world.count(&format!("fault {fault}"), 1);
        let place = self.dice.index(self.world.places());
        let other = self.dice.index(self.world.places());
        self.world
            .note(Place::Node(place), format_args!("fault: {fault}"));
        if fault.impairs_a_disk() {
            self.world
                .host(place, |host| host.disk_faults.insert(fault));
        }

        match fault {
            Fault::Loss => {
                let loss = self.dice.within(10, 300) as u32;
                self.world.network(|network| network.weather().loss = loss);
            }
            Fault::Duplication => {
                let often = self.dice.within(50, 500) as u32;
                self.world
                    .network(|network| network.weather().duplication = often);
            }
            Fault::Delay => {
                let often = self.dice.within(50, 500) as u32;
                let longest = self.dice.duration(SHORT, LONG);
                self.world
                    .network(|network| network.weather().delay = (often, longest));
            }
            Fault::Reordering => {
                let jitter = self.dice.duration(SHORT / 10, SHORT);
                self.world
                    .network(|network| network.weather().jitter = jitter);
            }
            Fault::Partition => self.partition(),
            Fault::CutLink => self.cut_links(place, other),
            Fault::OneWayPartition => self.cut(&[place], &[other]),
            Fault::OneWayLoss => {
                let loss = self.dice.within(300, 900) as u32;
                let from = Place::Node(place);
                let to = Place::Node(other);
                self.world.network(|network| network.lose(from, to, loss));
            }
            Fault::PausedNode => {
                let until = self.world.now() + self.dice.duration(SHORT, LONG * 3);
                self.world
                    .network(|network| network.pause(Place::Node(place), until));
            }
            Fault::SlowNode => self
                .world
                .network(|network| network.slow_down(Place::Node(place))),
            Fault::Crash => self.crash(place, (Duration::ZERO, LONG)),
            Fault::CrashInBatch => {
                let after = self.dice.below(20);
                let logged = self.dice.chance(500);
                self.world
                    .host(place, |host| host.disk().lose_power_after(after, logged));
            }
            Fault::Restart => self.world.stop(place),
            Fault::FailingDisk => {
                let point = FAULT_POINTS[self.dice.index(FAULT_POINTS.len())];
                let times = self.dice.within(1, 5) as u32;
                self.world
                    .host(place, |host| host.disk().fail(point, times));
            }
            Fault::FullDisk => self.world.host(place, |host| host.disk().set_full(true)),
            Fault::OlderDisk => self.lose_disk(place, Loss::Older),
            Fault::EmptyDisk => self.lose_disk(place, Loss::Empty),
            Fault::Removal => self.lose_disk(place, Loss::Removed),
            Fault::Replacement => self.lose_disk(place, Loss::Replaced),
            Fault::LostVolume => self.lose_disk(place, Loss::Volume),
            Fault::ForeignNode => self.bring_foreign_node(place),
            Fault::RolledBackDisk => self.lose_disk(place, Loss::RolledBack),
            Fault::EmptiedDisk => self.lose_disk(place, Loss::Emptied),
            Fault::ClonedDisk => self.lose_disk(place, Loss::Cloned),
            Fault::RestoredSnapshot => self.lose_disk(place, Loss::Restored),
            Fault::ForeignSnapshot => self.lose_disk(place, Loss::Foreign),
            Fault::ReusedAddress => self.reuse_address(place, other),
            Fault::PermutedAddresses => self.permute_addresses(),
            Fault::ClusterRestart => {
                self.restart_cluster();
            }
            Fault::ClusterRestartWithLoss => self.restart_cluster_with_loss(place),
            Fault::Suspension => self.suspend(place),
            Fault::ClockLeap => self.leap_clock(place),
            Fault::DamagedRecord => self.lose_disk(place, Loss::Damaged),
            Fault::CutFile => self.lose_file(place, Harm::Cut),
            Fault::MissingFile => self.lose_file(place, Harm::Missing),
            Fault::FailingUpkeep => self.world.host(place, |host| host.disk().fail_upkeep()),
            Fault::SlowReads => self.slow_down_reads(place),
            Fault::OneWayLinks => self.block_calls(place),
            Fault::HeldConnections => self.hold_connections(place, other),
            Fault::LostJoiners => Box::pin(self.lose_joiners()).await,
            Fault::FailedReplacement => Box::pin(self.fail_replacement(place)).await,
            Fault::SplitChange => Box::pin(self.split_change()).await,
            Fault::OverfullChange => Box::pin(self.overfill_change()).await,
            Fault::Cancel => Box::pin(self.cancel_change()).await,
            // Each sync looks at the faults of its disk.
            Fault::SlowDisk => {}
            // It happens once, at the beginning of the run.
            Fault::AbsentMember => {}
            // These change the workload or the settings, for the whole run.
            Fault::RepeatedRequests
            | Fault::LargeValues
            | Fault::BlindWrites
            | Fault::ManyPartitions
            | Fault::Expiry
            | Fault::Ranges
            | Fault::Crdts
            | Fault::KeyExpiry
            | Fault::Watches
            | Fault::Backups
            | Fault::Redis
            | Fault::Applications
            | Fault::LastWriter
            | Fault::Registers
            | Fault::Orders
            | Fault::Upgrade
            | Fault::SmallDisks
            | Fault::KeyspaceDrop => {}
            Fault::RivalOrders => {
                let loss = Loss::Contested;
                if self.operator.lose_disk(place, loss, &mut self.dice) {
                    self.partition();
                    self.operator.ask_to_leave(place).await;
                }
            }
            Fault::Join => {
                self.operator.join(&mut self.dice);
            }
            Fault::Leave => {
                self.operator.leave(place).await;
            }
            Fault::MoreReplicas => self.operator.set_replicas(place, &mut self.dice).await,
            Fault::NewPlace => self.operator.give_place(place, &mut self.dice).await,
            Fault::LongAbsence if !self.may_be_away(place) => {}
            Fault::LongAbsence => self.crash(place, LONG_ABSENCE),
            Fault::ClockJump => {
                let by =
                    self.dice.within(0, 2 * CLOCK_JUMP_MAX_MS) as i64 - CLOCK_JUMP_MAX_MS as i64;
                self.world.jump_clock(place, by);
            }
        }

        if fault == Fault::OverfullChange {
            // It has ended already.
            return;
        }
        let over = self.world.now() + self.dice.duration(SHORT, LONG * 3);
        self.ending.push((over, fault, place));
    }

    fn lose_disk(&mut self, place: usize, loss: Loss) {
        self.operator.lose_disk(place, loss, &mut self.dice);
    }

    fn lose_file(&mut self, place: usize, harm: Harm) {
        if self
            .world
            .host(place, |host| host.disk().has_files_in_use())
        {
            self.lose_disk(place, Loss::File(harm));
        }
    }

    /// One thread runs all nodes, so a read cannot block. The messages and syncs of its node wait
    /// instead.
    fn slow_down_reads(&mut self, place: usize) {
        let time = self.dice.duration(SHORT / 100, SHORT / 5);
        let node = Place::Node(place);
        let world = Arc::downgrade(&self.world);
        let wait = move || {
            let Some(world) = world.upgrade() else { return };
            let now = world.now();
            world.count("slow reads", 1);
            world.network(|network| {
                let queued = network.standstill(now, node);
                if queued < LONG / 3 {
                    network.pause(node, now + queued + time);
                }
            });
        };
        self.world.host(place, |host| host.disk().on_read(wait));
    }

    /// Returns whether the node at `place` may be down or suspended for long. In most runs only one
    /// node at a time may, or soon none would run. A node whose clone has run may not: its disk
    /// could be too old when it returns.
    fn may_be_away(&self, place: usize) -> bool {
        let soon = self.world.now() + LONG;
        let suspended = self.suspended_until > soon;
        let is_anybody_away = suspended || self.down_until.values().any(|until| *until > soon);
        let is_alone = !is_anybody_away && !self.world.has_absence();
        (is_alone || self.world.plan().is_unsparing())
            && !self
                .world
                .excuses(Limit::OutdatedDisk, self.operator.is_copied(place))
    }

    fn end_what_is_over(&mut self) {
        let now = self.world.now();
        let is_over = |(end, ..): &mut (Duration, Fault, usize)| *end <= now;
        let over: Vec<_> = self.ending.extract_if(.., is_over).collect();
        for (_, fault, place) in over {
            self.end(fault, place);
        }
    }

    fn end(&mut self, fault: Fault, place: usize) {
        self.world
            .host(place, |host| host.disk_faults.remove(&fault));

        let calm = Weather::default();
        self.world.network(|network| match fault {
            Fault::Loss => network.weather().loss = calm.loss,
            Fault::Duplication => network.weather().duplication = calm.duplication,
            Fault::Delay => network.weather().delay = calm.delay,
            Fault::Reordering => network.weather().jitter = calm.jitter,
            Fault::Partition
            | Fault::OneWayPartition
            | Fault::OneWayLoss
            | Fault::SplitChange
            | Fault::RivalOrders => network.mend(),
            Fault::CutLink => network.mend_links(),
            Fault::SlowNode => network.hurry(),
            Fault::OneWayLinks => network.unblock_calls(),
            _ => {}
        });
        match fault {
            Fault::FailingDisk | Fault::SlowReads => self.heal_disk(place),
            Fault::FullDisk => self.world.host(place, |host| host.disk().set_full(false)),
            _ => {}
        }
    }

    /// The disk works again. What a failed sync left is refused until the node starts anew.
    fn heal_disk(&mut self, place: usize) {
        let (poisoned, unsynced) = self.world.host(place, |host| {
            host.disk().heal();
            let poisoned = host
                .parts()
                .is_some_and(|parts| parts.store().poison().is_some());
            (poisoned, host.disk().unsynced() as u64)
        });
        if poisoned {
            let kept = self.dice.within(0, unsynced) as usize;
            self.world.crash(place, kept);
        }
    }

    fn partition(&mut self) {
        let mut here = Vec::new();
        let mut there = Vec::new();
        for place in 0..self.world.places() {
            if self.dice.chance(500) {
                here.push(place);
            } else {
                there.push(place);
            }
        }
        self.world.note(
            EVERYBODY,
            format_args!("partition: {here:?} from {there:?}"),
        );
        self.cut(&here, &there);
        self.cut(&there, &here);
    }

    /// Cuts the site of `place` off from all others, or only from that of `other`.
    fn cut_links(&mut self, place: usize, other: usize) {
        let is_single = self.world.plan().are_apart(place, other) && self.dice.chance(300);
        for far in (0..self.world.places()).filter(|far| !is_single || *far == other) {
            self.world.network(|network| network.cut_link(place, far));
        }
    }

    fn cut(&self, from: &[usize], to: &[usize]) {
        self.world.network(|network| {
            for from in from {
                for to in to {
                    network.cut(Place::Node(*from), Place::Node(*to));
                }
            }
        });
    }

    fn crash(&mut self, place: usize, (least, most): (Duration, Duration)) {
        let unsynced = self.world.host(place, |host| host.disk().unsynced()) as u64;
        let kept = self.dice.within(0, unsynced) as usize;
        self.world.crash(place, kept);
        let back = self.world.now() + self.dice.duration(least, most);
        self.down_until.insert(place, back);
    }
}

/// The place of events that concern the whole cluster.
const EVERYBODY: Place = Place::Everybody;
const SHORTEST_CALM: Duration = Duration::from_millis(50);
const SHORT: Duration = Duration::from_millis(100);
const LONG: Duration = Duration::from_secs(3);
const LONG_ABSENCE: (Duration, Duration) = (Duration::from_secs(20), Duration::from_secs(90));
/// How often the operator looks after the nodes.
const TENDING: Duration = Duration::from_millis(250);
/// How often the stages are looked at between two tendings. Some last only milliseconds.
const LOOKS: u32 = 250;
const CLOCK_JUMP_MAX_MS: u64 = 600_000;
const CLOCK_LEAP_MAX_MS: u64 = 10 * 365 * 86_400_000;
