//! A fake cluster for tests.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use dynamokv_api::Probe;
use dynamokv_proto::pb;
use dynamokv_proto::pb::operation::Operation as Asked;
use dynamokv_proto::pb::operation_result::Result as Told;
use dynamokv_ring::{Member, NodeId, PartitionRing, Placement};
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::sync::mpsc::Receiver;

use crate::mutex::Mutex;
use crate::transport::{Answered, AttemptError, Cause, Failed, Reply, Request, Transport};
use crate::wire::Received;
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
    /// Requests by node, without probes and those for the topology.
    pub(crate) asked: Mutex<Vec<(NodeId, Request)>>,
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
}

impl Transport for Arc<Fake> {
    async fn ask(
        &self,
        address: &str,
        request: Request,
        timeout: Duration,
    ) -> Result<Answered, Failed> {
        let node = node_at(address);
        let is_topology = matches!(request, Request::Topology(_));
        let is_probe =
            matches!(&request, Request::Get(get) if get.program == Probe::Health.program());
        if !is_topology && !is_probe {
            self.asked.lock().push((node, request.clone()));
        }
        let behavior = self.behaviors.lock().get(&node).cloned();
        let (after, cause) = match behavior {
            None => (Duration::ZERO, None),
            Some(Behavior::Good(after)) => (after, None),
            Some(Behavior::Bad(after, cause)) => (after, Some(cause)),
        };
        if after >= timeout {
            tokio::time::sleep(timeout).await;
            return Err(AttemptError::new(Cause::Lost, "too slow").into());
        }
        tokio::time::sleep(after).await;
        let (version, topology) = self.topology.lock().clone();
        if let Some(cause) = cause {
            return Err(AttemptError::new(cause, "injected failure").into());
        }
        let reply = match request {
            Request::Topology(asked) => Reply::Topology(pb::TopologyResponse {
                version,
                topology: (asked.known != Some(version)).then_some(topology),
            }),
            Request::Batch(batch) => {
                let each = batch.operations.into_iter();
                let results = each.map(|operation| response_to(node, operation));
                Reply::Batch(pb::BatchResponse {
                    results: results.collect(),
                })
            }
            Request::ListKeys(_) => Reply::ListKeys(pb::ListKeysResponse::default()),
            Request::Range(_) => Reply::Range(pb::RangeResponse::default()),
            operation => {
                let result = response_to(node, operation.into());
                Received::of(result.into()).expect("an answer").reply
            }
        };
        Ok(Answered {
            reply,
            topology: Some(version),
        })
    }

    fn pipeline(
        &self,
        address: &str,
        requests: Receiver<pb::PipelineRequest>,
    ) -> BoxStream<'static, Result<pb::PipelineResponse, Failed>> {
        let fake = Arc::clone(self);
        let node = node_at(address);
        let stream = stream::unfold((requests, false), move |(mut requests, broken)| {
            let fake = Arc::clone(&fake);
            async move {
                let request = requests.recv().await.filter(|_| !broken)?;
                let behavior = fake.behaviors.lock().get(&node).cloned();
                if let Some(Behavior::Bad(_, cause)) = behavior {
                    return Some((
                        Err(AttemptError::new(cause, "broken").into()),
                        (requests, true),
                    ));
                }
                fake.messages.fetch_add(1, Ordering::Relaxed);
                // In reverse, because clients must not rely on an order.
                let results = request.operations.into_iter().rev().map(|numbered| {
                    let result = response_to(node, numbered.operation.unwrap_or_default());
                    pb::NumberedResult {
                        id: numbered.id,
                        result: Some(result),
                    }
                });
                let response = pb::PipelineResponse {
                    results: results.collect(),
                    topology: fake.topology.lock().0,
                };
                Some((Ok(response), (requests, false)))
            }
        });
        stream.boxed()
    }

    fn keep_only(&self, addresses: &[&str]) {
        *self.kept.lock() = addresses.iter().map(ToString::to_string).collect();
    }
}

fn node_at(address: &str) -> NodeId {
    let id = address.strip_suffix(":1").and_then(|id| id.parse().ok());
    NodeId(id.expect("an address of a fake"))
}

/// Returns the key of the request as the context.
fn response_to(node: NodeId, operation: pb::Operation) -> pb::OperationResult {
    let coordinator = node.to_string();
    let result = match operation.operation {
        Some(Asked::Get(get)) => Told::Get(pb::GetResponse {
            coordinator,
            context: get.key,
            ..Default::default()
        }),
        Some(Asked::Put(put)) => Told::Put(pb::PutResponse {
            coordinator,
            context: put.key,
            siblings: 1,
            ..Default::default()
        }),
        Some(Asked::Delete(delete)) => Told::Delete(pb::DeleteResponse {
            coordinator,
            context: delete.key,
            ..Default::default()
        }),
        None => panic!("no operation"),
    };
    pb::OperationResult {
        result: Some(result),
    }
}

/// Returns settings for tests in real time, with which a slow machine causes no further request.
pub(crate) fn patient() -> ClientConfig {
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
