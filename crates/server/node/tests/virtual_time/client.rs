//! The Rust client, on a network that reaches all nodes whatever their faults.

use std::sync::Arc;
use std::time::Duration;

use dynamokv::ring::NodeId;
use dynamokv::rpc::pb::kv_server::Kv;
use dynamokv::rpc::pb::store_server::Store;
use dynamokv::rpc::{KvFrontEnd, pb};
use dynamokv_api::Trusted;
use dynamokv_client::{AttemptError, Cause, Client, ClientConfig, Transport};
use futures_util::stream::BoxStream;
use tokio::sync::mpsc::Receiver;
use tokio::time::{sleep, timeout};
use tonic::{Request, Response, Status};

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

impl ToNodes {
    async fn call<'a, M, R, F>(
        &'a self,
        to: &str,
        message: M,
        limit: Duration,
        method: impl FnOnce(&'a KvFrontEnd, Request<M>) -> F,
    ) -> Result<R, AttemptError>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let id = to.trim_start_matches("node:").parse().unwrap();
        if self.site.is_some_and(|site| site != site_of(NodeId(id))) {
            sleep(ROUND_TRIP).await;
        }

        let mut call = Request::new(message);
        call.set_timeout(limit);
        let answer = timeout(limit, method(&self.nodes[id as usize - 1], call)).await;

        let said = |status| AttemptError::said(dynamokv_proto::failure_in(&status).unwrap(), None);
        let answer = answer.map_err(|_| AttemptError::new(Cause::Lost, "too slow"))?;
        answer.map(Response::into_inner).map_err(said)
    }
}

impl Transport for ToNodes {
    async fn exchange(
        &self,
        to: &str,
        calls: pb::Calls,
        limit: Duration,
    ) -> Result<pb::Replies, AttemptError> {
        self.call(to, calls, limit, Store::batch).await
    }

    async fn topology(
        &self,
        to: &str,
        request: pb::TopologyRequest,
        limit: Duration,
    ) -> Result<pb::TopologyResponse, AttemptError> {
        self.call(to, request, limit, |node, call| node.topology(call))
            .await
    }

    fn open_stream(
        &self,
        _: &str,
        _: Receiver<pb::Calls>,
    ) -> BoxStream<'static, Result<pb::Replies, AttemptError>> {
        panic!("calls that need a handshake share no stream")
    }

    fn needs_handshake(&self, _: &str) -> bool {
        true
    }

    fn keep_only(&self, _: &[&str]) {}
}
