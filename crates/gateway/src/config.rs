use std::path::PathBuf;
use std::time::Duration;

use dynamokv_client::ClientConfig;
use dynamokv_http::AllowedHosts;
use dynamokv_rpc::{AddressError, ServerConfig, host_port};
use dynamokv_security::{Guard, SecuritySettings, TlsMode};
use dynamokv_settings::{Invalid, Settings};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The settings of a gateway. [`Settings`] derives flags, environment variables and documentation
/// from them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
#[non_exhaustive]
pub struct GatewayConfig {
    /// Addresses of cluster nodes, each `host:port`. One that answers is enough to find the others.
    pub seeds: Vec<String>,
    /// Zone in which the gateway runs. Requests go to the replicas in that zone first. By default
    /// they go to all replicas alike.
    pub zone: Option<String>,
    /// Address of the HTTP port, `host:port`; port 0 selects a free one. It also serves `/livez`
    /// and `/readyz`.
    pub http_listen: String,
    /// Address of the gRPC port, `host:port`. By default there is none.
    pub grpc_listen: Option<String>,
    /// Address of the port for Redis clients, `host:port`. By default there is none.
    pub redis_listen: Option<String>,
    /// Keyspaces that Redis clients select by a number, each as `NUMBER=KEYSPACE`. Database 0 is
    /// `redis`, unless it is named here.
    pub redis_databases: Vec<String>,
    /// Whether Redis clients may send Lua scripts.
    pub redis_scripts: bool,
    /// Whether the writes in a Redis pipeline may overlap with its commands on other keys. That is
    /// faster, but they then take effect in any order.
    pub redis_overlap_writes: bool,
    /// Address of the admin port, `host:port`, with `/livez`, `/readyz` and `/metrics`. By default
    /// there is none.
    pub admin_listen: Option<String>,
    /// Certificate of this gateway in PEM format, with the role `gateway`. It enables TLS on all
    /// ports and to the nodes. The file is watched: a new certificate is used without a restart.
    pub tls_cert: Option<PathBuf>,
    /// Private key of the certificate. By default it has the same name with the ending `.key`.
    pub tls_key: Option<PathBuf>,
    /// Certificates of the authorities that are trusted. By default `ca.crt` in the folder of the
    /// certificate.
    pub tls_ca: Option<PathBuf>,
    /// TLS to the nodes. By default `required` with a certificate, and `off` without.
    pub tls_nodes: Option<TlsMode>,
    /// TLS and identities of clients. By default `required` with a certificate, and `off` without.
    pub tls_clients: Option<TlsMode>,
    /// Roles of certificates that state none, by their DNS names: `NAME=ROLE`, such as
    /// `*.shop.example.org=write/carts`.
    pub tls_roles: Vec<String>,
    /// Host names under which the HTTP ports are reached, beside `localhost` and IP addresses. If
    /// set, a port that does not require identities refuses other names, as a page in a browser
    /// would use them.
    pub allowed_hosts: Vec<String>,
    /// State that ports beyond this machine are open to everyone on purpose. There is no warning
    /// then.
    pub insecure: bool,
    /// Longest duration of a request in milliseconds, with all its attempts, if the request sets no
    /// other.
    #[schemars(range(min = 1, max = 60_000))]
    pub timeout_ms: u64,
    /// Longest time in milliseconds to connect to a node by TCP; it must exceed the round trip.
    /// With TLS, connecting may take four times as long. An attempt of a request may take twice as
    /// long, and at least 1 s.
    #[schemars(range(min = 1, max = 10_000))]
    pub connect_timeout_ms: u64,
    /// Requests in progress, counted separately for HTTP and gRPC. Further ones are refused as
    /// overloaded.
    #[schemars(range(min = 1))]
    pub in_flight_max: usize,
    /// Open connections, counted separately for each port.
    #[schemars(range(min = 1))]
    pub connections_max: usize,
    /// Greatest value that may be written, in bytes. The limit of the nodes applies too.
    #[schemars(range(min = 1, max = 67_108_864))]
    pub value_bytes_max: usize,
    /// Log filter: `error`, `warn`, `info`, `debug`, `trace`, or a filter such as `dynamokv=info`.
    /// Used by the program that runs the gateway.
    pub log: String,
    /// Log in JSON, one object per line.
    pub log_json: bool,
}

impl Default for GatewayConfig {
    fn default() -> Self {
        Self {
            seeds: Vec::new(),
            zone: None,
            http_listen: "127.0.0.1:8080".to_owned(),
            grpc_listen: None,
            redis_listen: None,
            redis_databases: Vec::new(),
            redis_scripts: true,
            redis_overlap_writes: false,
            admin_listen: None,
            tls_cert: None,
            tls_key: None,
            tls_ca: None,
            tls_nodes: None,
            tls_clients: None,
            tls_roles: Vec::new(),
            allowed_hosts: Vec::new(),
            insecure: false,
            timeout_ms: 2_000,
            connect_timeout_ms: 500,
            in_flight_max: 4_096,
            connections_max: 4_096,
            value_bytes_max: 4 << 20,
            log: "warn".to_owned(),
            log_json: false,
        }
    }
}

impl Settings for GatewayConfig {
    const VARIABLES: &'static str = "DYNAMOKV_GATEWAY";
    const ALIASES: &'static [(&'static str, &'static str)] = &[("seeds", "seed")];

    fn check(&self) -> Result<(), Invalid> {
        if self.seeds.is_empty() {
            return Err(Invalid::new(
                "seeds",
                "is empty, but a gateway needs the address of a node",
            ));
        }
        self.clone().with_plain_addresses()?;
        self.hosts()?;
        self.redis()?;
        let secured = self.security().check();
        secured.map_err(|(key, reason)| Invalid::new(key, reason))
    }
}

impl GatewayConfig {
    /// Returns the same settings with each address in the form `host:port`.
    ///
    /// # Errors
    /// The first invalid address.
    pub(crate) fn with_plain_addresses(mut self) -> Result<Self, Invalid> {
        let own = [
            ("http-listen", Some(&mut self.http_listen)),
            ("grpc-listen", self.grpc_listen.as_mut()),
            ("redis-listen", self.redis_listen.as_mut()),
            ("admin-listen", self.admin_listen.as_mut()),
        ];
        let own = own
            .into_iter()
            .filter_map(|(key, address)| Some((key, address?)));
        for (key, address) in own.chain(self.seeds.iter_mut().map(|seed| ("seeds", seed))) {
            let invalid =
                |error: AddressError| Invalid::new(key, format!("cannot be used: {error}"));
            *address = host_port(address).map_err(invalid)?;
        }
        Ok(self)
    }

    pub(crate) fn security(&self) -> SecuritySettings {
        SecuritySettings {
            certificate: self.tls_cert.clone(),
            key: self.tls_key.clone(),
            authority: self.tls_ca.clone(),
            nodes: self.tls_nodes,
            clients: self.tls_clients,
            roles: self.tls_roles.clone(),
        }
    }

    pub(crate) fn hosts(&self) -> Result<AllowedHosts, Invalid> {
        let hosts = AllowedHosts::new(&self.allowed_hosts);
        hosts.map_err(|reason| Invalid::new("allowed-hosts", reason))
    }

    /// Returns the settings and addresses of ports that other machines reach, and that do not ask
    /// who calls.
    pub(crate) fn open_ports(&self, guard: &Guard) -> Vec<(&'static str, &str)> {
        let ports = [
            ("http-listen", Some(&self.http_listen)),
            ("grpc-listen", self.grpc_listen.as_ref()),
            ("redis-listen", self.redis_listen.as_ref()),
            ("admin-listen", self.admin_listen.as_ref()),
        ];
        ports
            .into_iter()
            .filter_map(|(key, address)| Some((key, address?.as_str())))
            .filter(|(_, address)| !self.insecure && guard.leaves_open(address, false))
            .collect()
    }

    pub(crate) fn client(&self) -> ClientConfig {
        let timeout = Duration::from_millis(self.timeout_ms);
        let connect_timeout = Duration::from_millis(self.connect_timeout_ms);
        let default = ClientConfig::default();
        // The node needs a round trip to the replicas, and its response needs another.
        let attempt_timeout = default.attempt_timeout.max(2 * connect_timeout);
        ClientConfig {
            timeout,
            attempt_timeout: attempt_timeout.min(timeout),
            connect_timeout,
            ..default
        }
    }

    pub(crate) fn grpc(&self) -> ServerConfig {
        ServerConfig {
            value_bytes_max: self.value_bytes_max,
            client_requests_max: self.in_flight_max,
            connections_max: self.connections_max,
            ..ServerConfig::default()
        }
    }

    pub(crate) fn redis(&self) -> Result<dynamokv_redis::Config, Invalid> {
        let config = dynamokv_redis::Config::new(&self.redis_databases);
        let mut config =
            config.map_err(|error| Invalid::new("redis-databases", error.to_string()))?;
        config.runs_scripts = self.redis_scripts;
        config.overlaps_writes = self.redis_overlap_writes;
        config.in_flight_max = self.in_flight_max;
        config.value_bytes_max = self.value_bytes_max;
        config.timeout = Duration::from_millis(self.timeout_ms);
        Ok(config)
    }

    pub(crate) fn http(&self) -> dynamokv_http::Limits {
        dynamokv_http::Limits {
            value_bytes_max: self.value_bytes_max,
            requests_max: self.in_flight_max,
        }
    }
}
