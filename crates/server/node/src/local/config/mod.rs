//! Settings of a node.
//!
//! They are checked before anything starts. Help texts, environment variables and
//! `docs/reference/configuration.md` are made from the comments here.

mod check;
mod defaults;
mod ineffective;
mod quorums;

use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroU64, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::time::Duration;

use dynamokv_handoff::{HintBounds, repair};
use dynamokv_ring::NodeId;
use dynamokv_rpc::{PeersConfig, ServerConfig, host_port};
use dynamokv_security::{ClientSecurity, Guard, Role, Secret, SecuritySettings, TlsMode};
use dynamokv_settings::{Layers, Schema};
use dynamokv_storage::{Family, Part};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::check::parse_id;
use self::defaults::Derived;
use crate::ConfigError;
use crate::local::audience::Audience;

pub(crate) use self::quorums::Quorums;

/// The storage engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum EngineKind {
    /// Keep the engine of an existing data directory. For a new one, use RocksDB if it is built in,
    /// and otherwise `log`.
    #[default]
    Auto,
    /// RocksDB in the data directory. Needs the feature `rocksdb`.
    Rocksdb,
    /// A log in the data directory, with an index of all keys in memory.
    Log,
    /// In memory. Data is lost when the process ends, and the next node at the same address replaces
    /// this one.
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
    /// After the write is synced to disk, so that it survives a power loss.
    #[default]
    Sync,
    /// Once the operating system has the write. The node syncs every `sync-interval-ms`.
    Interval,
    /// Once the operating system has the write. The operating system decides when to sync.
    Os,
}

/// All settings of one node. The field names, with dashes, are the keys of the TOML file and the
/// flags of programs. [`Settings`](dynamokv_settings::Settings) derives environment variables,
/// limits and documentation from the fields and their comments.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
#[non_exhaustive]
pub struct NodeConfig {
    /// Name of the node in logs and command output. If empty, the node's id is shown.
    #[schemars(extend("x-section" = "The node"), length(max = 64))]
    pub name: String,
    /// Id of the node, as 16 hexadecimal digits. You rarely need to set it: the node picks a random
    /// id at its first start, and stores it in the data directory.
    pub id: Option<String>,
    /// Address of the gRPC port for clients and other nodes, as `host:port`. Use the host `0.0.0.0`
    /// to listen on all interfaces, or port 0 to pick a free port.
    pub listen: String,
    /// Address that other nodes and clients use to reach this node. Set it if it differs from
    /// `listen`, for example behind NAT. If unset, a node that listens on `0.0.0.0` advertises its
    /// host name, or its IP address if `expect` or `remove-after-s` is set.
    pub advertise: Option<String>,
    /// Address of the monitoring port, as `host:port`. It serves `/livez`, `/readyz`, `/rolloutz`
    /// and `/metrics` over HTTP. Disabled if unset.
    pub admin_listen: Option<String>,
    /// Address of the HTTP API, as `host:port`. The Python and TypeScript clients connect here.
    /// Disabled if unset.
    pub http_listen: Option<String>,
    /// Address of the web console, as `host:port`. Disabled if unset.
    pub console_listen: Option<String>,
    /// Address of the port for Redis clients, as `host:port`. Disabled if unset.
    pub redis_listen: Option<String>,
    /// Mapping from Redis database numbers to keyspaces, each as `NUMBER=KEYSPACE`. Database 0 uses
    /// the keyspace `redis` unless you map it here.
    pub redis_databases: Vec<String>,
    /// Allow Lua scripts from Redis clients. This covers both scripts sent to this node's Redis
    /// port and scripts that other nodes forward for keys stored here.
    pub redis_scripts: bool,
    /// Run the writes of a Redis pipeline concurrently with its commands on other keys. This is
    /// faster, but commands on different keys may take effect out of order.
    pub redis_overlap_writes: bool,
    /// Failure zone of the node, such as its rack or availability zone. The replicas of a key are
    /// placed in different zones if there are enough zones.
    pub zone: String,
    /// Share of the data that this node stores, relative to other nodes. A node with weight 200
    /// gets up to twice as much as one with the default of 100.
    pub weight: NonZeroU32,
    /// Log level: `error`, `warn`, `info`, `debug` or `trace`, or a filter such as `dynamokv=info`.
    /// A program that embeds the node must apply it itself.
    pub log: String,
    /// Write the log as JSON, one object per line.
    pub log_json: bool,
    /// Secret that all nodes and gateways of the cluster share, made by `dynamokv secret create`. It
    /// enables TLS on all ports, without certificate files. Of several secrets, the first signs and
    /// all are trusted. It cannot be a flag.
    #[schemars(extend("x-section" = "Security", "x-secret" = true))]
    pub secret: Vec<Secret>,
    /// Path of a file that has the secrets instead, one on each line. It is read again when it changes.
    pub secret_file: Option<PathBuf>,
    /// Path of this node's certificate in PEM format, in place of a secret. Setting it enables TLS on
    /// all ports and between nodes. The node reloads the file when it changes.
    pub tls_cert: Option<PathBuf>,
    /// Path of the certificate's private key. Defaults to `tls-cert` with the extension `.key`.
    pub tls_key: Option<PathBuf>,
    /// Path of the file with the trusted certificate authorities (CAs). Defaults to `ca.crt` in the
    /// directory of `tls-cert`.
    pub tls_ca: Option<PathBuf>,
    /// Whether nodes must use TLS and authenticate to each other. Use `optional` while you switch a
    /// running cluster to TLS. Defaults to `required` with a secret or `tls-cert`, and otherwise
    /// to `off`.
    pub tls_nodes: Option<TlsMode>,
    /// Whether clients must use TLS and authenticate. Defaults to `required` with a secret or
    /// `tls-cert`, and otherwise to `off`.
    pub tls_clients: Option<TlsMode>,
    /// Roles for certificates that contain no role, such as those from your own CA. Each entry maps
    /// a DNS name to a role as `NAME=ROLE`, for example `*.kv.example.org=node`.
    pub tls_roles: Vec<String>,
    /// Further host names by which clients reach this node. They go into the certificate that it issues
    /// from a secret. HTTP ports without authentication refuse other names with a dot, which protects
    /// against DNS rebinding; `*` allows all.
    pub allowed_hosts: Vec<String>,
    /// Start although other machines can reach a port without authentication. Set it only on a
    /// network that you trust.
    pub insecure: bool,
    /// Directory where the node stores its data. Each node needs its own. For the systemd service,
    /// the default is `/var/lib/dynamokv`.
    #[schemars(extend("x-section" = "Storage"))]
    pub data_dir: PathBuf,
    /// Directory where `dynamokv snapshot` writes snapshots, each in its own subdirectory.
    /// Snapshots take little space if they are on the same file system as `data-dir`. If unset,
    /// `dynamokv serve` uses `snapshots` in `data-dir`, and an embedded node takes no snapshots.
    pub snapshot_dir: Option<PathBuf>,
    /// Storage engine.
    pub engine: EngineKind,
    /// Memory limit of the process in MiB. The node warns as it approaches the limit, and then
    /// refuses new keys. It also respects the limits of its cgroup and `RLIMIT_DATA`, even if this
    /// is unset. Use 0 to ignore all limits.
    pub memory_limit_mib: Option<usize>,
    /// Memory in MiB for RocksDB's blocks, filters, indices and write buffers. If unset, it grows
    /// with the available memory as `cache-mib` does, and shrinks to a quarter of a small memory
    /// limit.
    #[schemars(range(min = 4))]
    pub memory_mib: usize,
    /// Size in MiB of the cache of recently used records, in addition to the engine's memory. Use 0
    /// to disable it. If unset, it is a tenth of the memory limit; without a limit, it grows to a
    /// twentieth of the machine's memory.
    pub cache_mib: usize,
    /// When a replica acknowledges a write. With `interval` and `os`, a power loss can erase
    /// acknowledged writes from this node, so it counts as the loss of a disk.
    pub durability: DurabilityMode,
    /// Milliseconds between fsyncs with `durability = "interval"`.
    #[schemars(range(min = 1, max = 60_000))]
    pub sync_interval_ms: u64,
    /// Name of the cluster. Use the same name on all nodes: a node with a different name cannot
    /// join.
    #[schemars(extend("x-section" = "The cluster"), length(min = 1, max = 64))]
    pub cluster: String,
    /// Create a new cluster, unless this node already belongs to one. If `seeds` is also set, only
    /// the first seed creates the cluster, after all other seeds have confirmed that they belong to
    /// none. You can therefore use the same settings on all nodes.
    pub bootstrap: bool,
    /// Create a single-node cluster. This is short for `bootstrap` with `replicas = 1`. It has all
    /// features, and you can add nodes later.
    pub single: bool,
    /// Addresses of nodes to contact in order to join the cluster, each as `host:port`. A name is
    /// resolved again and again, to all its addresses.
    pub seeds: Vec<String>,
    /// Number of equal nodes that create a cluster together, in place of `bootstrap`. They do so
    /// once that many agree on a founder, and every address of `seeds` has answered that it knows
    /// no cluster. Start fewer than twice this number at first. If it is below `replicas`, N begins
    /// there, and grows as members join. Use 0 for a node that only joins.
    #[schemars(range(min = 0, max = 1_024))]
    pub expect: usize,
    /// Seconds after which a silent member is removed automatically, if that is safe. A node that
    /// was removed rejoins with its data. Use the same value on all nodes, and one name in `seeds`
    /// that lists them all. Disabled if unset.
    #[schemars(range(min = 1, max = 86_400))]
    pub remove_after_s: Option<u64>,
    /// Let `remove-after-s` remove members that the platform has given up, even if no majority
    /// remains. Linearizable keys can then lose writes, and a lock can have two holders. Only for
    /// the engine `memory`.
    pub remove_without_majority: bool,
    /// Id of a permanently lost member that this node replaces, as 16 hexadecimal digits. The
    /// cluster removes that member and adds this node in one step. `zone` and `weight` then default
    /// to those of that member. Ignored once this node has joined. `former-self` stands for the
    /// member with this node's address and name, if there is one. That is the default with the
    /// engine `memory`.
    pub replace: Option<String>,
    /// Number of partitions (Q) that the keys are divided into. It must be a power of two, and
    /// cannot be changed after the cluster is created.
    #[schemars(range(min = 1, max = 65_536))]
    pub partitions: u32,
    /// Number of nodes that store each key (N). It applies only when the cluster is created; use
    /// `dynamokv set-replicas` to change it later.
    #[schemars(range(min = 1, max = 16))]
    pub replicas: usize,
    /// Timeout in milliseconds for opening a TCP connection to a node. It must exceed the network's
    /// round-trip time. A TLS connection may take four times as long.
    #[schemars(range(min = 1, max = 10_000))]
    pub connect_timeout_ms: u64,
    /// Milliseconds between gossip rounds, in which nodes exchange heartbeats and membership
    /// information.
    #[schemars(range(min = 1, max = 60_000))]
    pub gossip_interval_ms: u64,
    /// Suspicion level (phi) at which the failure detector declares a node down. A higher value
    /// gives fewer false alarms, but detects failures later.
    #[schemars(range(min = 1.0))]
    pub phi_threshold: f64,
    /// Default number of replicas that must answer a read (R); 0 means a majority. A keyspace or a
    /// request can override it.
    #[schemars(extend("x-section" = "Reads and writes"), range(min = 0, max = 16))]
    pub read_quorum: usize,
    /// Default number of replicas that must store a write (W); 0 means a majority. A keyspace or a
    /// request can override it.
    #[schemars(range(min = 0, max = 16))]
    pub write_quorum: usize,
    /// Default timeout of a request in milliseconds. A request can override it.
    #[schemars(range(min = 1, max = 60_000))]
    pub timeout_ms: u64,
    /// Milliseconds to wait for a slow replica before sending the request to another node as well.
    /// Reads wait less for a replica that usually answers faster.
    #[schemars(range(min = 1, max = 60_000))]
    pub slow_ms: u64,
    /// Seconds during which a retry with the same idempotency key is recognised as the same write.
    /// Defaults to 120, or to half of `tombstone-grace-s` if that is less. `tombstone-grace-s` must
    /// exceed this window by more than 60 seconds, the longest that a request can take.
    #[schemars(range(min = 1, max = 86_400))]
    pub idempotency_window_s: Option<u64>,
    /// Keep a restarted replica from voting on linearizable keys until it has caught up with the
    /// other replicas, even if requests fail as a result. Set it on all nodes if your platform
    /// might roll back a block device, for example to a snapshot of a virtual machine. A node
    /// detects a copy of its files without this setting.
    pub require_catch_up: bool,
    /// Number of siblings (concurrent values of one key) at which the node logs a warning.
    pub siblings_soft: usize,
    /// Maximum number of siblings of one key. Further concurrent writes are refused until a client
    /// merges the siblings.
    #[schemars(range(min = 1))]
    pub siblings_hard: usize,
    /// Maximum total size in bytes of the siblings of one key; `value-bytes-max` applies instead if
    /// it is larger. Writes that grow a key beyond the limit are refused. Merges and deletes are
    /// still accepted.
    #[schemars(range(min = 1, max = 1_073_741_824))]
    pub siblings_bytes_max: usize,
    /// Milliseconds between rounds of anti-entropy, in which replicas compare their data and repair
    /// the differences.
    #[schemars(extend("x-section" = "Repair and deletes"), range(min = 1, max = 60_000))]
    pub exchange_interval_ms: u64,
    /// Rate limit in bytes per second for the anti-entropy repairs that this node starts, and for
    /// reading its disk to rebuild Merkle trees. Repairs started by other nodes do not count.
    pub exchange_bytes_per_second: NonZeroU64,
    /// Milliseconds between attempts to have all members confirm a tombstone (the record of a
    /// delete), so that it can be removed.
    #[schemars(range(min = 1, max = 60_000))]
    pub tombstone_interval_ms: u64,
    /// Seconds to keep a tombstone after all members have confirmed the delete. Do not restore a
    /// snapshot older than this, because deleted keys could come back. The value must exceed
    /// `hint-age-max-s`, and must exceed `idempotency-window-s` by more than 60 seconds.
    #[schemars(range(min = 1, max = 31_536_000))]
    pub tombstone_grace_s: u64,
    /// Maximum number of hints for one unreachable node. A hint records a key whose write that node
    /// has missed. Beyond this limit, hints cover whole ranges of keys.
    #[schemars(extend("x-section" = "Handoff and transfers"), range(min = 1, max = 10_000_000))]
    pub hints_max: u64,
    /// Maximum number of keys per second that hinted handoff delivers, to all nodes together.
    #[schemars(range(min = 1, max = 10_000_000))]
    pub hint_rate: u64,
    /// Maximum age of a hint in seconds. After that, the write is delivered to the other replicas
    /// of the key instead.
    #[schemars(range(min = 1, max = 31_536_000))]
    pub hint_age_max_s: u64,
    /// Rate limit in MiB per second for the data that this node receives during a membership
    /// change, such as a join. Use 0 for no limit.
    pub transfer_mib_per_second: u32,
    /// Approximate size in KiB of each page of data transferred during a membership change. The
    /// node requests up to four pages at a time.
    #[schemars(range(min = 1, max = 4_096))]
    pub transfer_page_kib: u32,
    /// Maximum number of client requests in progress. Further requests are refused as overloaded,
    /// and are safe to retry.
    #[schemars(extend("x-section" = "Limits"), range(min = 1))]
    pub in_flight_max: usize,
    /// Maximum number of requests in progress from other nodes, not counting gossip. Further
    /// requests are refused, and their sender treats this node as a slow replica.
    #[schemars(range(min = 1))]
    pub peer_in_flight_max: usize,
    /// Maximum number of open connections from clients and nodes, capped at a quarter of the
    /// process's limit of open files. At the maximum, a new connection replaces the one that has
    /// been idle longest.
    #[schemars(range(min = 1))]
    pub connections_max: usize,
    /// Maximum number of concurrent HTTP/2 streams on one connection. Further requests wait at the
    /// client. All requests from another node share one connection.
    #[schemars(range(min = 1))]
    pub streams_max: u32,
    /// Maximum size of a value in bytes. Use the same limit on all nodes.
    #[schemars(range(min = 1, max = 67_108_864))]
    pub value_bytes_max: usize,
    /// Maximum size in MiB of a message between nodes; larger data is sent in parts. The effective
    /// limit is at least `value-bytes-max` plus 17 MiB. Use the same limit on all nodes.
    #[schemars(range(min = 1, max = 2_047))]
    pub peer_message_mib_max: usize,
    /// Serve only the raw gRPC key-value service, without replication or keyspaces. To run a normal
    /// cluster of one node, use `single` instead.
    #[schemars(extend("x-section" = "Standalone mode"))]
    pub standalone: bool,
    /// Column families of the raw service, in addition to `default`, `lock` and `write`.
    pub families: Vec<String>,
    #[serde(skip)]
    pub(crate) derived: Derived,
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
            data_dir: PathBuf::from("dynamokv-data"),
            snapshot_dir: None,
            engine: EngineKind::default(),
            durability: DurabilityMode::Sync,
            sync_interval_ms: 100,
            cluster: "dynamokv".to_owned(),
            bootstrap: false,
            single: false,
            seeds: Vec::new(),
            expect: 0,
            remove_after_s: None,
            remove_without_majority: false,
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
            derived: Derived::default(),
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
        let id = self.replace.as_deref().filter(|word| *word != FORMER_SELF);
        parse_id("replace", id).map_err(|invalid| {
            let reason = format!("{}; it may also be `{FORMER_SELF}`", invalid.reason);
            ConfigError::new("replace", reason)
        })
    }

    /// Returns whether `replace` names a member by its id.
    #[doc(hidden)]
    pub fn replaces_by_id(&self) -> bool {
        self.replace.is_some() && !self.replaces_former_self()
    }

    pub(crate) fn replaces_former_self(&self) -> bool {
        self.replace.as_deref() == Some(FORMER_SELF)
    }

    /// Returns whether the node creates a cluster if it knows none.
    pub(crate) fn founds(&self) -> bool {
        self.bootstrap || self.single || self.expect > 0
    }

    /// N of a cluster that this node creates.
    pub(crate) fn copies(&self) -> usize {
        match self.expect {
            _ if self.single => 1,
            0 => self.replicas,
            expected => expected.min(self.replicas),
        }
    }

    /// Returns the N to which the cluster grows as members join, if it begins with less.
    pub(crate) fn replicas_goal(&self) -> Option<usize> {
        (1..self.replicas)
            .contains(&self.expect)
            .then_some(self.replicas)
    }

    /// Returns the only seed if it is a DNS name. The platform that runs the nodes, such as
    /// Kubernetes, is then taken to keep that name up to date.
    pub(crate) fn platform_name(&self) -> Option<&str> {
        match self.seeds.as_slice() {
            [name] if name.parse::<SocketAddr>().is_err() => Some(name),
            _ => None,
        }
    }

    /// The silence after which a member is removed.
    pub(crate) fn remove_after(&self) -> Option<Duration> {
        self.remove_after_s.map(Duration::from_secs)
    }

    /// Whom the advice in this node's messages addresses: an operator, or the embedding program.
    pub(crate) fn audience(&self) -> Audience {
        self.derived.audience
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

    /// The names under which the HTTP ports are reached.
    pub(crate) fn hosts(&self) -> Result<dynamokv_serve::AllowedHosts, ConfigError> {
        let mut names = self.allowed_hosts.clone();
        let advertised = self.advertise.as_ref().unwrap_or(&self.listen);
        names.extend(host_port(advertised).ok().filter(|it| !is_unspecified(it)));

        let hosts = dynamokv_serve::AllowedHosts::new(&names);
        hosts.map_err(|reason| ConfigError::new("allowed-hosts", reason))
    }

    /// The ports that the node opens: the name of each setting, and its address.
    pub(crate) fn ports(&self) -> Vec<(&'static str, String)> {
        let of_members = [
            ("http-listen", &self.http_listen),
            ("admin-listen", &self.admin_listen),
            ("console-listen", &self.console_listen),
            ("redis-listen", &self.redis_listen),
        ];
        let of_members = of_members.into_iter().filter(|_| !self.standalone);
        let given = of_members.filter_map(|(key, address)| Some((key, address.as_ref()?)));

        // An invalid address has an error of its own.
        let all = [("listen", &self.listen)].into_iter().chain(given);
        all.filter_map(|(key, address)| Some((key, host_port(address).ok()?)))
            .collect()
    }

    /// Certificates and rules.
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

    /// Reads the certificates. Returns the rules for the own ports, and how to connect to other
    /// nodes.
    pub(crate) fn load_security(&self) -> Result<(Guard, ClientSecurity), ConfigError> {
        let loaded = self.security().load_as(Role::Node);
        loaded.map_err(|(key, reason)| ConfigError::new(key, reason))
    }

    /// Refuses a port for Redis clients beyond this machine, for a node that has no TLS there.
    pub(crate) fn refuse_open_redis_port(&self) -> Result<(), ConfigError> {
        let mut ports = self.ports();
        ports.retain(|(key, _)| *key == "redis-listen");
        let settings = SecuritySettings {
            insecure: self.insecure,
            ports,
            ..SecuritySettings::default()
        };
        let loaded = settings.load().map(drop);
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

    /// How long writes with an idempotency key are remembered. A retried write restores the value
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

    pub(crate) fn repair(&self) -> repair::Config {
        let mut config = repair::Config::default();
        config.exchange_interval = self.exchange_interval();
        config.exchange_bytes_per_second = self.exchange_bytes_per_second;
        config.hint_age_max = Duration::from_secs(self.hint_age_max_s);

        let delivery = &mut config.delivery;
        delivery.items_per_second = NonZeroU64::new(self.hint_rate).unwrap_or(NonZeroU64::MIN);
        // An expired hint must not wait longer than the grace time of tombstones allows.
        delivery.backoff_max = delivery.backoff_max.min(config.hint_age_max / 4);

        let rate = NonZeroU64::new(u64::from(self.transfer_mib_per_second) << 20);
        let page = NonZeroUsize::new((self.transfer_page_kib as usize) << 10);
        config.transfer.bytes_per_second = rate.unwrap_or(NonZeroU64::MAX);
        config.transfer.page_bytes = page.unwrap_or(NonZeroUsize::MIN);
        config
    }
}

/// Returns whether an address stands for all interfaces, as `0.0.0.0:7070` does.
fn is_unspecified(address: &str) -> bool {
    let address = address.parse::<SocketAddr>();
    address.is_ok_and(|address| address.ip().is_unspecified())
}

/// The value of `replace` for the member whose data directory this node has lost.
pub(crate) const FORMER_SELF: &str = "former-self";
const DAY_S: u64 = 24 * 60 * 60;
pub(crate) const MIB: usize = 1 << 20;
