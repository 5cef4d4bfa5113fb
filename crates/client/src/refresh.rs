//! Topology: fetched from a seed first, then refreshed when a response reports a change.
//!
//! The *topology* is the view that a client has of the members and the ring. A *seed* is an address
//! that the caller has given.
//!
//! An address may lead to a *foreign* node, one of another cluster. The client stays with the
//! cluster that it chose first. It changes only if that choice was doubtful, or to a *successor*: a
//! cluster that names the known one as its predecessor, as after a restore.

use std::cmp::Reverse;
use std::sync::{Arc, Weak};

use dynamokv_api::cluster_id::is_same_address;
use dynamokv_api::{Failure, Reason};
use dynamokv_proto::pb;
use dynamokv_quorum::ErrorKind;
use futures_util::future::join_all;
use tokio::time::{Duration, Instant};

use crate::error::Details;
use crate::retry::Pauses;
use crate::shared::Shared;
use crate::transport::{AttemptError, Cause, Transport};
use crate::{ClientConfig, Error, Result, Topology, cluster};

/// The cluster that a client has chosen when it connected.
pub(crate) struct Choice {
    pub(crate) topology: Topology,
    /// Whether at most half of the seeds named it, and none is known as its member. It may then be
    /// a foreign cluster, and the client's own nodes were only silent.
    pub(crate) is_doubtful: bool,
}

/// Chooses the cluster behind the seeds. If they belong to different clusters, that of most seeds
/// wins, and then that with the most nodes.
///
/// A cluster that at most half of the seeds name is passed over if only one seed is its member.
/// That seed may be a node that has lost its disk, and has then created a new cluster.
///
/// Retries until `config.timeout` has passed, since clients may start before the cluster does.
pub(crate) async fn fetch_first<T: Transport>(
    transport: &T,
    seeds: &[String],
    config: &ClientConfig,
) -> Result<Choice> {
    let deadline = Instant::now() + config.timeout_of(None);
    let mut pauses = Pauses::new(config, transport.random_seed());
    loop {
        let asked = seeds
            .iter()
            .map(|seed| fetch(transport, seed, None, seeds, config));
        let mut found = Vec::new();
        let mut reasons = Vec::new();
        let mut denied = 0;
        for (seed, received) in seeds.iter().zip(join_all(asked).await) {
            match received {
                Ok(Some(received)) => found.push((seed, received)),
                Ok(None) => reasons.push((seed.clone(), "the response has no topology".to_owned())),
                Err(failed) => {
                    denied += usize::from(failed.cause == Cause::Said(ErrorKind::Denied));
                    reasons.push((seed.clone(), failed.failure.message));
                }
            }
        }
        let ids = Vec::from_iter(found.iter().map(|(_, topology)| topology.cluster_id()));
        found.retain(|(seed, topology)| {
            let votes = ids
                .iter()
                .filter(|id| **id == topology.cluster_id())
                .count();
            let is_stranger = 2 * votes <= seeds.len() && members_among(topology, seeds) == [*seed];
            if is_stranger {
                reasons.push(((*seed).clone(), STRANGER.to_owned()));
            }
            !is_stranger
        });

        if let Some(choice) = choose(found, seeds) {
            return Ok(choice);
        }
        // All seeds have refused the caller's identity, which a retry would not change.
        if denied == seeds.len()
            && let Some((seed, reason)) = reasons.pop()
        {
            let failure = Failure::new(
                ErrorKind::Denied,
                Reason::Denied,
                format!("{seed}: {reason}"),
            );
            return Err(Error::Denied(Details::of(failure, 1)));
        }
        let again = Instant::now() + pauses.next();
        if again >= deadline || seeds.is_empty() {
            return Err(Error::NoSeed { reasons });
        }
        tokio::time::sleep_until(again).await;
    }
}

/// Returns the seeds that are addresses of members; none if the topology does not tell, as that of
/// a gateway.
fn members_among<'a>(topology: &Topology, seeds: &'a [String]) -> Vec<&'a String> {
    let nodes = topology.nodes();
    if topology.ring().is_none() || nodes.iter().any(|node| node.address.is_empty()) {
        return Vec::new();
    }

    let is_member = |seed: &&String| {
        nodes
            .iter()
            .any(|node| is_same_address(seed, &node.address))
    };
    seeds.iter().filter(is_member).collect()
}

/// Chooses the first topology of the cluster that most seeds name, and reports the other seeds.
fn choose(mut found: Vec<(&String, Topology)>, seeds: &[String]) -> Option<Choice> {
    let ids = Vec::from_iter(found.iter().map(|(_, topology)| topology.cluster_id()));
    let votes = |at: usize| ids.iter().filter(|id| **id == ids[at]).count();
    let rank = |at: &usize| {
        let first = ids.iter().position(|id| *id == ids[*at]).unwrap_or(*at);
        Reverse((votes(*at), found[first].1.nodes().len()))
    };
    let chosen = (0..found.len()).min_by_key(rank)?;

    for (seed, topology) in &found {
        if topology.cluster_id() != ids[chosen] {
            cluster::report_foreign(seed);
        }
    }

    let (seed, topology) = found.swap_remove(chosen);
    let is_doubtful =
        2 * votes(chosen) <= seeds.len() && members_among(&topology, seeds).is_empty();
    if is_doubtful {
        cluster::report_doubt(seed, seeds.len());
    }
    Some(Choice {
        topology,
        is_doubtful,
    })
}

/// A cluster that replaces the known one, and has answered in its place at each refresh since a time.
struct Successor {
    id: u64,
    since: Instant,
}

/// Refreshes the topology until the client is dropped.
pub(crate) async fn refresh_periodically<T: Transport>(
    client: Weak<Shared<T>>,
    mut is_doubtful: bool,
) {
    let mut successor = None;
    loop {
        let Some((stale, interval)) = client
            .upgrade()
            .map(|client| (Arc::clone(&client.stale), client.config.follow_interval))
        else {
            return;
        };
        let interval = if is_doubtful {
            interval.min(RECONSIDER_EVERY)
        } else {
            interval
        };

        // Refresh after a timeout too.
        let _ = tokio::time::timeout(interval, stale.notified()).await;
        let Some(client) = client.upgrade() else {
            return;
        };
        is_doubtful = is_doubtful && client.reconsider().await;
        successor = match client.refresh().await {
            Refreshed::OnlyForeign => client.follow_successor(successor).await,
            Refreshed::Answered | Refreshed::Silence => None,
        };
        drop(client);
        // While nodes have different topologies, each response reports a change. Without a pause
        // the refreshes would follow each other at once.
        tokio::time::sleep(REFRESH_PAUSE).await;
    }
}

/// What a refresh has found.
enum Refreshed {
    Answered,
    /// Only nodes of other clusters have answered.
    OnlyForeign,
    Silence,
}

impl<T: Transport> Shared<T> {
    async fn refresh(&self) -> Refreshed {
        let known = self.topology();
        let mut found = Refreshed::Silence;
        for address in self.topology_sources(&known) {
            match self.fetch(&address, &known).await {
                Ok(Some(received)) if received.cluster_id() != known.cluster_id() => {
                    found = Refreshed::OnlyForeign;
                }
                Ok(received) => {
                    if let Some(received) = received.filter(|it| it.replaces(&known)) {
                        self.install(received.with_addresses_of(&known));
                    }
                    return Refreshed::Answered;
                }
                Err(failed) => {
                    tracing::debug!(%address, reason = failed.failure.message, "refreshing the topology failed");
                }
            }
        }
        found
    }

    /// Changes from a [doubtful](Choice::is_doubtful) choice to the cluster that most seeds name.
    /// Returns whether the doubt remains.
    async fn reconsider(&self) -> bool {
        let known = self.topology();
        let ask = |seed| fetch(&self.transport, seed, None, &self.seeds, &self.config);
        let answers = join_all(self.seeds.iter().map(|seed| ask(seed))).await;
        let found = Vec::from_iter(answers.into_iter().flatten().flatten());
        let ids = Vec::from_iter(found.iter().map(Topology::cluster_id));
        let has_majority = |topology: &Topology| {
            let votes = ids.iter().filter(|id| **id == topology.cluster_id());
            2 * votes.count() > self.seeds.len()
        };

        let Some(named) = found.into_iter().find(has_majority) else {
            return true;
        };
        if named.cluster_id() != known.cluster_id() {
            self.change_cluster(&known, named);
        }
        false
    }

    fn change_cluster(&self, known: &Topology, named: Topology) {
        let id = named.cluster_id();
        self.install(named);
        self.note_cluster_change(known.cluster_id(), id);
    }

    /// Changes to the cluster that replaces the known one, once it has answered in its place for
    /// `SUCCESSOR_WAIT`. Until then it returns that successor, which the next call gets as
    /// `before`.
    async fn follow_successor(&self, before: Option<Successor>) -> Option<Successor> {
        let known = self.topology();
        let named = self.find_successor(&known).await?;
        let id = named.cluster_id();
        let successor = before
            .filter(|before| before.id == id)
            .unwrap_or(Successor {
                id,
                since: Instant::now(),
            });

        if successor.since.elapsed() < SUCCESSOR_WAIT {
            // Close all connections and refresh again: a new connection may lead to another server
            // behind the same address.
            self.transport.keep_only(&[]);
            self.stale.notify_one();
            return Some(successor);
        }

        self.change_cluster(&known, named);
        None
    }

    /// Returns the topology of a cluster that replaces the known one, if no member answers for
    /// that. A cluster that does not name the known one as its predecessor is not followed: it may
    /// be empty, and waiting for its restore.
    async fn find_successor(&self, known: &Topology) -> Option<Topology> {
        let members = known.nodes().iter().map(|node| &node.address);
        let members =
            members.filter(|address| !address.is_empty() && !self.seeds.contains(address));
        let addresses = self.seeds.iter().chain(members);
        let answers = join_all(addresses.map(|address| self.fetch(address, known))).await;

        let mut successor = None;
        for answer in answers.into_iter().flatten() {
            // Any answer from the known cluster shows that it still exists, and ends the search.
            let other = answer.filter(|it| it.cluster_id() != known.cluster_id())?;
            if other.predecessor() == Some(known.cluster_id()) {
                successor.get_or_insert(other);
            }
        }
        successor
    }

    async fn fetch(
        &self,
        address: &str,
        known: &Topology,
    ) -> Result<Option<Topology>, AttemptError> {
        let version = Some(known.version());
        fetch(&self.transport, address, version, &self.seeds, &self.config).await
    }

    /// Addresses to ask for the topology: the node that reported a change, then some others, then
    /// the seeds.
    fn topology_sources(&self, known: &Topology) -> Vec<String> {
        let mut state = self.state.lock();
        let reporter = state.reporter.take();
        let mut others: Vec<_> = known.nodes().iter().collect();
        state.random.shuffle(&mut others);
        others.sort_by_key(|node| {
            (
                Some(node.id) != reporter,
                state.breakers.is_avoided(node.id),
            )
        });
        let nodes = others.into_iter().map(|node| node.address.clone());
        let nodes = nodes
            .filter(|address| !address.is_empty())
            .take(SOURCES_MAX);
        nodes.chain(self.seeds.iter().cloned()).collect()
    }

    fn install(&self, topology: Topology) {
        tracing::debug!(
            change = topology.change(),
            nodes = topology.nodes().len(),
            "topology changed"
        );
        let addresses: Vec<&str> = topology
            .nodes()
            .iter()
            .map(|node| node.address.as_str())
            .chain(self.seeds.iter().map(String::as_str))
            .collect();
        self.transport.keep_only(&addresses);
        *self.topology.lock() = Arc::new(topology);
        self.check_zone();
    }
}

/// Fetches the topology of a node; `None` if it is the known one.
async fn fetch<T: Transport>(
    transport: &T,
    address: &str,
    known: Option<u64>,
    seeds: &[String],
    config: &ClientConfig,
) -> Result<Option<Topology>, AttemptError> {
    let request = pb::TopologyRequest { known };
    let response = transport
        .topology(address, request, config.background_timeout())
        .await?;
    Ok(response
        .topology
        .map(|topology| Topology::received(response.version, topology, seeds)))
}

const STRANGER: &str = "its cluster has no member at any other of the given addresses, and may be a \
                        foreign one; if it is the right one, give only its addresses";

/// Time for which only another cluster must answer. A seed may be a load balancer, with one foreign
/// server among many.
const SUCCESSOR_WAIT: Duration = Duration::from_secs(2);
/// Longest interval between refreshes while the choice of the cluster is doubtful.
const RECONSIDER_EVERY: Duration = Duration::from_secs(1);
const REFRESH_PAUSE: Duration = Duration::from_millis(100);
/// Members that one refresh asks before it turns to the seeds.
const SOURCES_MAX: usize = 3;
