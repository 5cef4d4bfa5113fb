//! Three nodes and a gateway, with all their ports.

use dynamokv::api::KeyspaceSettings;
use dynamokv_client::{Client, ClientConfig, Options};
use dynamokv_gateway::Gateway;
use dynamokv_rpc::pb::{ChangeSettingsRequest, SettingChange};

use super::driver::Driver;
use super::{Answer, Call, Door, Entrance, Place, Server, States, command_line, http, redis, rust};
use crate::program::Dynamokv;
use crate::support::{
    TIMEOUT, TestNode, cluster_with, eventually, gateway_config, memory, start_gateway,
};

const ANY_PORT: &str = "127.0.0.1:0";
/// A keyspace keeps these settings unless a command removes them.
const REMOVALS: &str = "-crdt-ttl-s -non-exclusive-nx -read-quorum -write-quorum";

pub(crate) struct Site {
    nodes: Vec<TestNode>,
    _gateway: Gateway,
    of_node: Ports,
    of_gateway: Ports,
    python: Driver,
    typescript: Driver,
}

/// The ways to one server.
struct Ports {
    client: Client,
    /// For explicit retries, which first wait for as long as an attempt may take.
    hasty: Client,
    shell: Dynamokv,
    http: String,
    redis: String,
}

impl Ports {
    async fn new(grpc: &str, http: &str, redis: Option<&str>) -> Self {
        let connect = async |attempt_timeout| {
            let config = ClientConfig {
                timeout: TIMEOUT,
                attempt_timeout,
                attempts_max: 20,
                connect_timeout: TIMEOUT,
                ..ClientConfig::default()
            };
            Client::connect_with(config, [grpc]).await.unwrap()
        };

        Self {
            client: connect(TIMEOUT).await,
            hasty: connect(TIMEOUT / 20).await,
            shell: Dynamokv::through([grpc]),
            http: http.to_owned(),
            redis: redis.unwrap().to_owned(),
        }
    }
}

impl Site {
    pub(crate) async fn start() -> Self {
        let nodes = cluster_with(3, |_, config| {
            config.http_listen = Some(ANY_PORT.to_owned());
            config.redis_listen = Some(ANY_PORT.to_owned());
            // Listings, backups and idle nodes then cost little.
            config.partitions = 8;
            config.gossip_interval_ms = 200;
            memory()
        })
        .await;
        let node = nodes[0].running();
        let http = node.http_address().unwrap();

        let mut config = gateway_config([nodes[0].address()]);
        config.timeout_ms = 60_000;
        config.connect_timeout_ms = 10_000;
        config.redis_listen = Some(ANY_PORT.to_owned());
        let gateway = start_gateway(config).await;
        eventually("the gateway is connected", async || gateway.is_connected()).await;
        let grpc = gateway.grpc_address().unwrap();

        Self {
            of_node: Ports::new(nodes[0].address(), http, node.redis_address()).await,
            of_gateway: Ports::new(grpc, gateway.http_address(), gateway.redis_address()).await,
            python: Driver::python(http),
            typescript: Driver::typescript(http),
            nodes,
            _gateway: gateway,
        }
    }

    /// Makes a keyspace empty, with only these settings.
    pub(crate) async fn reset(&self, keyspace: &str, settings: &str) {
        let change = |value: &str| SettingChange {
            name: KeyspaceSettings::name_of(keyspace),
            value: Some(value.to_owned()),
        };
        let settings = if settings.is_empty() {
            "redis-siblings"
        } else {
            settings
        };
        let request = ChangeSettingsRequest {
            changes: vec![change("clear"), change(&format!("{settings} {REMOVALS}"))],
            without_other_keyspaces: true,
            wait_ms: 60_000,
        };

        let mut admin = self.nodes[0].client().admin();
        admin.change_settings(request).await.unwrap();
    }

    /// Writes to all replicas where it can, since the search for stranded data asks only one.
    pub(crate) async fn fill(&self, place: &Place, digit: u8) -> Answer {
        let write = Call::Write(digit);
        if Entrance::home_of(place.data).door == Door::Redis {
            return redis::call(&self.of_node.redis, place, write).await;
        }

        let w = place.data.settings().is_empty().then_some(3);
        let options = Options {
            w,
            ..Options::default()
        };
        rust::call(&self.of_node.client.with(options), place, write).await
    }

    /// Returns whether a key is empty for each node. Their clocks differ a little.
    pub(crate) async fn is_gone(&self, place: &Place) -> bool {
        for node in &self.nodes {
            let address = node.running().http_address().unwrap();
            if http::call(address, place, Call::Read).await.as_deref() != Ok("") {
                return false;
            }
        }
        true
    }

    pub(crate) async fn operate(&self, command: &str) -> Answer {
        command_line::run(&self.of_node.shell, command).await
    }

    pub(crate) async fn call(&self, entrance: Entrance, place: &Place, call: Call) -> Answer {
        let ports = self.ports(entrance.server);
        match entrance.door {
            Door::Rust if matches!(call, Call::Attempt(..)) => {
                rust::call(&ports.hasty, place, call).await
            }
            Door::Rust => rust::call(&ports.client, place, call).await,
            Door::Http => http::call(&ports.http, place, call).await,
            Door::Redis => redis::call(&ports.redis, place, call).await,
            Door::CommandLine => command_line::call(&ports.shell, place, call).await,
            Door::Python => self.python.call(place, call).await,
            Door::TypeScript => self.typescript.call(place, call).await,
        }
    }

    pub(crate) fn watch<'a>(&'a self, entrance: Entrance, place: &'a Place) -> States<'a> {
        let ports = self.ports(entrance.server);
        match entrance.door {
            Door::Rust => rust::watch(&ports.client, place),
            Door::Http => http::watch(&ports.http, place),
            Door::Redis => redis::watch(&ports.redis, place),
            Door::CommandLine => command_line::watch(&ports.shell, place),
            Door::Python => self.python.watch(place),
            Door::TypeScript => self.typescript.watch(place),
        }
    }

    fn ports(&self, server: Server) -> &Ports {
        match server {
            Server::Node => &self.of_node,
            Server::Gateway => &self.of_gateway,
        }
    }
}
