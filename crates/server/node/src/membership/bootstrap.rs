//! Creates a new cluster, and prevents a second one of the same name.
//!
//! Without `seeds` there is no node to ask, and the cluster is created at the start. With them, all
//! nodes may have the same settings: only the first seed creates the cluster, and only when all
//! others have answered that they know none. Otherwise a first seed that has lost its disk would
//! create a second cluster beside its old one.
//!
//! With `expect`, no seed need be the first. The nodes agree on a [`founder`], which waits for the
//! same answers from every address of the seeds.
//!
//! All seeds may have lost their disks, while other members run on. Those keep calling the nodes that
//! they miss, so the founder listens for a while, and creates nothing after such a call.
//!
//! The *founder* is the node that creates the cluster, and a *ring state* is the identity of a
//! cluster with its ring. `planted::is` enables a deliberate bug, in tests only.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_gossip::{Contact, Gossip, RingState};
use dynamokv_ring::{Member, NodeId, Zone};
use dynamokv_storage::{ObjectStore, planted};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::founder;
use super::seeds::Seeds;
use crate::base::saved_state::{self, SavedMembership};
use crate::{Error, NodeConfig};

/// Gossip intervals after the creation in which this node stops if it meets an older cluster of the
/// same name. Later it holds data that must not be given up for such a report.
const YOUNG: u32 = 60;
/// Gossip intervals for which a founder listens for an older cluster.
const LISTENS: u32 = 10;
/// Gossip intervals after which the call of another cluster is no longer reported.
const CALL_REPORTED: u32 = 60;

/// Whether this node creates a cluster, and when.
pub(crate) struct Bootstrap {
    plan: Plan,
    seeds: Arc<Seeds>,
    /// When this node created a cluster, if it did so since its start.
    founded: Mutex<Option<Instant>>,
    /// The last call that a cluster of this name has meant for another node at this address.
    overheard: Mutex<Option<Call>>,
    started: Instant,
    interval: Duration,
}

/// A message from a member of a cluster of this name: its sender, and the id of its cluster.
#[derive(Debug, Clone)]
struct Call {
    from: String,
    cluster: u64,
    at: Instant,
}

/// What the settings make this node do if it knows no cluster.
#[derive(Debug, PartialEq)]
enum Plan {
    /// Joins a cluster, or waits.
    Join,
    /// Creates the cluster at once, since there is no other node to ask.
    AtStart(RingState),
    /// Creates the cluster when all of these addresses have answered that they know none.
    After(Vec<String>, RingState),
    /// `bootstrap` is set, but this other address is the first of `seeds`.
    ByOther(String),
    /// Creates the cluster if so many nodes support this one, and no address of the seeds knows one.
    Supported(usize, RingState),
}

impl Bootstrap {
    /// Makes the plan for a node that others reach at `address`.
    pub(crate) fn new(
        config: &NodeConfig,
        me: NodeId,
        address: &str,
        seeds: Arc<Seeds>,
        random_seed: u64,
    ) -> Result<Self, Error> {
        Ok(Self {
            plan: Plan::new(config, me, address, random_seed)?,
            seeds,
            founded: Mutex::default(),
            overheard: Mutex::default(),
            started: Instant::now(),
            interval: config.gossip_interval(),
        })
    }

    /// Returns the cluster to create at the start, before any node is asked.
    pub(crate) fn at_start(&self) -> Option<&RingState> {
        match &self.plan {
            Plan::AtStart(ring_state) => Some(ring_state),
            _ => None,
        }
    }

    /// Takes this node's part in the choice of a founder. Returns the cluster to create now.
    pub(crate) fn due(&self, gossip: &mut Gossip) -> Option<&RingState> {
        match &self.plan {
            Plan::After(others, ring_state) => {
                // `may_bootstrap` holds once all these addresses have answered that they know no
                // cluster.
                let is_first = self.has_listened() && self.overheard.lock().is_none();
                (is_first && gossip.may_bootstrap(others)).then_some(ring_state)
            }
            Plan::Supported(expected, ring_state) => {
                let listed = self.seeds.others();
                founder::support(gossip, |gossip, id| {
                    is_gone(gossip, id, listed.as_ref().ok())
                });
                self.obstacle(gossip, *expected)
                    .is_none()
                    .then_some(ring_state)
            }
            _ => None,
        }
    }

    fn has_listened(&self) -> bool {
        self.started.elapsed() >= self.interval * LISTENS
    }

    /// Describes what keeps this node from creating a cluster of `expected` nodes now.
    fn obstacle(&self, gossip: &Gossip, expected: usize) -> Option<String> {
        let listed = match self.seeds.others() {
            Ok(listed) => Vec::from_iter(listed),
            Err(failure) => return Some(failure),
        };
        if !gossip.may_bootstrap(&listed) && !planted::is("listed-address-skipped") {
            return Some(format!("{} must answer first", silent(gossip, &listed)));
        }

        // Only a recent call counts here: with `expect` no operator would restart this node, so a
        // cluster that has stopped calling is taken to be gone.
        if let Some(Call { from, .. }) = self.recent_call() {
            return Some(format!("{from} belongs to a cluster of this name"));
        }

        let supporters = founder::supporters(gossip).len();
        if supporters < expected && !planted::is("expected-number-ignored") {
            return Some(format!(
                "{supporters} of the {expected} expected nodes agree on a founder"
            ));
        }
        if founder::candidate(gossip) != Some(gossip.id()) {
            return Some("another node is about to create it".to_owned());
        }
        (!self.has_listened()).then(|| self.listens())
    }

    fn listens(&self) -> String {
        let time = self.interval * LISTENS;
        format!("it creates one {time:?} after its start, unless an older one calls")
    }

    fn recent_call(&self) -> Option<Call> {
        let call = self.overheard.lock().clone();
        call.filter(|call| call.at.elapsed() < self.interval * CALL_REPORTED)
    }

    /// Records that a member of a cluster of this name has called another node at this address.
    pub(crate) fn overhear(&self, from: &str, cluster: u64) {
        *self.overheard.lock() = Some(Call {
            from: from.to_owned(),
            cluster,
            at: Instant::now(),
        });
    }

    /// Returns the member of a cluster other than `own` that has lately called a node at this address.
    pub(crate) fn called_by_other(&self, own: u64) -> Option<String> {
        let call = self.recent_call()?;
        (own != 0 && call.cluster != own).then_some(call.from)
    }

    /// Returns whether the cluster is created by the agreement of several seeds.
    pub(crate) fn asks_seeds(&self) -> bool {
        matches!(self.plan, Plan::After(..))
    }

    /// Records that the cluster was created.
    fn note_created(&self) {
        *self.founded.lock() = Some(Instant::now());
    }

    /// Returns whether the cluster is so new that an older one of the same name replaces it.
    pub(crate) fn is_young(&self) -> bool {
        let founded = self.founded.lock();
        founded.is_some_and(|at| at.elapsed() < self.interval * YOUNG)
    }

    /// Describes what a node without a cluster waits for, beside an answer of its seeds.
    pub(crate) fn waits_for(&self, gossip: &Gossip) -> String {
        match &self.plan {
            Plan::After(others, _) => {
                if let Some(Call { from, .. }) = &*self.overheard.lock() {
                    return format!(
                        "it creates none, since {from} belongs to a cluster of this name: add that \
                         node to `seeds`, or restart this one if that cluster is gone for good"
                    );
                }

                match silent(gossip, others).as_str() {
                    "" => self.listens(),
                    silent => format!("it creates one when {silent} have answered"),
                }
            }
            Plan::Supported(expected, _) => self.obstacle(gossip, *expected).unwrap_or_default(),
            Plan::ByOther(first) => format!(
                "{first}, the first of `seeds`, creates it; if that means this node, write it as {}",
                gossip.local().profile.address
            ),
            Plan::Join | Plan::AtStart(_) => String::new(),
        }
    }
}

/// Lists those of these addresses that have not answered.
fn silent(gossip: &Gossip, addresses: &[String]) -> String {
    let has_answered =
        |address| matches!(gossip.contact_at(address), Some(Contact::Answered { .. }));
    let addresses = addresses.iter().map(String::as_str);
    Vec::from_iter(addresses.filter(|address| !has_answered(address))).join(", ")
}

/// Returns whether a node is down, and all `listed` addresses answer without it.
fn is_gone(gossip: &Gossip, id: NodeId, listed: Option<&BTreeSet<String>>) -> bool {
    let all_answer =
        |listed: &BTreeSet<String>| gossip.may_bootstrap(&Vec::from_iter(listed.clone()));
    !gossip.is_live(id) && listed.is_some_and(all_answer)
}

impl Plan {
    fn new(
        config: &NodeConfig,
        me: NodeId,
        address: &str,
        random_seed: u64,
    ) -> Result<Self, Error> {
        if !config.founds() || config.replaces_by_id() {
            return Ok(Self::Join);
        }

        let ring_state = RingState::bootstrap(
            // The id of the cluster. 0 stands for no cluster.
            random_seed.rotate_left(32).max(1),
            &config.cluster,
            config.partitions,
            config.copies(),
            member(config, me),
        )?;
        let mut others = config.seeds.clone();
        others.retain(|seed| seed != address);

        Ok(match config.seeds.first() {
            _ if others.is_empty() && config.expect <= 1 => Self::AtStart(ring_state),
            _ if config.expect > 0 => Self::Supported(config.expect, ring_state),
            Some(first) if first != address => Self::ByOther(first.clone()),
            _ => Self::After(others, ring_state),
        })
    }
}

/// Makes this node the first member of a new cluster.
pub(crate) fn bootstrap_cluster(
    store: &ObjectStore,
    old: SavedMembership,
    ring_state: &RingState,
    bootstrap: &Bootstrap,
) -> Result<SavedMembership, Error> {
    saved_state::save_new_cluster(store, ring_state)?;
    bootstrap.note_created();
    let partitions = ring_state.partitions;
    let replicas = ring_state.current.replicas;
    tracing::info!(cluster = %ring_state.cluster_name, partitions, replicas, "cluster founded");
    Ok(SavedMembership {
        ring_state: Some(ring_state.clone()),
        member: true,
        ..old
    })
}

fn member(config: &NodeConfig, id: NodeId) -> Member {
    Member::new(id)
        .with_weight(config.weight)
        .with_zone(Zone::from(config.zone.as_str()))
}

#[cfg(test)]
mod tests {
    use dynamokv_gossip::{Config, LocalNode};

    use super::*;

    fn plan(bootstrap: bool, seeds: &[&str], address: &str) -> Plan {
        let config = NodeConfig {
            bootstrap,
            seeds: seeds.iter().map(|seed| (*seed).to_owned()).collect(),
            ..NodeConfig::default()
        };
        Plan::new(&config, NodeId(1), address, 1).unwrap()
    }

    #[test]
    fn exactly_one_of_several_equal_nodes_creates_the_cluster() {
        let seeds = ["a:1", "b:1", "c:1"];
        let plans = seeds.map(|address| plan(true, &seeds, address));
        assert!(matches!(&plans[0], Plan::After(others, _) if others[..] == ["b:1", "c:1"]));
        assert_eq!(plans[1..], [(); 2].map(|()| Plan::ByOther("a:1".into())));
        assert_eq!(plan(false, &seeds, "a:1"), Plan::Join);
        assert!(matches!(plan(true, &[], "a:1"), Plan::AtStart(_)));
        assert!(matches!(plan(true, &["a:1"], "a:1"), Plan::AtStart(_)));
    }

    #[tokio::test(start_paused = true)]
    async fn the_cluster_is_created_when_all_seeds_know_none_and_no_older_one_calls() {
        let config = NodeConfig {
            bootstrap: true,
            seeds: ["a:1", "b:1", "c:1"].map(String::from).into(),
            ..NodeConfig::default()
        };
        let seeds = Arc::new(Seeds::new(None));
        let bootstrap = Bootstrap::new(&config, NodeId(1), "a:1", seeds, 1).unwrap();
        tokio::time::sleep(config.gossip_interval() * LISTENS).await;

        let local = LocalNode::new(NodeId(1), 1, "a:1");
        let now = Instant::now().into_std();
        let mut gossip = Gossip::new(Config::new("c"), local, Vec::new(), 1, now).unwrap();
        let mut after = |seed: &str, contact| {
            gossip.note_contact(seed, contact);
            bootstrap.due(&mut gossip).is_some()
        };
        let none = Contact::Answered { cluster_id: None };
        let silent = Contact::Failed {
            reason: "refused".into(),
        };
        assert!(!after("b:1", none.clone()));
        assert!(!after("c:1", silent));
        assert!(!after(
            "c:1",
            Contact::Answered {
                cluster_id: Some(7)
            }
        ));
        assert!(after("c:1", none.clone()));

        bootstrap.overhear("d:1", 7);
        assert!(!after("c:1", none));
    }
}
