//! Topology: fetched from a seed first, then refreshed when a response reports a change.

use std::sync::{Arc, Weak};

use dynamokv_api::{Failure, Reason};
use dynamokv_proto::pb;
use dynamokv_quorum::ErrorKind;
use futures_util::future::join_all;
use tokio::time::{Duration, Instant};

use crate::error::Details;
use crate::retry::Pauses;
use crate::shared::Shared;
use crate::transport::{AttemptError, Cause, Reply, Request, Transport};
use crate::{ClientConfig, Error, Result, Topology};

/// Returns the topology of the cluster behind the seeds. If the seeds belong to different clusters,
/// the one with the most nodes wins, because a founder that lost its disk is alone in a new one.
/// Repeats until `config.timeout` has passed, since clients may start before the cluster does.
pub(crate) async fn fetch_first<T: Transport>(
    transport: &T,
    seeds: &[String],
    config: &ClientConfig,
) -> Result<Topology> {
    let deadline = Instant::now() + config.timeout;
    let mut pauses = Pauses::new(config, transport.random_seed());
    loop {
        let asked = seeds
            .iter()
            .map(|seed| fetch(transport, seed, None, seeds, config));
        let mut known = None::<Topology>;
        let mut reasons = Vec::new();
        let mut denied = 0;
        for (seed, received) in seeds.iter().zip(join_all(asked).await) {
            match received {
                Ok(Some(received)) => {
                    let is_larger = |known: &Topology| {
                        received.cluster_id() != known.cluster_id()
                            && received.nodes().len() > known.nodes().len()
                    };
                    if known.as_ref().is_none_or(is_larger) {
                        known = Some(received);
                    }
                }
                Ok(None) => reasons.push((seed.clone(), "the response has no topology".to_owned())),
                Err(failed) => {
                    denied += usize::from(failed.cause == Cause::Said(ErrorKind::Denied));
                    reasons.push((seed.clone(), failed.failure.message));
                }
            }
        }
        if let Some(topology) = known {
            return Ok(topology);
        }
        // No later attempt would have another identity.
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

/// Refreshes the topology until the client is dropped.
pub(crate) async fn refresh_periodically<T: Transport>(client: Weak<Shared<T>>) {
    loop {
        let Some((stale, interval)) = client
            .upgrade()
            .map(|client| (Arc::clone(&client.stale), client.config.follow_interval))
        else {
            return;
        };
        // Refresh after a timeout too.
        let _ = tokio::time::timeout(interval, stale.notified()).await;
        let Some(client) = client.upgrade() else {
            return;
        };
        client.refresh().await;
        drop(client);
        // While nodes have different topologies, each response reports a change.
        tokio::time::sleep(REFRESH_PAUSE).await;
    }
}

impl<T: Transport> Shared<T> {
    async fn refresh(&self) {
        let known = self.topology();
        for address in self.topology_sources(&known) {
            match fetch(
                &self.transport,
                &address,
                Some(known.version()),
                &self.seeds,
                &self.config,
            )
            .await
            {
                Ok(Some(received)) if received.replaces(&known) => return self.install(received),
                Ok(_) => return,
                Err(failed) => {
                    tracing::debug!(%address, reason = failed.failure.message, "refreshing the topology failed");
                }
            }
        }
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
    let request = Request::Topology(pb::TopologyRequest { known });
    let answered = transport
        .attempt(address, request, config.attempt_timeout)
        .await?;
    match answered.reply {
        Reply::Topology(received) => Ok(received
            .topology
            .map(|topology| Topology::received(received.version, topology, seeds))),
        _ => Err(AttemptError::new(
            Cause::Lost,
            "the response does not match the request",
        )),
    }
}

const REFRESH_PAUSE: Duration = Duration::from_millis(100);
const SOURCES_MAX: usize = 3;
