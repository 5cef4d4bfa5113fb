//! A transport without a network, for paused time.

use std::time::Duration;

use dynamokv::rpc::{KvFrontEnd, Topology};
use dynamokv_client::{AttemptError, Client, ClientConfig, Transport};
use dynamokv_proto::pb::{self, store_server::Store};
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::sync::mpsc::Receiver;

use crate::keyspace::front_end;

/// The time that a message takes, each way.
pub(crate) const DELAY: Duration = Duration::from_millis(20);

#[derive(Clone)]
pub(crate) struct Direct(KvFrontEnd);

pub(crate) async fn client_of(store: impl dynamokv_api::Store) -> Client<Direct> {
    let client = Client::over(
        Direct(front_end(store)),
        ClientConfig::default(),
        ["node:1"],
    );
    client.await.unwrap()
}

impl Direct {
    async fn round_trip(self, calls: pb::Calls) -> Result<pb::Replies, AttemptError> {
        tokio::time::sleep(DELAY).await;
        let response = self.0.batch(tonic::Request::new(calls)).await;
        tokio::time::sleep(DELAY).await;
        Ok(response.unwrap().into_inner())
    }
}

impl Transport for Direct {
    async fn exchange(
        &self,
        _: &str,
        calls: pb::Calls,
        _: Duration,
    ) -> Result<pb::Replies, AttemptError> {
        self.clone().round_trip(calls).await
    }

    fn open_stream(
        &self,
        _: &str,
        mut calls: Receiver<pb::Calls>,
    ) -> BoxStream<'static, Result<pb::Replies, AttemptError>> {
        let direct = self.clone();
        let calls = stream::poll_fn(move |context| calls.poll_recv(context));
        calls
            .then(move |calls| direct.clone().round_trip(calls))
            .boxed()
    }

    async fn topology(
        &self,
        _: &str,
        _: pb::TopologyRequest,
        _: Duration,
    ) -> Result<pb::TopologyResponse, AttemptError> {
        Ok(Topology::of_proxy(0).answer(None))
    }

    fn keep_only(&self, _: &[&str]) {}
}
