//! A node in this process, and its settings by gRPC.

use std::error::Error;
use std::time::{Duration, Instant};

use dynamokv::{EngineKind, Node, NodeConfig};
use dynamokv_client::{Client, ClientConfig};
use dynamokv_proto::pb::{self, admin_client::AdminClient};
use tonic::Status;
use tonic::transport::Channel;

/// Long enough for a loaded machine.
const WAIT: Duration = Duration::from_secs(60);

/// Returns whether the connection has failed. A node closes all after a stall of half a second.
fn is_lost(status: &Status) -> bool {
    status.source().is_some()
}

pub struct Embedded {
    pub node: Node,
    pub client: Client,
    admin: AdminClient<Channel>,
}

impl Embedded {
    /// Starts a node that has a key in the keyspace `used`, and changes its settings.
    ///
    /// A call that takes long may end as unknown or lose its connection, so a machine that stalls
    /// gets a new node.
    pub async fn after(changes: &[(&str, &str)]) -> (Self, Result<(), Status>) {
        let mut request = pb::ChangeSettingsRequest::default();
        for (name, value) in changes {
            request.changes.push(pb::SettingChange {
                name: name.to_string(),
                value: Some(value.to_string()),
            });
        }

        for _ in 0..20 {
            let mut embedded = Self::start().await;
            let used = embedded.client.in_keyspace("used");
            used.put("key", "value").await.unwrap();

            let began = Instant::now();
            let result = embedded.admin.change_settings(request.clone()).await;
            let is_late = began.elapsed() >= Duration::from_secs(1);
            if !matches!(&result, Err(status) if is_late || is_lost(status)) {
                return (embedded, result.map(drop));
            }
        }
        panic!("each change of the settings has failed after a stall");
    }

    pub async fn has(&mut self, name: &str) -> bool {
        let began = Instant::now();
        let settings = loop {
            match self.admin.settings(pb::SettingsRequest::default()).await {
                Err(status) if is_lost(&status) && began.elapsed() < WAIT => {}
                shown => break shown.unwrap().into_inner().settings,
            }
        };
        settings.iter().any(|setting| setting.name == name)
    }

    async fn start() -> Self {
        let mut config = NodeConfig::default();
        config.listen = "127.0.0.1:0".to_owned();
        config.engine = EngineKind::Memory;
        config.single = true;
        let node = Node::builder(config).start().await.unwrap();
        assert!(node.wait_until_stable(WAIT).await);

        let patient = ClientConfig {
            timeout: WAIT,
            attempt_timeout: WAIT / 2,
            connect_timeout: WAIT / 2,
            ..ClientConfig::default()
        };
        let client = Client::connect_with(patient, [node.address()])
            .await
            .unwrap();

        let endpoint = dynamokv_proto::endpoint(node.address()).unwrap();
        let admin = AdminClient::new(endpoint.connect_timeout(WAIT).connect_lazy());
        Self {
            node,
            client,
            admin,
        }
    }
}
