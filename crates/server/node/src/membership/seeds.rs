//! Resolves the names among the seeds, and contacts the addresses that they list.
//!
//! Gossip itself hands a name to one connection, which reaches only the first of its addresses. That
//! may be this node's own.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_gossip::Gossip;
use futures_util::future::{BoxFuture, try_join_all};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::base::Base;
use crate::base::workers::{Ended, Worker};
use crate::local::ticks;

/// Returns all addresses of a name, each as `host:port`.
#[doc(hidden)]
pub type Resolver =
    Arc<dyn Fn(String) -> BoxFuture<'static, io::Result<Vec<String>>> + Send + Sync>;

/// Longest wait for the resolver.
pub(crate) const LOOKUP_MAX: Duration = Duration::from_secs(2);
/// Number of addresses that a node without a cluster or a peer contacts in one round.
const CONTACTS_WHEN_ALONE: usize = 16;
/// Gossip intervals between the rounds of a node that misses no member. A new node for which the
/// name omits all members must be found while it still listens for a cluster.
const CALM_INTERVALS: u32 = 3;

/// The seeds of a node, as the resolver has last seen them.
pub(crate) struct Seeds {
    /// `None` on a network whose names each stand for one node.
    resolver: Option<Resolver>,
    others: Mutex<Result<BTreeSet<String>, String>>,
}

impl Seeds {
    pub(crate) fn new(resolver: Option<Resolver>) -> Self {
        Self {
            resolver,
            others: Mutex::new(Err("the seeds are not resolved yet".to_owned())),
        }
    }

    /// Returns the addresses of all seeds but this node's own, or why they are not known.
    pub(crate) fn others(&self) -> Result<BTreeSet<String>, String> {
        self.others.lock().clone()
    }

    /// Returns the addresses of a name, of which there is at least one, or why they are not known.
    pub(crate) async fn resolve(&self, name: &str) -> Result<BTreeSet<String>, String> {
        let Some(resolver) = self.resolver.as_ref().filter(|_| is_name(name)) else {
            return Ok(BTreeSet::from([name.to_owned()]));
        };

        let failure = match timeout(LOOKUP_MAX, resolver(name.to_owned())).await {
            Ok(Ok(addresses)) if !addresses.is_empty() => {
                return Ok(BTreeSet::from_iter(addresses));
            }
            Ok(Ok(_)) => "it lists no address".to_owned(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no answer within {LOOKUP_MAX:?}"),
        };
        Err(format!("{name} does not resolve: {failure}"))
    }

    /// Runs for as long as the node does.
    pub(crate) async fn run(&self, base: &Base, worker: &Worker) -> Ended {
        let config = &base.config;
        let has_names = self.resolver.is_some() && config.seeds.iter().any(|seed| is_name(seed));
        if !has_names && config.expect == 0 {
            let _idle = worker.resting();
            return std::future::pending().await;
        }

        let gossip = base.cluster.gossip();
        let own = gossip.with(|gossip| gossip.local().profile.address.clone());
        let mut turn = 0;
        loop {
            let others = self.resolve_others(&config.seeds, &own).await;
            if let Ok(others) = &others {
                gossip.with(|gossip| contact(gossip, others, &mut turn));
            }
            *self.others.lock() = others;

            // A member that is down may be at a new address, and know none of the present ones.
            let mut changes = base.cluster.changes();
            let has_cause = async {
                ticks::sleep(config.gossip_interval()).await;
                while gossip.with(|gossip| misses_no_member(gossip)) {
                    changes.changed().await;
                }
            };
            let calm = config.gossip_interval() * CALM_INTERVALS;
            worker.rest_until(has_cause, calm).await;
        }
    }

    async fn resolve_others(
        &self,
        seeds: &[String],
        own: &str,
    ) -> Result<BTreeSet<String>, String> {
        let listed = try_join_all(seeds.iter().map(|seed| self.resolve(seed))).await?;

        // If this node's own name does not resolve, its address stays in the list. It then counts
        // as another seed, which has not answered yet.
        let own = self.resolve(own).await.unwrap_or_default();
        Ok(&listed.into_iter().flatten().collect() - &own)
    }
}

fn is_name(address: &str) -> bool {
    address.parse::<SocketAddr>().is_err()
}

fn misses_no_member(gossip: &Gossip) -> bool {
    let ring_state = gossip.ring_state();
    ring_state
        .is_some_and(|ring_state| ring_state.needed().into_iter().all(|id| gossip.is_live(id)))
}

/// Contacts the listed addresses in turn, from the one after the last call's.
fn contact(gossip: &mut Gossip, listed: &BTreeSet<String>, turn: &mut usize) {
    // A node that may create the cluster needs the answer of each address. So without a cluster, it
    // also contacts the addresses of nodes that gossip shows as live.
    let has_cluster = gossip.ring_state().is_some();
    let live = BTreeSet::from_iter(gossip.live().filter_map(|id| gossip.address_of(id)));
    let is_due = |address: &&String| !(has_cluster && live.contains(address.as_str()));
    let due = Vec::from_iter(listed.iter().filter(is_due).cloned());

    let is_alone = !has_cluster || live.len() == 1;
    let count = due
        .len()
        .min(if is_alone { CONTACTS_WHEN_ALONE } else { 1 });
    for _ in 0..count {
        *turn = (*turn + 1) % due.len();
        gossip.contact_address(due[*turn].clone());
    }
}
