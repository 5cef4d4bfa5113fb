//! The settings of a gateway.

use std::path::PathBuf;
use std::time::Duration;

use dynamokv_client::ClientConfig;
use dynamokv_http::AllowedHosts;
use dynamokv_rpc::{AddressError, ServerConfig, host_port};
use dynamokv_security::{Guard, Secret, SecuritySettings, TlsMode};
use dynamokv_settings::{Invalid, Settings};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The settings of a gateway. [`Settings`] derives flags, environment variables and documentation
/// from them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
#[non_exhaustive]
pub struct GatewayConfig {
    /// Addresses of cluster nodes, each as `host:port`. The gateway discovers the other nodes as
    /// soon as one seed answers.
    pub seeds: Vec<String>,
    /// Zone in which the gateway runs. If set, the gateway prefers replicas in this zone.
    pub zone: Option<String>,
    /// Address of the HTTP API, as `host:port`. It also serves `/livez` and `/readyz`. Use port 0
    /// to pick a free port.
    pub http_listen: String,
    /// Address of the gRPC port, as `host:port`. Disabled if unset.
    pub grpc_listen: Option<String>,
    /// Address of the port for Redis clients, as `host:port`. Disabled if unset.
    pub redis_listen: Option<String>,
    /// Mapping from Redis database numbers to keyspaces, each as `NUMBER=KEYSPACE`. Database 0 uses
    /// the keyspace `redis` unless you map it here.
    pub redis_databases: Vec<String>,
    /// Allow Lua scripts from Redis clients.
    pub redis_scripts: bool,
    /// Run the writes of a Redis pipeline concurrently with its commands on other keys. This is
    /// faster, but commands on different keys may take effect out of order.
    pub redis_overlap_writes: bool,
    /// Address of the monitoring port, as `host:port`. It serves `/livez`, `/readyz` and `/metrics`
    /// over HTTP. Disabled if unset.
    pub admin_listen: Option<String>,
    /// Secret that all nodes and gateways of the cluster share, made by `dynamokv secret create`. It
    /// enables TLS on all ports, without certificate files. Of several secrets, the first signs and
    /// all are trusted. It cannot be a flag.
    #[schemars(extend("x-secret" = true))]
    pub secret: Vec<Secret>,
    /// Path of a file that has the secrets instead, one on each line. It is read again when it changes.
    pub secret_file: Option<PathBuf>,
    /// Path of this gateway's certificate in PEM format, with the role `gateway`, in place of a secret.
    /// Setting it enables TLS on all ports and to the nodes. The gateway reloads the file when it
    /// changes.
    pub tls_cert: Option<PathBuf>,
    /// Path of the certificate's private key. Defaults to `tls-cert` with the extension `.key`.
    pub tls_key: Option<PathBuf>,
    /// Path of the file with the trusted certificate authorities (CAs). Defaults to `ca.crt` in the
    /// directory of `tls-cert`.
    pub tls_ca: Option<PathBuf>,
    /// Whether connections to the nodes must use TLS. Defaults to `required` with a secret or
    /// `tls-cert`, and otherwise to `off`.
    pub tls_nodes: Option<TlsMode>,
    /// Whether clients must use TLS and authenticate. Defaults to `required` with a secret or
    /// `tls-cert`, and otherwise to `off`.
    pub tls_clients: Option<TlsMode>,
    /// Roles for certificates that contain no role, such as those from your own CA. Each entry maps
    /// a DNS name to a role as `NAME=ROLE`, for example `*.shop.example.org=write/carts`.
    pub tls_roles: Vec<String>,
    /// Further host names by which clients reach this gateway. They go into the certificate that it issues
    /// from a secret. HTTP ports without authentication refuse other names with a dot, which protects
    /// against DNS rebinding; `*` allows all.
    pub allowed_hosts: Vec<String>,
    /// Start although other machines can reach a port without authentication. Set it only on a
    /// network that you trust.
    pub insecure: bool,
    /// Default timeout of a request in milliseconds, including all retries. A request can override
    /// it.
    #[schemars(range(min = 1, max = 60_000))]
    pub timeout_ms: u64,
    /// Timeout in milliseconds for opening a TCP connection to a node. It must exceed the network's
    /// round-trip time. A TLS connection may take four times as long. Each attempt of a request may
    /// take twice this timeout, or 1 s if that is longer.
    #[schemars(range(min = 1, max = 10_000))]
    pub connect_timeout_ms: u64,
    /// Maximum number of requests in progress, counted separately for HTTP and gRPC. Further
    /// requests are refused as overloaded.
    #[schemars(range(min = 1))]
    pub in_flight_max: usize,
    /// Maximum number of open connections on each port.
    #[schemars(range(min = 1))]
    pub connections_max: usize,
    /// Maximum size of a value in bytes. The limit of the nodes applies too.
    #[schemars(range(min = 1, max = 67_108_864))]
    pub value_bytes_max: usize,
    /// Log level: `error`, `warn`, `info`, `debug` or `trace`, or a filter such as `dynamokv=info`.
    /// A program that embeds the gateway must apply it itself.
    pub log: String,
    /// Write the log as JSON, one object per line.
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
            secret: Vec::new(),
            secret_file: None,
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

    /// The secret or the certificates, and the rules.
    pub fn security(&self) -> SecuritySettings {
        let mut hosts = self.hosts().unwrap_or_default().names();
        hosts.extend(gethostname::gethostname().into_string());

        SecuritySettings {
            secret: self.secret.clone(),
            secret_file: self.secret_file.clone(),
            certificate: self.tls_cert.clone(),
            key: self.tls_key.clone(),
            authority: self.tls_ca.clone(),
            nodes: self.tls_nodes,
            clients: self.tls_clients,
            roles: self.tls_roles.clone(),
            insecure: self.insecure,
            ports: self.ports(),
            hosts,
        }
    }

    pub(crate) fn hosts(&self) -> Result<AllowedHosts, Invalid> {
        let hosts = AllowedHosts::new(&self.allowed_hosts);
        hosts.map_err(|reason| Invalid::new("allowed-hosts", reason))
    }

    /// The ports that the gateway opens: the name of each setting, and its address.
    fn ports(&self) -> Vec<(&'static str, String)> {
        let ports = [
            ("http-listen", Some(&self.http_listen)),
            ("grpc-listen", self.grpc_listen.as_ref()),
            ("redis-listen", self.redis_listen.as_ref()),
            ("admin-listen", self.admin_listen.as_ref()),
        ];
        ports
            .into_iter()
            .filter_map(|(key, address)| Some((key, address?.clone())))
            .collect()
    }

    /// Returns the ports that other machines reach, and that do not ask who calls.
    pub(crate) fn open_ports(&self, guard: &Guard) -> Vec<(&'static str, String)> {
        let mut ports = self.ports();
        ports.retain(|(_, address)| !self.insecure && guard.leaves_open(address, false));
        ports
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
