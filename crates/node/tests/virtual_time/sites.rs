//! Two sites with two copies in each: quorums of two never wait for the far site.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dynamokv::ring::NodeId;
use dynamokv::rpc::KvFrontEnd;
use dynamokv::rpc::pb::kv_server::Kv;
use dynamokv::rpc::pb::{PipelineRequest, PipelineResponse};
use dynamokv_api::Trusted;
use dynamokv_client::{
    Answered, Client, ClientConfig, Context, Failed, Options, Reply, Request, Transport,
};
use futures_util::stream::BoxStream;
use tokio::sync::mpsc::Receiver;
use tokio::time::{Instant, sleep};

use crate::cluster::{Network, Node, ROUND_TRIP, members, site_of};

/// The network as a client in one site has it.
struct FromSite {
    site: &'static str,
    nodes: Vec<(NodeId, KvFrontEnd)>,
}

impl Transport for FromSite {
    async fn ask(&self, to: &str, request: Request, _: Duration) -> Result<Answered, Failed> {
        let mut nodes = self.nodes.iter();
        let (id, node) = nodes
            .find(|(id, _)| to == format!("node:{}", id.0))
            .unwrap();
        if site_of(*id) != self.site {
            sleep(ROUND_TRIP).await;
        }
        let reply = match request {
            Request::Topology(asked) => {
                Reply::Topology(node.topology(call(asked)).await.unwrap().into_inner())
            }
            Request::Get(get) => Reply::Get(node.get(call(get)).await.unwrap().into_inner()),
            Request::Put(put) => Reply::Put(node.put(call(put)).await.unwrap().into_inner()),
            other => panic!("{other:?}"),
        };
        let topology = None;
        Ok(Answered { reply, topology })
    }

    fn pipeline(
        &self,
        _: &str,
        _: Receiver<PipelineRequest>,
    ) -> BoxStream<'static, Result<PipelineResponse, Failed>> {
        panic!("calls that follow each other share no stream")
    }

    fn keep_only(&self, _: &[&str]) {}
}

fn call<M>(message: M) -> tonic::Request<M> {
    tonic::Request::new(message)
}

/// Returns a client in each site, with R = W = `quorum`.
async fn clients(nodes: &[Node], quorum: u32) -> Vec<Client<FromSite>> {
    let front_end = |node: &Node| {
        let front_end = node.service().front_end();
        (node.id(), front_end.local_caller(Arc::new(Trusted)))
    };
    let mut clients = Vec::new();
    for site in BTreeSet::from_iter(nodes.iter().map(|node| site_of(node.id()))) {
        let nodes = nodes.iter().map(front_end).collect();
        let client = Client::over(
            FromSite { site, nodes },
            ClientConfig::default(),
            ["node:1"],
        );
        clients.push(client.await.unwrap().with_zone(site).with(Options {
            r: Some(quorum),
            w: Some(quorum),
            ..Options::default()
        }));
    }
    clients
}

const KEYS: usize = 50;

/// Runs a request for each key from each site, and returns how many have waited for the far site.
async fn far_waits(
    clients: &[Client<FromSite>],
    request: impl AsyncFn(&Client<FromSite>, String),
) -> usize {
    let mut waits = 0;
    for (site, client) in clients.iter().enumerate() {
        for number in 0..KEYS {
            let start = Instant::now();
            request(client, format!("{site} {number}")).await;
            waits += usize::from(start.elapsed() >= ROUND_TRIP / 2);
        }
    }
    waits
}

async fn write(client: &Client<FromSite>, key: String) {
    client.put_with(key, "v", &Context::new()).await.unwrap();
}

async fn read(client: &Client<FromSite>, key: String) {
    assert_eq!(
        client
            .get(key)
            .await
            .unwrap()
            .value()
            .unwrap()
            .unwrap()
            .bytes,
        "v"
    );
}

/// Starts clusters with two and with three nodes in each site.
async fn clusters() -> [Vec<Node>; 2] {
    [
        members::<4>(4, &Network::of_two_sites()).await.into(),
        members::<6>(4, &Network::of_two_sites()).await.into(),
    ]
}

#[tokio::test(start_paused = true)]
async fn no_write_of_two_copies_waits_for_the_far_site() {
    for nodes in clusters().await {
        assert_eq!(far_waits(&clients(&nodes, 2).await, write).await, 0);
        assert_eq!(far_waits(&clients(&nodes, 3).await, write).await, 2 * KEYS);
    }
}

#[tokio::test(start_paused = true)]
async fn no_read_of_two_copies_waits_for_the_far_site() {
    for nodes in clusters().await {
        far_waits(&clients(&nodes, 4).await, write).await;
        assert_eq!(far_waits(&clients(&nodes, 3).await, read).await, 2 * KEYS);
        assert_eq!(far_waits(&clients(&nodes, 2).await, read).await, 0);
    }
}
