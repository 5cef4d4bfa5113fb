//! Linearizable keyspaces: each key is a register that a majority of its owners decides.
//!
//! The protocol is CASPaxos: Paxos for one value, without a leader or a log. In a *round*, a
//! proposer collects promises for a ballot from a majority, applies the waiting commands to the
//! latest value among them, and has a majority accept the result. `dynamokv_register` has the
//! rules, and `docs/internals/registers.md` the reasons.
//!
//! - [`requests`]: reads and writes of clients. [`forward`] passes them to one owner of the key.
//! - [`fast_path`]: the usual reads and phases, which share [`lists`] to the other owners.
//! - [`splices`]: accepts that carry only a change. [`ahead`]: the prepares of a pipeline.
//! - [`programs`]: commands of Redis as a function of a register. Their reads share [`collections`].
//! - [`queue`]: the commands that wait there, which a [`proposer`] decides in rounds, a [`batch`] each.
//! - [`acceptors`]: whom a round asks; [`answer`]: the side of an owner.
//! - [`catch_up`]: an owner that is new, has started or has lost data becomes a voter.
//! - [`founding`]: the first voters, while a member is away. Both run a [`promotion`].
//! - [`sweep`]: repair, expiry, and the end of deleted registers. Both read the pages of a
//!   [`scan`].
//! - [`lost_votes`]: the report and the wait if most owners have lost their disks.
//! - [`salvage`]: the copies of former owners, if all owners are removed.
//! - [`restore`]: values and versions for a backup, and from one. [`votes`]: reads by a walk.
//!
//! An *owner* is a replica of the key. It is a *voter* in a partition if it remembers all its votes
//! there, and otherwise a *learner*. A voter is *proven* once it has caught up since its last
//! start. A value is *chosen* once a quorum has accepted it. The *floor* of a partition is the
//! promised ballot of all keys without a record. A *receipt* is the stored answer to a write, which
//! its retries get.
//!
//! Invariant: only a round writes a voter's register. Hints, anti-entropy and transfers never copy
//! one, since a copy would count as a vote that its owner has never given.

mod acceptors;
mod ahead;
pub(crate) mod answer;
mod ballots;
mod batch;
pub(crate) mod catch_up;
mod collections;
mod copies;
mod digests;
mod fast_path;
mod forward;
pub(crate) mod founding;
#[cfg(test)]
mod golden;
mod lists;
pub(crate) mod local;
pub(crate) mod lost_votes;
mod message;
mod page;
pub(crate) mod programs;
mod promotion;
mod proposer;
mod queue;
pub(crate) mod requests;
pub(crate) mod restore;
mod salvage;
mod scan;
mod splices;
pub(crate) mod sweep;
pub(crate) mod votes;

use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::Slots;
use dynamokv_coordinator::{Membership, PauseDetector, View};
use dynamokv_register::{Acceptor, Listed, Now, Slot};
use dynamokv_ring::{PartitionId, Placement};
use dynamokv_serve::time_slices::TimeSlices;
use dynamokv_storage::ObjectKey;
use quick_cache::sync::Cache;
use tokio::sync::{Mutex, Semaphore};

use crate::base::{Base, deref_to_base, lost};
use crate::cluster::settings::Metadata;

/// Number of keys whose next ballot this node remembers, about 350 bytes each.
const QUEUES_MAX: usize = 1 << 17;

/// What a node has for its registers.
pub(crate) struct Registers {
    base: Arc<Base>,
    pub(crate) metadata: Arc<Metadata>,
    pauses: Arc<PauseDetector>,
    pub(crate) acceptor: Acceptor,
    lost_votes: lost_votes::LostVotes,
    ballots: ballots::Ballots,
    /// Tells the leases of this process from all others.
    process: u64,
    /// Reusable idempotency keys (*slots*) for the receipts of writes that come without one.
    slots: Slots,
    /// The queues of waiting commands, by the hash of the key. After an eviction a key may have two
    /// queues, which is safe: they outbid each other as two nodes would.
    queues: Cache<u128, Arc<queue::Queue>>,
    collections: collections::Collections,
    lists: lists::Lists,
    /// The room for [`splices`] that outlast their rounds.
    lasting_bytes: Arc<Semaphore>,
    /// Shares the time of the runtime's threads among keyspaces, for the first attempts at
    /// programs.
    slices: TimeSlices,
    salvaged: salvage::Salvaged,
    /// Held during a catch-up, since a second one would void the first.
    catching_up: Mutex<()>,
    /// Limits the rounds of all scans together.
    rewrites: Semaphore,
}
deref_to_base!(Registers);

impl Registers {
    pub(crate) fn open(
        base: Arc<Base>,
        metadata: Arc<Metadata>,
        pauses: Arc<PauseDetector>,
    ) -> Result<Self, crate::Error> {
        let store = &base.store;
        let now_ms = base.clock.machine_ms();
        let ballots = ballots::Ballots::new(now_ms, store.options().random_seed);
        let process = ballots.random() ^ base.me.0 ^ now_ms.rotate_left(24);

        let acceptor = Acceptor::open(Arc::clone(store))?;
        // A damaged record is usually deleted, and fetched from the other owners. Without any, it
        // stays, so that its reads fail.
        acceptor.keep_damaged(lost::has_only_copies(&base.cluster.view()));

        Ok(Self {
            acceptor,
            lost_votes: lost_votes::LostVotes::open(&base)?,
            ballots,
            process,
            slots: Slots::new(process),
            queues: Cache::new(QUEUES_MAX),
            collections: collections::Collections::new(store.options().cache_bytes),
            lists: lists::Lists::default(),
            lasting_bytes: Arc::new(Semaphore::new(splices::LASTING_BYTES_MAX)),
            slices: TimeSlices::default(),
            salvaged: salvage::Salvaged::default(),
            catching_up: Mutex::default(),
            rewrites: Semaphore::new(scan::REWRITES_MAX),
            base,
            metadata,
            pauses,
        })
    }

    /// Deletes a register as [`Acceptor::forget`] does, and what this node has cached for its key.
    fn forget(&self, ring: &dyn Placement, listed: &Listed) -> dynamokv_storage::Result<()> {
        let key = ObjectKey::decode(&listed.key)?;
        queue::Queue::forget(self, &key);
        self.collections.forget(key.token());
        self.acceptor.forget(ring, listed)
    }

    /// Returns whether a read of this node's copy may have to wait for a stalled write, while there
    /// is no thread to spare for that. The other owners then answer.
    fn would_stall(&self, partition: PartitionId) -> bool {
        self.blocking.holds_writes() && self.acceptor.is_locked(partition)
    }

    /// Returns this node's stored ballots and value of a key, which may be unsynced or outdated.
    fn own_slot(&self, view: &View, key: &ObjectKey) -> Option<Slot> {
        let partition = view.current.partition_of(key.token());
        if !view.stores(self.me, key.token()) || self.would_stall(partition) {
            return None;
        }
        self.acceptor.read(partition, key).ok()
    }

    fn now(&self) -> Now {
        let reading = self.clock.read();
        let mut now = Now::default();
        now.ms = reading.time.now_ms;
        now.bounds_ms = reading.compared_bounds_ms();
        now.confirmed_ms = self.clock.confirm(&reading);
        now.process = self.process;
        now.monotonic_us = self.ballots.micros();
        now.window_ms = self.config.idempotency_window().as_millis() as u64;
        now
    }

    fn slow(&self) -> Duration {
        Duration::from_millis(self.config.slow_ms)
    }
}

fn unreadable(error: prost::DecodeError) -> dynamokv_coordinator::Error {
    let reason = error.to_string().into();
    dynamokv_storage::Error::InvalidState { reason }.into()
}

/// Returns whether this node is a member of a cluster with registers.
fn has_registers(registers: &Registers) -> bool {
    registers.keyspaces.has_linearizable() && registers.cluster.view().has_member(registers.me)
}
