//! Linearizable keyspaces: each key is a register that a majority of its owners decides.
//!
//! `dynamokv_register` has the rules, and `docs/registers.md` the reasons.
//!
//! - [`requests`]: reads and writes of clients, which a [`proposer`] decides in rounds.
//! - [`peers`]: whom a round asks; [`answer`]: the side of an owner.
//! - [`catch_up`]: an owner that is new, has started or has lost data becomes a voter.
//! - [`sweep`]: repair, expiry, and the end of deleted registers. Both read the pages of a [`survey`].
//!
//! Rule: a register is never copied. Only a round of the protocol writes it.

pub(crate) mod answer;
mod ballots;
pub(crate) mod catch_up;
pub(crate) mod local;
mod peers;
mod proposer;
pub(crate) mod requests;
mod survey;
pub(crate) mod sweep;

use std::sync::Arc;

use dynamokv_coordinator::Membership;
use dynamokv_register::Acceptor;
use quick_cache::sync::Cache;
use tokio::sync::Mutex;

use crate::base::{Base, deref_to_base};
use crate::cluster_settings::Features;
use crate::transport::Transport;

/// Number of keys whose next ballot this node remembers, about 150 bytes each.
const PROMISES_MAX: usize = 1 << 17;

/// What a node has for its registers.
pub(crate) struct Registers<T> {
    base: Arc<Base<T>>,
    features: Arc<Features>,
    pub(crate) acceptor: Acceptor,
    ballots: ballots::Ballots,
    /// By the hash of the key. The lock keeps rounds of this node from interrupting each other.
    promises: Cache<u128, Arc<Mutex<Option<proposer::Promise>>>>,
    /// Held during a catch-up, since a second one would void the first.
    catching_up: Mutex<()>,
}
deref_to_base!(Registers);

impl<T> Registers<T> {
    pub(crate) fn open(base: Arc<Base<T>>, features: Arc<Features>) -> Result<Self, crate::Error> {
        let (store, now_ms) = (&base.store, base.clock.machine_ms());
        Ok(Self {
            acceptor: Acceptor::open(Arc::clone(store))?,
            ballots: ballots::Ballots::new(now_ms, store.options().random_seed),
            promises: Cache::new(PROMISES_MAX),
            catching_up: Mutex::default(),
            base,
            features,
        })
    }
}

/// Returns whether this node is a member of a cluster with registers.
fn has_registers<T: Transport>(registers: &Registers<T>) -> bool {
    registers.keyspaces.has_linearizable() && registers.cluster.view().has_member(registers.me)
}
