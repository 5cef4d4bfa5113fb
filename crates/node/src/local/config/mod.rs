//! Settings of a node.
//!
//! They are checked before anything starts. Help texts, environment variables and
//! `docs/reference/configuration.md` are made from the comments here.

mod check;
mod quorums;

use std::num::{NonZeroU32, NonZeroU64, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::time::Duration;

use dynamokv_handoff::{DeliveryConfig, HintBounds, TransferConfig};
use dynamokv_ring::NodeId;
use dynamokv_rpc::{PeersConfig, ServerConfig};
use dynamokv_security::{ClientSecurity, Guard, Role, SecuritySettings, TlsMode};
use dynamokv_settings::{Layers, Schema};
use dynamokv_storage::{Family, Part};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::check::parse_id;
use crate::ConfigError;

pub(crate) use self::quorums::Quorums;

/// The storage engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum EngineKind {
    /// The engine of the existing store; for a new one RocksDB if it is built in, else `log`.
    #[default]
    Auto,
    /// RocksDB in the data directory. Needs the feature `rocksdb`.
    Rocksdb,
    /// A log in the data directory, with an index of all keys in memory.
    Log,
    /// In memory. Data is lost when the process ends, and the node joins as a new one.
    Memory,
}

impl std::str::FromStr for EngineKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "auto" => Ok(Self::Auto),
            "log" => Ok(Self::Log),
            "memory" => Ok(Self::Memory),
            "rocksdb" => Ok(Self::Rocksdb),
            other => Err(format!(
                "unknown engine {other:?}; the engines are `auto`, `log`, `memory` and `rocksdb`"
            )),
        }
    }
}

/// When a write is acknowledged. With `Interval` and `Os`, a power loss counts as the loss of the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DurabilityMode {
    /// After the next group commit. Survives a power loss.
    #[default]
    Sync,
    /// When the operating system has it. An fsync follows every `sync-interval-ms`.
    Interval,
    /// When the operating system has it, which decides when to write it to the disk.
    Os,
}

/// All settings of one node. The field names, with dashes, are the keys of the TOML file and the
/// flags of programs. [`Settings`](dynamokv_settings::Settings) derives environment variables,
/// limits and documentation from the fields and their comments.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
#[non_exhaustive]
pub struct NodeConfig {
    /// Display name in logs and listings. The node's id if empty.
    #[schemars(extend("x-section" = "The node"), length(max = 64))]
    pub name: String,
    /// Id of the node, 16 hexadecimal digits. If unset it is drawn at random at the first start and
    /// kept in the data directory.
    pub id: Option<String>,
    /// Address to listen on, `host:port`. Port 0 takes a free port; host `0.0.0.0` listens on all
    /// addresses of the machine.
    pub listen: String,
    /// Address at which other nodes and clients reach this node, if it differs from `listen`. If
    /// unset, a node that listens on all addresses (`0.0.0.0`) advertises its host name.
    pub advertise: Option<String>,
    /// Address of the HTTP port for operators' tools, `host:port`, with `/livez`, `/readyz` and
    /// `/metrics`. If unset there is no such port.
    pub admin_listen: Option<String>,
    /// Address at which keys are served by plain HTTP, `host:port`, as by a gateway. If unset there
    /// is no such port.
    pub http_listen: Option<String>,
    /// Address of the console for browsers, `host:port`. If unset there is no such port.
    pub console_listen: Option<String>,
    /// Address of the port for Redis clients, `host:port`. If unset there is no such port.
    pub redis_listen: Option<String>,
    /// Keyspaces that Redis clients select by a number, each as `NUMBER=KEYSPACE`. Database 0 is
    /// `redis`, unless it is named here.
    pub redis_databases: Vec<String>,
    /// Whether this node runs the Lua scripts of Redis clients: those that arrive at its port, and
    /// those for its keys.
    pub redis_scripts: bool,
    /// Whether the writes in a Redis pipeline may overlap with its commands on other keys. That is
    /// faster, but they then take effect in any order.
    pub redis_overlap_writes: bool,
    /// Failure zone. The replicas of a key are in different zones if there are enough.
    pub zone: String,
    /// Share of the data relative to other nodes. 100 is an ordinary node.
    pub weight: NonZeroU32,
    /// Log level: `error`, `warn`, `info`, `debug` or `trace`, or a filter such as `dynamokv=info`.
    /// Applied by the program that runs the node.
    pub log: String,
    /// Log as JSON, one object per line.
    pub log_json: bool,
    /// Certificate of this node in PEM format. It enables TLS on all ports and between nodes. The
    /// file is watched: a new certificate is used without a restart.
    #[schemars(extend("x-section" = "Security"))]
    pub tls_cert: Option<PathBuf>,
    /// Private key of the certificate. By default it has the same name with the ending `.key`.
    pub tls_key: Option<PathBuf>,
    /// Certificates of the authorities that are trusted. By default `ca.crt` in the folder of the
    /// certificate.
    pub tls_ca: Option<PathBuf>,
    /// TLS and identities between nodes. `optional` is for the time in which a running cluster
    /// changes over. By default `required` with a certificate, and `off` without.
    pub tls_nodes: Option<TlsMode>,
    /// TLS and identities of clients. By default `required` with a certificate, and `off` without.
    pub tls_clients: Option<TlsMode>,
    /// Roles of certificates that state none, by their DNS names: `NAME=ROLE`, such as
    /// `*.kv.example.org=node`.
    pub tls_roles: Vec<String>,
    /// Host names under which the HTTP ports are reached, beside `localhost` and IP addresses. If
    /// set, a port that does not require identities refuses other names, as a page in a browser
    /// would use them. The console always does.
    pub allowed_hosts: Vec<String>,
    /// State that ports beyond this machine are open to everyone on purpose. There is no warning
    /// then.
    pub insecure: bool,
    /// Data directory: the files of the engine.
    #[schemars(extend("x-section" = "Storage"))]
    pub data_dir: PathBuf,
    /// Directory for snapshots, each in a folder of its own. A snapshot on the disk of the data
    /// needs little space. If unset there are no snapshots.
    pub snapshot_dir: Option<PathBuf>,
    /// Storage engine.
    pub engine: EngineKind,
    /// Memory limit of the process in MiB. The node warns before it, and then refuses new keys. The
    /// limits of the control group and of `RLIMIT_DATA` count too, also if this is unset. 0 ignores
    /// all limits.
    pub memory_limit_mib: Option<usize>,
    /// Memory of RocksDB in MiB: blocks, filters, indices and write buffers. If it is not set, it
    /// grows like `cache-mib`, and shrinks to a quarter of a small memory limit.
    #[schemars(range(min = 4))]
    pub memory_mib: usize,
    /// Memory in MiB for recently used records, beside that of the engine. 0 disables this cache.
    /// If it is not set, it is a tenth of the memory limit, and without a limit grows to a
    /// twentieth of the machine.
    pub cache_mib: usize,
    /// When a write is acknowledged. With `interval` and `os`, a power loss counts as the loss of the
    /// disk.
    pub durability: DurabilityMode,
    /// Milliseconds between fsyncs with `durability = "interval"`.
    #[schemars(range(min = 1, max = 60_000))]
    pub sync_interval_ms: u64,
    /// Name of the cluster. Nodes with another name are refused.
    #[schemars(extend("x-section" = "The cluster"), length(min = 1, max = 64))]
    pub cluster: String,
    /// Create a new cluster with this node as its first member, unless it is a member already. With
    /// `seeds`, only the first of them creates one, and only when all others have answered that
    /// they know none. So all nodes can have the same settings.
    pub bootstrap: bool,
    /// Create a cluster of this node alone with one copy of each key, as `bootstrap` with `replicas
    /// = 1` does.
    pub single: bool,
    /// Addresses of members to join through, `host:port` each.
    pub seeds: Vec<String>,
    /// Id of a dead member to replace, 16 hexadecimal digits. One membership change removes that
    /// member and adds this node. Ignored once this node is a member.
    pub replace: Option<String>,
    /// Q: number of partitions of the ring, a power of two. Fixed when the cluster is created.
    #[schemars(range(min = 1, max = 65_536))]
    pub partitions: u32,
    /// N: number of replicas of each key when the cluster is created. `dynamokv set-replicas` changes it.
    #[schemars(range(min = 1, max = 16))]
    pub replicas: usize,
    /// Longest time in milliseconds to connect to a node by TCP; it must exceed the round trip.
    /// With TLS, connecting may take four times as long.
    #[schemars(range(min = 1, max = 10_000))]
    pub connect_timeout_ms: u64,
    /// Milliseconds between gossip rounds.
    #[schemars(range(min = 1, max = 60_000))]
    pub gossip_interval_ms: u64,
    /// Phi threshold of the failure detector. A higher value detects failures later and with fewer
    /// false alarms.
    #[schemars(range(min = 1.0))]
    pub phi_threshold: f64,
    /// R: replicas that must answer a read if the request does not say. 0 means a majority of the
    /// cluster's `replicas`.
    #[schemars(extend("x-section" = "Reads and writes"), range(min = 0, max = 16))]
    pub read_quorum: usize,
    /// W: replicas that must store a write if the request does not say. 0 means a majority of the
    /// cluster's `replicas`.
    #[schemars(range(min = 0, max = 16))]
    pub write_quorum: usize,
    /// Timeout of a request in milliseconds if the request does not say.
    #[schemars(range(min = 1, max = 60_000))]
    pub timeout_ms: u64,
    /// Milliseconds to wait for a replica before another node is asked as well.
    #[schemars(range(min = 1, max = 60_000))]
    pub slow_ms: u64,
    /// Seconds for which a write with an idempotency key is recognised if it is sent again.
    /// `tombstone-grace-s` must exceed it by more than the 60 seconds that a request may take. If
    /// unset it is 120, or half of `tombstone-grace-s` if that is below 240.
    #[schemars(range(min = 1, max = 86_400))]
    pub idempotency_window_s: Option<u64>,
    /// Whether a request for a linearizable key fails rather than count an owner that has started
    /// and not yet compared its disk with the others. Set it on all nodes if a disk may be reset to
    /// a snapshot without `dynamokv restore`.
    pub require_catch_up: bool,
    /// Number of siblings of one key at which a warning is logged.
    pub siblings_soft: usize,
    /// Number of siblings of one key at which further concurrent writes are refused.
    #[schemars(range(min = 1))]
    pub siblings_hard: usize,
    /// Greatest size in bytes of all siblings of one key, or `value-bytes-max` if that is greater.
    /// A write that exceeds it and adds to the size is refused; merges and deletes are not.
    #[schemars(range(min = 1, max = 1_073_741_824))]
    pub siblings_bytes_max: usize,
    /// Milliseconds between two comparisons of the replicas of a key (anti-entropy).
    #[schemars(extend("x-section" = "Repair and deletes"), range(min = 1, max = 60_000))]
    pub exchange_interval_ms: u64,
    /// Greatest rate in bytes per second at which this node sends and receives objects to repair
    /// replicas, and reads its disk to rebuild hash trees. Requests of other nodes do not count.
    pub exchange_bytes_per_second: NonZeroU64,
    /// Milliseconds until members are asked again about a tombstone that one did not confirm.
    #[schemars(range(min = 1, max = 60_000))]
    pub tombstone_interval_ms: u64,
    /// Seconds for which a tombstone is kept after all members have confirmed that they hold
    /// nothing older. An older snapshot must not be restored. Must exceed `hint-age-max-s`, and
    /// `idempotency-window-s` by more than the 60 seconds that a request may take.
    #[schemars(range(min = 1, max = 31_536_000))]
    pub tombstone_grace_s: u64,
    /// Greatest number of keys with a hint for one unreachable node. Further hints are kept for
    /// whole ranges of keys.
    #[schemars(extend("x-section" = "Handoff and transfers"), range(min = 1, max = 10_000_000))]
    pub hints_max: u64,
    /// Greatest number of hinted objects delivered per second, to all nodes together.
    #[schemars(range(min = 1, max = 10_000_000))]
    pub hint_rate: u64,
    /// Greatest age of a hint in seconds. Older hints go to the other owners of the key.
    #[schemars(range(min = 1, max = 31_536_000))]
    pub hint_age_max_s: u64,
    /// Greatest rate in MiB per second at which this node receives data that it gains in a
    /// membership change. 0 means no limit.
    pub transfer_mib_per_second: u32,
    /// Approximate size in KiB of a page of such data. Up to four pages are requested at a time.
    #[schemars(range(min = 1, max = 4_096))]
    pub transfer_page_kib: u32,
    /// Greatest number of client requests in progress. One more is refused as overloaded, with
    /// nothing done.
    #[schemars(extend("x-section" = "Limits"), range(min = 1))]
    pub in_flight_max: usize,
    /// Greatest number of requests from other nodes in progress, without gossip. One more is
    /// refused, and counts there as a slow replica.
    #[schemars(range(min = 1))]
    pub peer_in_flight_max: usize,
    /// Greatest number of open connections of clients and nodes, limited to a quarter of the files
    /// that the process may open. One more closes the connection that has been idle for longest.
    #[schemars(range(min = 1))]
    pub connections_max: usize,
    /// Greatest number of concurrent streams on one connection. Further requests wait at the
    /// client. All requests of another node share one connection.
    #[schemars(range(min = 1))]
    pub streams_max: u32,
    /// Greatest size in bytes of a value written by a client. The same on all nodes.
    #[schemars(range(min = 1, max = 67_108_864))]
    pub value_bytes_max: usize,
    /// Greatest message between nodes in MiB, but at least the greatest value and 17 MiB. Larger
    /// data is sent in parts. The same on all nodes.
    #[schemars(range(min = 1, max = 2_047))]
    pub peer_message_mib_max: usize,
    /// Serve only the raw key-value service of a single node, without a cluster.
    #[schemars(extend("x-section" = "A node alone"))]
    pub standalone: bool,
    /// Column families of the raw service beside `default`, `lock` and `write`.
    pub families: Vec<String>,
}

impl Default for NodeConfig {
    fn default() -> Self {
        Self {
            name: String::new(),
            id: None,
            listen: "127.0.0.1:7070".to_owned(),
            advertise: None,
            admin_listen: None,
            console_listen: None,
            redis_listen: None,
            redis_databases: Vec::new(),
            redis_scripts: true,
            redis_overlap_writes: false,
            http_listen: None,
            tls_cert: None,
            tls_key: None,
            tls_ca: None,
            tls_nodes: None,
            tls_clients: None,
            tls_roles: Vec::new(),
            allowed_hosts: Vec::new(),
            insecure: false,
            data_dir: PathBuf::from("dynamokv-data"),
            snapshot_dir: None,
            engine: EngineKind::default(),
            durability: DurabilityMode::Sync,
            sync_interval_ms: 100,
            cluster: "dynamokv".to_owned(),
            bootstrap: false,
            single: false,
            seeds: Vec::new(),
            replace: None,
            partitions: 256,
            replicas: 3,
            read_quorum: 0,
            write_quorum: 0,
            timeout_ms: 2_000,
            slow_ms: 200,
            idempotency_window_s: None,
            require_catch_up: false,
            zone: "default".to_owned(),
            weight: NonZeroU32::MIN.saturating_add(99),
            log: "warn,dynamokv::events=info".to_owned(),
            log_json: false,
            connect_timeout_ms: 500,
            gossip_interval_ms: 1_000,
            phi_threshold: 8.0,
            exchange_interval_ms: 1_000,
            exchange_bytes_per_second: NonZeroU64::MIN.saturating_add((128 << 20) - 1),
            tombstone_interval_ms: 60_000,
            tombstone_grace_s: 10 * DAY_S,
            hints_max: 100_000,
            hint_rate: 10_000,
            hint_age_max_s: 3 * DAY_S,
            transfer_mib_per_second: 64,
            transfer_page_kib: 1_024,
            memory_limit_mib: None,
            memory_mib: 128,
            cache_mib: 160,
            siblings_soft: 16,
            siblings_hard: 256,
            siblings_bytes_max: 16 << 20,
            in_flight_max: 4_096,
            peer_in_flight_max: 8_192,
            connections_max: 4_096,
            streams_max: 4_096,
            value_bytes_max: 4 << 20,
            peer_message_mib_max: 256,
            standalone: false,
            families: Vec::new(),
        }
    }
}

impl NodeConfig {
    /// Reads settings from a TOML text. Missing ones have their defaults. [`Layers`] combines
    /// several sources.
    ///
    /// # Errors
    /// The setting and its line, for an unknown setting, a wrong type or an exceeded limit; or the
    /// place of a syntax error.
    pub fn from_toml(text: &str) -> Result<Self, dynamokv_settings::Error> {
        let layers = Layers::of::<Self>().file(Path::new("configuration"), text)?;
        Ok(layers.resolve()?.settings)
    }

    /// Checks all settings.
    ///
    /// # Errors
    /// The first invalid setting.
    pub fn validate(&self) -> Result<(), ConfigError> {
        Schema::of::<Self>().check(self)
    }

    /// The column families of the raw service.
    pub(crate) fn raw_families(&self) -> Result<Vec<Family>, ConfigError> {
        let mut families = Family::RAW.to_vec();
        for name in &self.families {
            let wrong =
                |reason: String| ConfigError::new("families", format!("has {name:?}: {reason}"));
            let family = Family::new(name).map_err(|error| wrong(error.to_string()))?;
            if Family::CLUSTER.contains(&family) {
                let reason = "a cluster node stores its own data there; choose another name";
                return Err(wrong(reason.to_owned()));
            }
            families.push(family);
        }
        Ok(families)
    }

    /// The configured id, if there is one.
    pub(crate) fn node_id(&self) -> Result<Option<NodeId>, ConfigError> {
        parse_id("id", self.id.as_deref())
    }

    /// The id of the member to replace, if there is one.
    pub(crate) fn replaced_id(&self) -> Result<Option<NodeId>, ConfigError> {
        parse_id("replace", self.replace.as_deref())
    }

    /// Returns whether the node creates a cluster if it knows none.
    pub(crate) fn founds(&self) -> bool {
        self.bootstrap || self.single
    }

    /// N of a cluster that this node creates.
    pub(crate) fn copies(&self) -> usize {
        if self.single { 1 } else { self.replicas }
    }

    /// Settings for streaming in gained partitions.
    pub(crate) fn transfer(&self) -> TransferConfig {
        let rate = NonZeroU64::new(u64::from(self.transfer_mib_per_second) << 20);
        let page = NonZeroUsize::new((self.transfer_page_kib as usize) << 10);
        TransferConfig {
            bytes_per_second: rate.unwrap_or(NonZeroU64::MAX),
            page_bytes: page.unwrap_or(NonZeroUsize::MIN),
            ..TransferConfig::default()
        }
    }

    /// Limits of the gRPC server.
    pub(crate) fn server(&self) -> ServerConfig {
        ServerConfig {
            value_bytes_max: self.value_bytes_max,
            peer_message_bytes_max: self.peer_message_bytes_max(),
            client_requests_max: self.in_flight_max,
            peer_requests_max: self.peer_in_flight_max,
            connections_max: self.connections_max,
            streams_max: self.streams_max,
            ..ServerConfig::default()
        }
    }

    /// Settings of the Redis port.
    pub(crate) fn redis(&self) -> Result<dynamokv_redis::Config, ConfigError> {
        let config = dynamokv_redis::Config::new(&self.redis_databases);
        let mut config =
            config.map_err(|error| ConfigError::new("redis-databases", error.to_string()))?;
        config.runs_scripts = self.redis_scripts;
        config.overlaps_writes = self.redis_overlap_writes;
        config.in_flight_max = self.in_flight_max;
        config.value_bytes_max = self.value_bytes_max;
        config.timeout = Duration::from_millis(self.timeout_ms);
        Ok(config)
    }

    /// Limits of the HTTP port for keys.
    pub(crate) fn http(&self) -> dynamokv_http::Limits {
        dynamokv_http::Limits {
            value_bytes_max: self.value_bytes_max,
            requests_max: self.in_flight_max,
        }
    }

    /// The names under which the HTTP ports are reached.
    pub(crate) fn hosts(&self) -> Result<dynamokv_http::AllowedHosts, ConfigError> {
        let hosts = dynamokv_http::AllowedHosts::new(&self.allowed_hosts);
        hosts.map_err(|reason| ConfigError::new("allowed-hosts", reason))
    }

    /// Certificates and rules.
    pub fn security(&self) -> SecuritySettings {
        SecuritySettings {
            certificate: self.tls_cert.clone(),
            key: self.tls_key.clone(),
            authority: self.tls_ca.clone(),
            nodes: self.tls_nodes,
            clients: self.tls_clients,
            roles: self.tls_roles.clone(),
        }
    }

    /// Reads the certificates. Returns the rules for the own ports, and how to connect to other
    /// nodes.
    pub(crate) fn load_security(&self) -> Result<(Guard, ClientSecurity), ConfigError> {
        let loaded = self.security().load_as(Role::Node);
        loaded.map_err(|(key, reason)| ConfigError::new(key, reason))
    }

    /// Settings of connections to other nodes.
    pub(crate) fn peers(&self) -> PeersConfig {
        PeersConfig {
            connect_timeout: Duration::from_millis(self.connect_timeout_ms),
            message_bytes_max: self.peer_message_bytes_max(),
            ..PeersConfig::default()
        }
    }

    /// Greatest message between nodes in bytes: at least a part of a large key, and at least a page
    /// with one value.
    pub fn peer_message_bytes_max(&self) -> usize {
        let least = Part::BYTES_MAX + self.value_bytes_max.max(MIB);
        (self.peer_message_mib_max * MIB).max(least)
    }

    pub(crate) fn gossip_interval(&self) -> Duration {
        Duration::from_millis(self.gossip_interval_ms)
    }

    /// How long writes with an idempotency key are remembered. A repeated write restores the value
    /// that it finds, so tombstones must be kept for longer.
    pub(crate) fn idempotency_window(&self) -> Duration {
        let usual = dynamokv_coordinator::Config::default().idempotency_window;
        let given = self.idempotency_window_s.map(Duration::from_secs);
        given.unwrap_or(usual.min(self.tombstone_grace() / 2))
    }

    /// How long a tombstone is kept after all members have confirmed it.
    pub(crate) fn tombstone_grace(&self) -> Duration {
        Duration::from_secs(self.tombstone_grace_s)
    }

    /// The time after which no operation is left that had begun before: the longest deadline of a
    /// request, or less with a short grace time.
    pub(crate) fn operations_ended_after(&self) -> Duration {
        Duration::from_secs(60).min(self.tombstone_grace() / 4)
    }

    /// Interval between two comparisons with the same owner.
    pub(crate) fn exchange_interval(&self) -> Duration {
        Duration::from_millis(self.exchange_interval_ms)
    }

    pub(crate) fn hint_bounds(&self) -> HintBounds {
        HintBounds {
            hints_max: NonZeroU64::new(self.hints_max).unwrap_or(NonZeroU64::MIN),
        }
    }

    pub(crate) fn handoff(&self) -> HandoffSettings {
        let age_max = Duration::from_secs(self.hint_age_max_s);
        let usual = DeliveryConfig::default();
        HandoffSettings {
            delivery: DeliveryConfig {
                items_per_second: NonZeroU64::new(self.hint_rate).unwrap_or(NonZeroU64::MIN),
                // An expired hint must not wait longer than the grace time of tombstones allows.
                backoff_max: usual.backoff_max.min(age_max / 4),
                ..usual
            },
            age_max,
        }
    }
}

/// Settings of the hint delivery.
pub(crate) struct HandoffSettings {
    pub(crate) delivery: DeliveryConfig,
    /// Older hints go to the other owners.
    pub(crate) age_max: Duration,
}

const DAY_S: u64 = 24 * 60 * 60;
pub(crate) const MIB: usize = 1 << 20;
