//! The Rust client, on a network that reaches all nodes whatever their faults.

use std::sync::Arc;
use std::time::Duration;

use dynamokv::ring::NodeId;
use dynamokv::rpc::pb::kv_server::Kv;
use dynamokv::rpc::{KvFrontEnd, pb};
use dynamokv_api::Trusted;
use dynamokv_client::{
    Answered, AttemptError, Cause, Client, ClientConfig, Failed, Reply, Request, Transport,
};
use futures_util::stream::BoxStream;
use tokio::sync::mpsc::Receiver;
use tokio::time::{sleep, timeout};

use super::cluster::{Node, ROUND_TRIP, site_of};

pub(crate) struct ToNodes {
    nodes: Vec<KvFrontEnd>,
    site: Option<&'static str>,
}

/// Connects a client. If it is in a site, its calls to the other site take a round trip.
pub(crate) async fn connect(nodes: &[Node], site: Option<&'static str>) -> Client<ToNodes> {
    let front_end = |node: &Node| node.service().front_end().local_caller(Arc::new(Trusted));
    let nodes = nodes.iter().map(front_end).collect();
    let client = Client::over(ToNodes { nodes, site }, ClientConfig::default(), ["node:1"]);
    client.await.unwrap()
}

impl Transport for ToNodes {
    async fn ask(&self, to: &str, request: Request, limit: Duration) -> Result<Answered, Failed> {
        let id = to.trim_start_matches("node:").parse().unwrap();
        if self.site.is_some_and(|site| site != site_of(NodeId(id))) {
            sleep(ROUND_TRIP).await;
        }

        let node = &self.nodes[id as usize - 1];
        let served = async {
            Ok(match request {
                Request::Topology(it) => {
                    Reply::Topology(node.topology(call(it, limit)).await?.into_inner())
                }
                Request::Get(it) => Reply::Get(node.get(call(it, limit)).await?.into_inner()),
                Request::Put(it) => Reply::Put(node.put(call(it, limit)).await?.into_inner()),
                other => panic!("{other:?}"),
            })
        };

        let said = |status| AttemptError::said(dynamokv_proto::failure_in(&status).unwrap(), None);
        let answer = timeout(limit, served).await;
        let answer = answer.map_err(|_| AttemptError::new(Cause::Lost, "too slow"))?;
        Ok(Answered {
            reply: answer.map_err(said)?,
            topology: None,
        })
    }

    fn pipeline(
        &self,
        _: &str,
        _: Receiver<pb::PipelineRequest>,
    ) -> BoxStream<'static, Result<pb::PipelineResponse, Failed>> {
        panic!("calls that need a handshake share no stream")
    }

    fn needs_handshake(&self, _: &str) -> bool {
        true
    }

    fn keep_only(&self, _: &[&str]) {}
}

fn call<M>(message: M, limit: Duration) -> tonic::Request<M> {
    let mut call = tonic::Request::new(message);
    call.set_timeout(limit);
    call
}
