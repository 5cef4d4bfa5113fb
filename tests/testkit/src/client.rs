//! A gRPC client of one node. It never repeats a request for a key, or an order.

use std::error::Error;

use dynamokv::api::KeyspaceSettings;
use dynamokv::rpc::pb::admin_client::AdminClient;
use dynamokv::rpc::pb::kv_client::KvClient;
use dynamokv::rpc::pb::{
    ChangeSettingsRequest, ClusterSetting, DeleteRequest, DeleteResponse, GetRequest, GetResponse,
    HintsRequest, KeyLocator, LeaveRequest, Member, MembersRequest, PutRequest, PutResponse,
    QuorumMode, RangeRequest, RangeResponse, ReadLocalRequest, ReadLocalResponse, RemoveRequest,
    RingRequest, RingResponse, SettingChange, SettingsRequest, StatusRequest, StatusResponse,
};
use dynamokv::testing::PAUSE;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::{TIMEOUT, eventually, network};

/// Checks that each key reads as `v`, with an answer of all three replicas.
pub async fn on_all_replicas(client: &Client, keys: usize) {
    read_as(client, keys, "v").await;
}

/// Checks that each key reads as `value`, with an answer of all three replicas.
pub async fn read_as(client: &Client, keys: usize, value: &str) {
    for n in 0..keys {
        let key = format!("key-{n}");
        let read = client.read(&key, 3, QuorumMode::Sloppy).await;
        assert_eq!(read.unwrap(), [value], "{key}");
    }
}

/// Returns the values of a reply as sorted texts.
pub fn bodies(values: &[dynamokv::rpc::pb::Value]) -> Vec<String> {
    let mut bodies: Vec<String> = values
        .iter()
        .map(|value| String::from_utf8_lossy(&value.value).into_owned())
        .collect();
    bodies.sort();
    bodies
}

/// Returns the order that gives settings these values. `None` removes a setting.
pub fn setting_changes(changes: &[(&str, Option<&str>)]) -> ChangeSettingsRequest {
    let changes = changes.iter().map(|&(name, value)| SettingChange {
        name: name.to_owned(),
        value: value.map(str::to_owned),
    });
    ChangeSettingsRequest {
        changes: changes.collect(),
        ..Default::default()
    }
}

/// Asks a node for its state, and again if the connection was lost: a node that a busy machine has
/// not run for half a second closes its connections, as after any pause. An error that the node
/// sends fails the test.
async fn inspect<T, F>(ask: impl Fn() -> F) -> T
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let began = Instant::now();
    loop {
        match ask().await {
            Err(lost) if lost.source().is_some() && began.elapsed() < TIMEOUT => {}
            answer => return answer.unwrap().into_inner(),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// A client of one node. Keys are in the default keyspace, unless a request names another.
#[derive(Clone)]
pub struct Client {
    kv: KvClient<Channel>,
    admin: AdminClient<Channel>,
}

impl Client {
    /// Returns a client that connects at its first request, without TLS.
    pub fn new(address: &str) -> Self {
        Self::over(network::channel(address))
    }

    /// Returns a client on this connection.
    pub fn over(channel: Channel) -> Self {
        Self {
            kv: KvClient::new(channel.clone()),
            admin: AdminClient::new(channel),
        }
    }

    /// Writes a value that replaces those which the context covers.
    pub async fn put(&self, key: &str, value: &str, context: &[u8]) -> Result<PutResponse, Status> {
        let request = PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            context: context.to_vec().into(),
            ..PutRequest::default()
        };
        self.put_request(request).await
    }

    /// Sends a put with any options.
    pub async fn put_request(&self, request: PutRequest) -> Result<PutResponse, Status> {
        Ok(self.kv.clone().put(request).await?.into_inner())
    }

    /// Deletes the values that the context covers.
    pub async fn delete(&self, key: &str, context: &[u8]) -> Result<DeleteResponse, Status> {
        let request = DeleteRequest {
            key: key.to_owned().into(),
            context: context.to_vec().into(),
            ..DeleteRequest::default()
        };
        self.delete_request(request).await
    }

    /// Sends a delete with any options.
    pub async fn delete_request(&self, request: DeleteRequest) -> Result<DeleteResponse, Status> {
        Ok(self.kv.clone().delete(request).await?.into_inner())
    }

    /// Reads a range of items.
    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
        Ok(self.kv.clone().range(request).await?.into_inner())
    }

    /// Reads a key with the default quorum.
    pub async fn get(&self, key: &str) -> Result<GetResponse, Status> {
        self.get_request(GetRequest {
            key: key.to_owned().into(),
            ..GetRequest::default()
        })
        .await
    }

    /// Sends a get with any options.
    pub async fn get_request(&self, request: GetRequest) -> Result<GetResponse, Status> {
        Ok(self.kv.clone().get(request).await?.into_inner())
    }

    /// Returns the values that `r` nodes, or replicas, agree on.
    pub async fn read(&self, key: &str, r: u32, mode: QuorumMode) -> Result<Vec<String>, Status> {
        let request = GetRequest {
            key: key.to_owned().into(),
            r: Some(r),
            mode: mode.into(),
            ..GetRequest::default()
        };
        Ok(bodies(&self.get_request(request).await?.values))
    }

    /// Returns the values of a key as sorted texts.
    pub async fn values(&self, key: &str) -> Vec<String> {
        bodies(&self.get(key).await.unwrap().values)
    }

    /// Returns the node's own copy of the key.
    pub async fn own(&self, key: &str) -> ReadLocalResponse {
        let request = ReadLocalRequest {
            key: key.to_owned().into(),
            ..ReadLocalRequest::default()
        };
        inspect(|| async { self.admin().read_local(request.clone()).await }).await
    }

    /// Returns the node's view of the ring, and the place of the key `locate` on it.
    pub async fn ring(&self, locate: Option<&str>) -> RingResponse {
        let locate = locate.map(|key| KeyLocator {
            key: key.to_owned().into(),
            ..KeyLocator::default()
        });
        let request = RingRequest { locate };
        inspect(|| async { self.admin().ring(request.clone()).await }).await
    }

    /// Returns the ids of the key's replicas.
    pub async fn owners(&self, key: &str) -> Vec<String> {
        self.ring(Some(key)).await.location.unwrap().owners
    }

    /// Returns the number of hints that the node holds: objects, and whole ranges.
    pub async fn hints(&self) -> u64 {
        let hints = inspect(|| async { self.admin().hints(HintsRequest {}).await }).await;
        let held = hints.targets.iter();
        held.map(|target| target.count + u64::from(target.dirty_ranges))
            .sum()
    }

    /// Writes `v` to the keys `key-0`, `key-1`, ...
    pub async fn fill(&self, keys: usize) {
        self.fill_with(keys, "v").await;
    }

    /// Writes `value` to the keys `key-0`, `key-1`, ...
    pub async fn fill_with(&self, keys: usize, value: &str) {
        for n in 0..keys {
            self.put(&format!("key-{n}"), value, b"").await.unwrap();
        }
    }

    /// Returns the node's report on itself.
    pub async fn status(&self) -> StatusResponse {
        inspect(|| async { self.admin().status(StatusRequest {}).await }).await
    }

    /// Returns whether the node reports a problem of this kind.
    pub async fn has_problem(&self, kind: &str) -> bool {
        let problems = self.status().await.problems;
        problems.iter().any(|problem| problem.kind == kind)
    }

    /// Waits until the node has left the quarantine of its start.
    pub async fn await_quarantine_end(&self) {
        eventually("the quarantine ends", async || {
            !self.has_problem("start").await
        })
        .await;
    }

    /// Returns the nodes that this one knows.
    pub async fn members(&self) -> Vec<Member> {
        let reply = inspect(|| async { self.admin().members(MembersRequest {}).await });
        reply.await.members
    }

    /// Orders the settings of a keyspace, or removes them.
    pub async fn order_keyspace(&self, name: &str, value: Option<&str>) -> Result<(), Status> {
        let request = setting_changes(&[(&KeyspaceSettings::name_of(name), value)]);
        self.admin().change_settings(request).await.map(drop)
    }

    /// Returns the cluster settings that the node has.
    pub async fn settings(&self) -> Vec<ClusterSetting> {
        let reply = inspect(|| async { self.admin().settings(SettingsRequest::default()).await });
        reply.await.settings
    }

    /// Returns one of the cluster settings that the node has.
    pub async fn setting(&self, name: &str) -> Option<ClusterSetting> {
        let mut all = self.settings().await.into_iter();
        all.find(|setting| setting.name == name)
    }

    /// Waits until the node has these settings of a keyspace.
    pub async fn await_keyspace(&self, name: &str, expected: Option<&str>) {
        self.await_setting(&KeyspaceSettings::name_of(name), expected)
            .await;
    }

    /// Waits until the node has this value of a cluster setting.
    pub async fn await_setting(&self, name: &str, expected: Option<&str>) {
        eventually(&format!("{name} is {expected:?}"), async || {
            let found = self.setting(name).await;
            found.map(|setting| setting.value).as_deref() == expected
        })
        .await;
    }

    /// Asks the node to leave the cluster.
    pub async fn leave(&self) {
        self.admin().leave(LeaveRequest {}).await.unwrap();
    }

    /// Removes a dead member.
    pub async fn remove(&self, node: &str) {
        self.try_remove(node, false).await.unwrap();
    }

    /// Orders the removal of a member, which the node may refuse.
    pub async fn try_remove(&self, node: &str, without_majority: bool) -> Result<(), Status> {
        let request = RemoveRequest {
            node: node.to_owned(),
            without_majority,
        };
        self.admin().remove(request).await.map(drop)
    }

    /// Returns the generated client, for all other calls of operators.
    pub fn admin(&self) -> AdminClient<Channel> {
        self.admin.clone()
    }
}
