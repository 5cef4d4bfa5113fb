//! A fake cluster for tests.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use dynamokv_api::Probe;
use dynamokv_proto::pb::{self, call::Operation, reply::Outcome};
use dynamokv_ring::{Member, NodeId, PartitionRing, Placement};
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::sync::mpsc::Receiver;

use crate::mutex::Mutex;
use crate::transport::{AttemptError, Cause, Transport};
use crate::{Client, ClientConfig, Topology};

pub(crate) fn topology_message(members: u64) -> pb::Topology {
    topology_in_zones(members, 1, 3)
}

/// The zone of a node is the remainder of its id by `zones`.
pub(crate) fn topology_in_zones(members: u64, zones: u64, replicas: u32) -> pb::Topology {
    let ids = (1..=members).map(NodeId);
    let zone = |id: NodeId| (id.0 % zones).to_string();
    let members = ids.clone().map(|id| Member::new(id).with_zone(zone(id)));
    let ring = PartitionRing::new(16, replicas as usize, members).expect("a ring");
    let nodes = ids.map(|id| pb::TopologyNode {
        id: id.0,
        name: format!("n{}", id.0),
        address: address(id),
        zone: zone(id),
        weight: 100,
        ..Default::default()
    });
    pb::Topology {
        cluster_id: 1,
        change: 1,
        partitions: 16,
        replicas,
        fingerprint: ring.fingerprint(),
        nodes: nodes.collect(),
        front: false,
        predecessor: None,
    }
}

pub(crate) fn topology(members: u64, knows_the_ring: bool) -> Topology {
    let mut message = topology_message(members);
    message.fingerprint ^= u64::from(!knows_the_ring);
    Topology::new(1, message)
}

pub(crate) fn address(node: NodeId) -> String {
    format!("{}:1", node.0)
}

/// How a node answers.
#[derive(Clone)]
pub(crate) enum Behavior {
    /// Answers after this time.
    Good(Duration),
    Bad(Duration, Cause),
}

/// Nodes without state, behind a transport without a network.
pub(crate) struct Fake {
    pub(crate) topology: Mutex<(u64, pb::Topology)>,
    pub(crate) behaviors: Mutex<BTreeMap<NodeId, Behavior>>,
    /// The calls of each exchange by node, without probes.
    pub(crate) asked: Mutex<Vec<(NodeId, Vec<pb::Call>)>>,
    pub(crate) kept: Mutex<Vec<String>>,
    /// Messages of pipelines.
    pub(crate) messages: AtomicUsize,
}

impl Fake {
    pub(crate) fn new(members: u64) -> Arc<Self> {
        Arc::new(Self {
            topology: Mutex::new((1, topology_message(members))),
            behaviors: Mutex::default(),
            asked: Mutex::default(),
            kept: Mutex::default(),
            messages: AtomicUsize::new(0),
        })
    }

    pub(crate) async fn client(self: &Arc<Self>, config: ClientConfig) -> Client<Arc<Self>> {
        let connected = Client::over(Arc::clone(self), config, ["1:1", "2:1"]);
        connected.await.expect("a client")
    }

    pub(crate) fn behavior(&self, node: u64, behavior: Behavior) {
        self.behaviors.lock().insert(NodeId(node), behavior);
    }

    /// Sets the behavior of several nodes.
    pub(crate) fn behave(&self, nodes: RangeInclusive<u64>, behavior: Behavior) {
        nodes.for_each(|node| self.behavior(node, behavior.clone()));
    }

    pub(crate) fn asked(&self) -> Vec<NodeId> {
        let asked = self.asked.lock();
        asked.iter().map(|(node, _)| *node).collect()
    }

    /// Waits and fails as the node does.
    async fn reach(&self, node: NodeId, timeout: Duration) -> Result<(), AttemptError> {
        let behavior = self.behaviors.lock().get(&node).cloned();
        let (after, cause) = match behavior {
            None => (Duration::ZERO, None),
            Some(Behavior::Good(after)) => (after, None),
            Some(Behavior::Bad(after, cause)) => (after, Some(cause)),
        };

        tokio::time::sleep(after.min(timeout)).await;
        if after >= timeout {
            return Err(AttemptError::new(Cause::Lost, "too slow"));
        }
        cause.map_or(Ok(()), |cause| {
            Err(AttemptError::new(cause, "injected failure"))
        })
    }

    fn replies(&self, node: NodeId, calls: impl IntoIterator<Item = pb::Call>) -> pb::Replies {
        let replies = calls.into_iter().map(|call| reply_to(node, call));
        pb::Replies::new(replies.collect(), Some(self.topology.lock().0))
    }
}

impl Transport for Arc<Fake> {
    async fn exchange(
        &self,
        address: &str,
        message: pb::Calls,
        timeout: Duration,
    ) -> Result<pb::Replies, AttemptError> {
        let node = node_at(address);
        if !message.calls.iter().any(is_probe) {
            self.asked.lock().push((node, message.calls.clone()));
        }
        self.reach(node, timeout).await?;
        Ok(self.replies(node, message.calls))
    }

    fn open_stream(
        &self,
        address: &str,
        calls: Receiver<pb::Calls>,
    ) -> BoxStream<'static, Result<pb::Replies, AttemptError>> {
        let fake = Arc::clone(self);
        let node = node_at(address);
        let stream = stream::unfold((calls, false), move |(mut calls, broken)| {
            let fake = Arc::clone(&fake);
            async move {
                let message = calls.recv().await.filter(|_| !broken)?;
                let behavior = fake.behaviors.lock().get(&node).cloned();
                if let Some(Behavior::Bad(_, cause)) = behavior {
                    return Some((Err(AttemptError::new(cause, "broken")), (calls, true)));
                }
                fake.messages.fetch_add(1, Ordering::Relaxed);

                // In reverse, because clients must not rely on an order.
                let replies = fake.replies(node, message.calls.into_iter().rev());
                Some((Ok(replies), (calls, false)))
            }
        });
        stream.boxed()
    }

    async fn topology(
        &self,
        address: &str,
        request: pb::TopologyRequest,
        timeout: Duration,
    ) -> Result<pb::TopologyResponse, AttemptError> {
        self.reach(node_at(address), timeout).await?;
        let (version, topology) = self.topology.lock().clone();
        Ok(pb::TopologyResponse {
            version,
            topology: (request.known != Some(version)).then_some(topology),
        })
    }

    fn keep_only(&self, addresses: &[&str]) {
        *self.kept.lock() = addresses.iter().map(ToString::to_string).collect();
    }
}

fn node_at(address: &str) -> NodeId {
    let id = address.strip_suffix(":1").and_then(|id| id.parse().ok());
    NodeId(id.expect("an address of a fake"))
}

fn is_probe(call: &pb::Call) -> bool {
    matches!(&call.operation, Some(Operation::Get(get)) if get.program == Probe::Health.program())
}

/// Returns the key of the call as the context.
fn reply_to(node: NodeId, call: pb::Call) -> pb::Reply {
    let coordinator = node.to_string();
    let outcome = match call.operation {
        Some(Operation::Get(get)) => Outcome::Get(pb::GetResponse {
            coordinator,
            context: get.key,
            ..Default::default()
        }),
        Some(Operation::Put(put)) => Outcome::Put(pb::PutResponse {
            coordinator,
            context: put.key,
            siblings: 1,
            ..Default::default()
        }),
        Some(Operation::Delete(delete)) => Outcome::Delete(pb::DeleteResponse {
            coordinator,
            context: delete.key,
            ..Default::default()
        }),
        Some(Operation::ListKeys(_)) => Outcome::ListKeys(Default::default()),
        Some(Operation::Range(_)) => Outcome::Range(Default::default()),
        other => panic!("{other:?}"),
    };
    pb::Reply::plain(call.id, outcome)
}

/// Returns settings for tests in real time, with which a slow machine causes no further request.
pub(crate) fn long_timeouts() -> ClientConfig {
    let minute = Duration::from_secs(60);
    ClientConfig {
        timeout: minute,
        attempt_timeout: minute,
        follow_interval: minute,
        hedge_ratio: 0.0,
        hedge_burst: 0,
        ..ClientConfig::default()
    }
}
