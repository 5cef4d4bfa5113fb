//! A client's way to the nodes by gRPC.

use std::error::Error;
use std::time::Duration;

use dynamokv::api::KeyspaceSettings;
use dynamokv::rpc::pb::admin_client::AdminClient;
use dynamokv::rpc::pb::kv_client::KvClient;
use dynamokv::rpc::pb::store_client::StoreClient;
use dynamokv::rpc::pb::{
    self, ChangeSettingsRequest, DeleteRequest, DeleteResponse, GetRequest, GetResponse,
    PutRequest, PutResponse, SettingChange, SettingsRequest,
};
use dynamokv::rpc::{channel_over, failure_in, status_of};
use tokio::time::{sleep, timeout};
use tonic::transport::{Channel, Endpoint};
use tonic::{ConnectError, Response, Status};

use super::network::Turmoil;
use crate::admin::{CREATION_MAX, keyspace_in};
use crate::host;
use crate::kv::{Kv, Store, Unanswered};

/// One connection to each node, made when it is needed; all clones share them.
#[derive(Clone)]
pub(super) struct Grpc {
    nodes: Vec<Channel>,
}

impl Grpc {
    /// To the nodes at so many places. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// None in fact: the addresses are good.
    pub(super) fn new(places: usize) -> Result<Self, tonic::transport::Error> {
        let client = |place| {
            let endpoint = Endpoint::from_shared(format!("http://{}", host::address(place, 0)))?
                .connect_timeout(CONNECT_TIMEOUT)
                // h2 measures this by the real clock, so a slow run would take another course.
                .http2_reset_stream_duration(Duration::MAX)
                .http2_keep_alive_interval(KEEP_ALIVE)
                .keep_alive_timeout(KEEP_ALIVE)
                .keep_alive_while_idle(true);
            Ok(channel_over(&endpoint, Turmoil))
        };
        let nodes = (0..places).map(client).collect::<Result<_, _>>()?;
        Ok(Self { nodes })
    }

    fn node(&self, place: usize) -> Result<KvClient<Channel>, Unanswered> {
        let channel = self.nodes.get(place).cloned();
        channel.map(KvClient::new).ok_or(Unanswered::NotSent)
    }

    /// Orders a keyspace before the faults begin. Returns whether it has opened in time.
    pub(super) async fn create(&self, keyspace: &str, settings: &str) -> bool {
        let mut admin = AdminClient::new(self.nodes[0].clone());
        let order = ChangeSettingsRequest {
            changes: vec![SettingChange {
                name: KeyspaceSettings::name_of(keyspace),
                value: Some(settings.to_owned()),
            }],
            ..ChangeSettingsRequest::default()
        };
        let opened = async {
            loop {
                let known = answered(admin.settings(SettingsRequest::default())).await;
                match keyspace_in(&known.unwrap_or_default(), keyspace) {
                    Some(setting) if setting.value == settings => return,
                    Some(_) => {}
                    None => drop(answered(admin.change_settings(order.clone())).await),
                }
                sleep(Duration::from_secs(1)).await;
            }
        };
        timeout(CREATION_MAX, opened).await.is_ok()
    }
}

impl Store for Grpc {
    async fn send(&self, place: usize, _: String, call: pb::Call) -> Result<pb::Reply, Unanswered> {
        let channel = self.nodes.get(place).ok_or(Unanswered::NotSent)?;
        let calls = pb::Calls::from(vec![call]);
        let mut answer = answered(StoreClient::new(channel.clone()).batch(calls)).await?;
        Ok(answer.replies.remove(0))
    }
}

impl Kv for Grpc {
    async fn get(&self, place: usize, request: GetRequest) -> Result<GetResponse, Unanswered> {
        answered(self.node(place)?.get(request)).await
    }

    async fn put(&self, place: usize, request: PutRequest) -> Result<PutResponse, Unanswered> {
        answered(self.node(place)?.put(request)).await
    }

    async fn delete(
        &self,
        place: usize,
        request: DeleteRequest,
    ) -> Result<DeleteResponse, Unanswered> {
        answered(self.node(place)?.delete(request)).await
    }
}

async fn answered<R>(
    asked: impl Future<Output = Result<Response<R>, Status>>,
) -> Result<R, Unanswered> {
    match timeout(TIMEOUT, asked).await {
        Ok(Ok(reply)) => Ok(reply.into_inner()),
        Ok(Err(status)) => Err(unanswered(status)),
        Err(_) => Err(Unanswered::Silence),
    }
}

/// A status with a source was made by the client's own transport, the others by the node.
fn unanswered(status: Status) -> Unanswered {
    let mut causes = std::iter::successors(status.source(), |error| (*error).source());
    if status.source().is_none() {
        // Without the headers, among which is the real time of day.
        let bare = || Status::new(status.code(), status.message());
        Unanswered::Status(failure_in(&status).map_or_else(bare, status_of))
    } else if causes.any(|error| error.is::<ConnectError>()) {
        Unanswered::NotSent
    } else {
        Unanswered::Silence
    }
}

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const KEEP_ALIVE: Duration = Duration::from_secs(2);
/// How long a client waits for a reply.
const TIMEOUT: Duration = Duration::from_secs(4);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_node_said_is_its_word() {
        let said = unanswered(Status::unavailable("not applied"));
        assert!(matches!(said, Unanswered::Status(status) if status.message() == "not applied"));
        let refused = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
        let never = Status::from_error(Box::new(ConnectError(Box::new(refused))));
        assert!(matches!(unanswered(never), Unanswered::NotSent));
        let reset = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        let broken = Status::from_error(Box::new(reset));
        assert!(matches!(unanswered(broken), Unanswered::Silence));
    }
}
