//! The plan of a run: cluster, workload and faults, as the seed decides them.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use clap::ValueEnum;
use dynamokv::NodeConfig;

use crate::dice::Dice;
use crate::disk::EngineKind;
use crate::history::Key;
use crate::limits::Limit;
use crate::sites::Sites;

/// Something that goes wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, ValueEnum)]
pub enum Fault {
    /// Messages and answers are lost.
    Loss,
    /// Messages take long, and some removals arrive after their deadline.
    Delay,
    /// Messages arrive twice.
    Duplication,
    /// Messages overtake each other.
    Reordering,
    /// The nodes fall into two halves that do not reach each other.
    Partition,
    /// One node does not reach another, which does reach it.
    OneWayPartition,
    /// Most of what one node says to another is lost, but not the other way round.
    OneWayLoss,
    /// A node stands still: nothing gets in or out, and all of it arrives when it goes on.
    PausedNode,
    /// One node's messages and syncs take long.
    SlowNode,
    /// A node loses its power: what was not synced is lost, or some of it is found in the log.
    Crash,
    /// The power goes in the middle of a write: its batch is in the log or not.
    CrashInBatch,
    /// A node stops cleanly and starts again.
    Restart,
    /// Syncs or writes fail.
    FailingDisk,
    /// A disk is full for a while.
    FullDisk,
    /// A node starts on an older copy of its disk, is turned away and replaced.
    OlderDisk,
    /// A node loses its disk and is replaced.
    EmptyDisk,
    /// A node's wall clock jumps, either way.
    ClockJump,
    /// A further node comes to a place that is free.
    Join,
    /// A member hands its data over and goes for good.
    Leave,
    /// A node loses its disk, and is removed without a replacement.
    Removal,
    /// A node loses its disk, and another one takes its place in the same change that removes it.
    Replacement,
    /// A member gets another weight and zone.
    NewPlace,
    /// A node is down for a minute or so.
    LongAbsence,
    /// A node comes back at the address of another one, which is down and comes back elsewhere.
    ReusedAddress,
    /// All nodes go down at once and come back one by one, with each other's addresses.
    PermutedAddresses,
    /// All nodes go down at once, and come back one by one.
    ClusterRestart,
    /// The same, and one of them has lost its disk, or what was written since an earlier stop.
    ClusterRestartWithLoss,
    /// A node goes on with a copy of its disk that was made at an earlier clean stop.
    RolledBackDisk,
    /// A node's disk is emptied, and its id stands in its configuration.
    EmptiedDisk,
    /// A copy of a node's disk is started beside the node.
    ClonedDisk,
    /// A process is suspended for up to 90 s, and then continues its work and reads its sockets.
    Suspension,
    /// One node's wall clock leaps by up to ten years, either way, often while the node is down.
    ClockLeap,
    /// Clients wait for a second, and then have the same write done by another node, under one
    /// idempotency key.
    RepeatedRequests,
    /// During a partition, a node is asked to leave and others to remove it. A node that is being
    /// replaced is removed as well.
    RivalOrders,
    /// A node loses its disk, and a snapshot of it is restored in its place.
    RestoredSnapshot,
    /// A node loses its disk, and another node's snapshot runs in its place for a while.
    ForeignSnapshot,
    /// The values of one key are so large that only a few fit into a message between nodes.
    LargeValues,
    /// No client merges the values of one key: each write adds one.
    BlindWrites,
    /// The ring has so many partitions that a message cannot list all that two nodes share.
    ManyPartitions,
    /// A bit of a record on a disk changes.
    DamagedRecord,
    /// The operator changes the number of copies of each key.
    MoreReplicas,
    /// Some values expire.
    Expiry,
    /// The operator drops or clears a keyspace now and then.
    KeyspaceDrop,
    /// Further clients keep values, counters and leases in a linearizable keyspace.
    Registers,
    /// Operators give rival orders for keyspaces and tokens, and a tenant exceeds its quota.
    Orders,
    /// Before the clients begin, the cluster migrates from differing records to the catalog.
    Upgrade,
    /// A further client writes items, reads them by ranges, and deletes ranges.
    Ranges,
    /// A further client uses a keyspace in which the last writer wins.
    LastWriter,
    /// A node is killed, and one of the files of its log engine loses a synced end.
    CutFile,
    /// A node is killed, and one of the files of its log engine is deleted.
    MissingFile,
    /// A sync of the log engine's background work fails, and no later sync is told of it.
    FailingUpkeep,
    /// Each read of the log engine's files takes milliseconds, for which the node is silent.
    SlowReads,
    /// At the end, values that expire fill the disks of the log engine, and nothing else makes
    /// room.
    SmallDisks,
    /// An operator makes one backup after the other.
    Backups,
    /// With `registers`: Redis clients count and lock through a gateway.
    Redis,
    /// Applications make the default calls of the client library, and plain requests.
    Applications,
    /// A node cannot call the others, and answers their calls; or the reverse.
    OneWayLinks,
    /// Each sync of a node takes seconds, while its messages are fast.
    SlowDisk,
    /// Connections hold their data, and deliver it after its sender has stopped waiting.
    HeldConnections,
    /// A member is dead, or cut off with a client of its own, through several membership changes.
    AbsentMember,
    /// Further clients share counters, sets and maps.
    Crdts,
    /// Further clients watch keys while others write them.
    Watches,
    /// Up to three nodes join at once, and die or cannot be called. Some return, also very late.
    LostJoiners,
    /// A node loses its disk, and the node that replaces it dies or cannot be called.
    FailedReplacement,
    /// The network falls into two halves at some stage of a membership change.
    SplitChange,
    /// The disks fill during a membership change, and the operator cancels it.
    OverfullChange,
    /// The operator cancels membership changes, open or queued.
    Cancel,
    /// Further clients keep maps that expire as a whole.
    KeyExpiry,
    /// A site loses its link to another site, or to all others. Only in runs with sites.
    CutLink,
    /// A member returns with an empty disk at its old address, and replaces its former self.
    LostVolume,
    /// A node of another cluster has the address of a member that is down.
    ForeignNode,
}

impl Fault {
    /// The applications, and the faults that a seed has only together with them.
    pub const APPLICATIONS: [Self; 5] = [
        Self::Applications,
        Self::ForeignNode,
        Self::OneWayLinks,
        Self::SlowDisk,
        Self::HeldConnections,
    ];

    /// Those that need files, and so have no effect on the memory engine.
    pub const FILES: [Self; 5] = [
        Self::CutFile,
        Self::MissingFile,
        Self::FailingUpkeep,
        Self::SlowReads,
        Self::SmallDisks,
    ];

    /// Those by which a single item, or their number, exceeds what the nodes can do at once.
    pub const EXTREMES: [Self; 4] = [
        Self::LargeValues,
        Self::BlindWrites,
        Self::ManyPartitions,
        Self::DamagedRecord,
    ];

    /// Those that mislead the nodes about identities, their own past, or the time.
    pub const IDENTITY: [Self; 14] = [
        Self::LostVolume,
        Self::ReusedAddress,
        Self::PermutedAddresses,
        Self::ClusterRestart,
        Self::ClusterRestartWithLoss,
        Self::RolledBackDisk,
        Self::EmptiedDisk,
        Self::ClonedDisk,
        Self::Suspension,
        Self::ClockLeap,
        Self::RepeatedRequests,
        Self::RivalOrders,
        Self::RestoredSnapshot,
        Self::ForeignSnapshot,
    ];

    /// Those that change the members or their shares of the data, or delay such a change.
    pub const MEMBERSHIP: [Self; 8] = [
        Self::Join,
        Self::Leave,
        Self::Removal,
        Self::Replacement,
        Self::NewPlace,
        Self::LongAbsence,
        Self::AbsentMember,
        Self::MoreReplicas,
    ];

    /// Those that begin a membership change in order to disturb it.
    pub const SETBACKS: [Self; 5] = [
        Self::LostJoiners,
        Self::FailedReplacement,
        Self::SplitChange,
        Self::OverfullChange,
        Self::Cancel,
    ];

    /// Its name on the command line.
    pub fn name(self) -> String {
        let value = self.to_possible_value();
        value.map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// Whether it costs a disk: then every write must be on two disks at least.
    pub fn loses_a_disk(self) -> bool {
        matches!(
            self,
            Self::OlderDisk
                | Self::EmptyDisk
                | Self::Removal
                | Self::Replacement
                | Self::FailedReplacement
                | Self::LostVolume
                | Self::ClusterRestartWithLoss
                | Self::RolledBackDisk
                | Self::EmptiedDisk
                | Self::ClonedDisk
                | Self::RivalOrders
                | Self::RestoredSnapshot
                | Self::ForeignSnapshot
                | Self::DamagedRecord
                | Self::CutFile
                | Self::MissingFile
        )
    }

    /// Whether it keeps a disk from working until it ends.
    pub(crate) fn impairs_a_disk(self) -> bool {
        matches!(
            self,
            Self::FailingDisk | Self::FullDisk | Self::SlowReads | Self::SlowDisk
        )
    }

    /// The factor of its weight. A setback has many variants, and must meet other faults.
    fn emphasis(self) -> u64 {
        if Self::SETBACKS.contains(&self) { 3 } else { 1 }
    }

    /// In so many of a thousand runs it is among the faults.
    fn frequency(self) -> u32 {
        if self == Self::CutLink {
            // It comes with the sites.
            0
        } else if self == Self::ManyPartitions {
            // Takes some twenty times as long as another run.
            5
        } else if self == Self::AbsentMember {
            // A third remains beside the runs that are calm.
            350
        } else if Self::EXTREMES.contains(&self) {
            50
        } else if Self::IDENTITY.contains(&self)
            || Self::FILES.contains(&self)
            || self == Self::Upgrade
        {
            150
        } else if self.loses_a_disk()
            || Self::SETBACKS.contains(&self)
            || [
                Self::MoreReplicas,
                Self::Expiry,
                Self::KeyspaceDrop,
                Self::Registers,
                Self::Orders,
                Self::Ranges,
                Self::Crdts,
                Self::KeyExpiry,
                Self::Watches,
                Self::LastWriter,
                Self::Backups,
                Self::Applications,
            ]
            .contains(&self)
        {
            250
        } else {
            500
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name())
    }
}

/// How far a power loss reaches, and with it what an acknowledgement may rely on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// `durability = "sync"`: power may go.
    Sync,
    /// `durability = "interval"`: only processes die, what they flushed stays.
    Interval,
    /// `durability = "os"`: only processes die, what they flushed stays.
    Os,
}

/// One run, decided by its seed.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The seed.
    pub seed: u64,
    /// Nodes of the cluster, at first.
    pub nodes: usize,
    /// Places where further nodes may come.
    pub spare: usize,
    /// The sites, if there are several. Set by [`in_sites`](Self::in_sites).
    pub sites: Option<Sites>,
    /// The storage engine of the nodes.
    pub engine: EngineKind,
    /// N, at first.
    pub replicas: usize,
    /// Q, unless there are [many](Fault::ManyPartitions).
    pub partitions: u32,
    /// What an acknowledgement promises.
    pub durability: Durability,
    /// Clients, each one request at a time.
    pub clients: usize,
    /// Operations of all clients together.
    pub operations: usize,
    /// Keys.
    pub keys: u32,
    /// So many requests of a thousand go to one of two hot keys.
    pub hot_per_mille: u32,
    /// The greatest value, in bytes, but for those of the [heavy key](Self::heavy_key).
    pub value_bytes_max: u64,
    /// The longest pause of a client between two requests.
    pub think_max: Duration,
    /// The longest pause between two faults.
    pub calm_max: Duration,
    /// The grace time of tombstones, if it is shorter than the run. Clocks do not jump then, since
    /// the grace time must cover their skew.
    pub grace: Option<Duration>,
    /// The setting `hints-max`. In every third run it is so low that hints cover whole ranges.
    pub hints_max: u64,
    /// The faults of this run, each with its weight against the others.
    pub faults: BTreeMap<Fault, u64>,
}

impl Plan {
    /// Returns the plan of a seed: mostly five nodes, with a random workload and random faults.
    pub fn new(seed: u64, operations: usize) -> Self {
        let plan = Self::draw(seed, operations);
        if !plan.has(Fault::Applications) {
            return plan.without(&Fault::APPLICATIONS);
        }

        plan
    }

    /// The plan that a seed would have if there were no applications.
    pub fn without_applications(seed: u64, operations: usize) -> Self {
        Self::draw(seed, operations).without(&Fault::APPLICATIONS)
    }

    fn draw(seed: u64, operations: usize) -> Self {
        // Separate dice keep the other choices of a seed independent of this one.
        let mut hints = Dice::new(seed, "hints");
        let mut dice = Dice::new(seed, "plan");
        let nodes = if dice.chance(700) {
            5
        } else {
            dice.within(3, 6) as usize
        };
        let durability = match dice.below(10) {
            0 => Durability::Interval,
            1 => Durability::Os,
            _ => Durability::Sync,
        };

        let calm = dice.chance(50);
        let mut forgetting = Dice::new(seed, "grace");
        let grace = forgetting
            .chance(400)
            .then(|| Duration::from_secs(forgetting.within(13, 20)));
        let faults: BTreeMap<Fault, u64> = Fault::value_variants()
            .iter()
            .copied()
            .filter(|fault| grace.is_none() || *fault != Fault::ClockJump)
            .filter_map(|fault| {
                // Each fault has its own dice, so that a new one changes only the runs that have
                // it.
                let mut dice = Dice::new(seed, &fault.name());
                let weight = dice.within(1, 10) * fault.emphasis();
                (dice.chance(fault.frequency()) && !calm).then_some((fault, weight))
            })
            .collect();

        let plan = Self {
            seed,
            nodes,
            spare: 0,
            sites: None,
            engine: if Dice::new(seed, "engine").chance(500) {
                EngineKind::Log
            } else {
                EngineKind::Memory
            },
            replicas: 3,
            partitions: 1 << dice.within(2, 5),
            durability,
            clients: dice.within(2, 12) as usize,
            operations,
            keys: dice.within(1, 40) as u32,
            hot_per_mille: dice.within(0, 800) as u32,
            value_bytes_max: [16, 256, 8 * 1024][dice.index(3)],
            think_max: Duration::from_millis(dice.within(0, 600)),
            calm_max: Duration::from_millis(dice.within(300, 4_000)),
            grace,
            hints_max: if hints.chance(333) {
                hints.within(1, 4)
            } else {
                NodeConfig::default().hints_max
            },
            faults,
        };
        if plan.has(Fault::ManyPartitions) && !plan.is_unsparing() {
            // Each change of such a ring costs as much as many runs.
            return plan
                .without(&[Fault::AbsentMember])
                .without(&Fault::SETBACKS);
        }
        plan.without(&[])
    }

    /// Spreads the cluster over sites, whose links are cut now and then.
    #[must_use]
    pub fn in_sites(mut self, sites: Sites) -> Self {
        self.sites = Some(sites);
        self.nodes = sites.nodes.iter().sum();
        self.replicas = sites.replicas;

        // Up to half of all faults are cuts.
        let others = self.faults.values().sum();
        let weight = Dice::new(self.seed, "cuts").within(1, others);
        self.faults.insert(Fault::CutLink, weight);
        self
    }

    /// The same with further faults.
    #[must_use]
    pub fn with(mut self, faults: &[Fault]) -> Self {
        for fault in faults {
            self.faults.entry(*fault).or_insert(ADDED_WEIGHT);
        }
        self.without(&[])
    }

    /// Removes faults, and the free places if no remaining fault adds a node.
    #[must_use]
    pub fn without(mut self, faults: &[Fault]) -> Self {
        self.faults.retain(|fault, _| !faults.contains(fault));
        let comes = [Fault::Join, Fault::ClonedDisk, Fault::AbsentMember]
            .iter()
            .chain(&Fault::SETBACKS)
            .any(|fault| self.faults.contains_key(fault));
        self.spare = if self.has(Fault::LostJoiners) {
            JOINERS_MAX
        } else if comes {
            SPARE_PLACES
        } else {
            0
        };
        self
    }

    /// Whether a fault is part of the run.
    pub fn has(&self, fault: Fault) -> bool {
        self.faults.contains_key(&fault)
    }

    /// Returns the default R and W, at first.
    pub(crate) fn majority(&self) -> usize {
        self.replicas / 2 + 1
    }

    /// Returns whether there are keyspaces with `local` and `each-zone`.
    pub(crate) fn has_named_quorums(&self) -> bool {
        self.sites.is_some()
    }

    /// Returns whether two places are in different sites.
    pub(crate) fn are_apart(&self, one: usize, other: usize) -> bool {
        self.sites.is_some_and(|sites| sites.are_apart(one, other))
    }

    /// Returns the round trip between sites, or zero.
    pub(crate) fn round_trip(&self) -> Duration {
        self.sites.map_or(Duration::ZERO, |sites| sites.round_trip)
    }

    /// Whether a majority of the owners has every strict write at all times.
    pub fn keeps_copies_in_place(&self) -> bool {
        !self.loses_disks()
    }

    /// Returns whether this is one of the few runs that combine faults although that takes long, or
    /// leaves few nodes to serve the clients.
    pub(crate) fn is_unsparing(&self) -> bool {
        Dice::new(self.seed, "unsparing").chance(100)
    }

    /// Returns whether disks go back as block devices do. In other runs, older files are copied.
    pub fn rolls_back_devices(&self) -> bool {
        self.has(Fault::OlderDisk) && Dice::new(self.seed, "devices").chance(500)
    }

    /// Returns the limits that shape the whole run.
    pub(crate) fn limits(&self) -> impl Iterator<Item = Limit> {
        let expiring = [Fault::Expiry, Fault::Crdts, Fault::KeyExpiry];
        let limits = [
            Limit::LateExpiry.when(expiring.iter().any(|fault| self.has(*fault))),
            Limit::LostDisks.when(!self.keeps_copies_in_place()),
            Limit::UnsyncedWrites.when(!self.loses_power()),
            Limit::UnnamedLoss.when(self.has(Fault::CutFile) || self.has(Fault::MissingFile)),
            Limit::OldDisk.when(self.has(Fault::OlderDisk)),
            Limit::WrongClocks.when(self.grace.is_some() || self.has(Fault::ClockLeap)),
        ];
        limits.into_iter().flatten()
    }

    /// Whether all wall clocks are right.
    pub fn has_right_clocks(&self) -> bool {
        !self.has(Fault::ClockJump) && !self.has(Fault::ClockLeap)
    }

    /// Returns whether the clients of leases move all clocks back and forth.
    pub(crate) fn sways_clocks(&self) -> bool {
        let need_exact_clocks = [
            Fault::Expiry,
            Fault::KeyExpiry,
            Fault::LastWriter,
            Fault::Applications,
        ];
        self.has(Fault::Registers)
            && self.grace.is_none()
            && !need_exact_clocks.iter().any(|fault| self.has(*fault))
    }

    /// Returns whether all wall clocks show the true time while the clients work.
    pub(crate) fn has_steady_clocks(&self) -> bool {
        self.has_right_clocks() && !self.sways_clocks()
    }

    /// Returns [`think_max`](Self::think_max), or more if the work must last through an absence.
    pub(crate) fn pause_max(&self) -> Duration {
        if !self.has(Fault::AbsentMember) {
            return self.think_max;
        }
        let share = (self.operations / self.clients).max(1) as u32;
        self.think_max.max(2 * USUAL_ABSENCE / share)
    }

    /// Returns the most operations of the further client that is cut off with absent members.
    pub(crate) fn cut_off_operations(&self) -> usize {
        usize::from(self.has(Fault::AbsentMember)) * self.operations / 5
    }

    /// Q.
    pub fn partitions(&self) -> u32 {
        if self.has(Fault::ManyPartitions) {
            MANY_PARTITIONS
        } else {
            self.partitions
        }
    }

    /// The key beside the others that has large values or too many of them, if one has.
    pub fn heavy_key(&self) -> Option<Key> {
        let heavy = self.has(Fault::LargeValues) || self.has(Fault::BlindWrites);
        heavy.then_some(Key(self.keys))
    }

    /// One of the faults, by their weights; `None` where there are none.
    pub fn choose_fault(&self, dice: &mut Dice) -> Option<Fault> {
        let mut left = dice.below(self.faults.values().sum());
        for (fault, weight) in &self.faults {
            match left.checked_sub(*weight) {
                Some(rest) => left = rest,
                None => return Some(*fault),
            }
        }
        None
    }

    /// Places where nodes may run.
    pub fn places(&self) -> usize {
        self.nodes + self.spare
    }

    /// Whether a disk may be lost.
    pub fn loses_disks(&self) -> bool {
        self.faults.keys().any(|fault| fault.loses_a_disk())
    }

    /// Whether power may go, and with it what was not synced.
    pub fn loses_power(&self) -> bool {
        self.durability == Durability::Sync
    }

    /// The arguments that make this plan again from its seed.
    pub fn arguments(&self) -> String {
        let mut whole = Self::new(self.seed, self.operations);
        let mut arguments = format!("--seed {} --operations {}", self.seed, self.operations);
        if let Some(sites) = self.sites {
            whole = whole.in_sites(sites);
            arguments += " --sites";
        } else if Sites::are_chosen_by(self.seed) {
            arguments += " --sites false";
        }
        if self.engine != whole.engine {
            arguments += &format!(" --engine {}", self.engine);
        }
        if self.clients != whole.clients {
            arguments += &format!(" --clients {}", self.clients);
        }
        if self.keys != whole.keys {
            arguments += &format!(" --keys {}", self.keys);
        }
        for (option, these, others) in [
            (" --with ", &self.faults, &whole.faults),
            (" --without ", &whole.faults, &self.faults),
        ] {
            let faults = these.keys().filter(|fault| !others.contains_key(fault));
            let names: Vec<String> = faults.map(|fault| fault.name()).collect();
            if !names.is_empty() {
                arguments += option;
                arguments += &names.join(",");
            }
        }
        arguments
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults: Vec<String> = self.faults.keys().map(|fault| fault.name()).collect();
        let sites = self.sites.map(|sites| format!(" ({sites})"));
        write!(
            f,
            "seed {}: {} nodes{} on {}, {} partitions, {:?}; {} clients, {} operations, {} keys; faults: {}",
            self.seed,
            self.nodes,
            sites.unwrap_or_default(),
            self.engine,
            self.partitions(),
            self.durability,
            self.clients,
            self.operations,
            self.keys,
            if faults.is_empty() {
                "none".to_owned()
            } else {
                faults.join(", ")
            }
        )
    }
}

/// Enough to exceed the 4,096 places of one anti-entropy request: two of three nodes compare 8,192
/// partitions, and a restored one of five 4,915.
const MANY_PARTITIONS: u32 = 16_384;
const SPARE_PLACES: usize = 2;
const JOINERS_MAX: usize = 3;
const USUAL_ABSENCE: Duration = Duration::from_secs(15);
/// The weight of a fault that the seed does not have: the mean of those that it has.
const ADDED_WEIGHT: u64 = 5;
