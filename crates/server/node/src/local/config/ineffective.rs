//! Finds the settings that are given, but that other settings leave without an effect.

use dynamokv_settings::{Loaded, Origin};

use crate::{DurabilityMode, EngineKind, NodeConfig};

/// What an operator may expect of a standalone node, although only a cluster has it.
const OF_CLUSTERS: &[&str] = &[
    "admin-listen",
    "http-listen",
    "console-listen",
    "redis-listen",
    "snapshot-dir",
    "replace",
    "remove-after-s",
    "replicas",
    "read-quorum",
    "write-quorum",
];

impl NodeConfig {
    /// Returns a warning for each setting that has no effect.
    #[doc(hidden)]
    pub fn ineffective(loaded: &Loaded<Self>) -> Vec<String> {
        let config = &loaded.settings;
        // Each rule has the settings, whether they are without effect, and the end of the warning.
        let rules: [(&[&str], bool, &str); 9] = [
            (
                &["secret", "secret-file"],
                config.tls_cert.is_some(),
                "with `tls-cert`",
            ),
            (OF_CLUSTERS, config.standalone, "with `standalone`"),
            (&["bootstrap"], config.expect > 0, "with `expect`"),
            (&["families"], !config.standalone, "without `standalone`"),
            (
                &["replicas"],
                config.single && config.replicas != 1,
                "with `single`, which keeps one copy",
            ),
            (
                &["sync-interval-ms"],
                config.durability != DurabilityMode::Interval,
                "unless `durability` is `interval`",
            ),
            (
                &["redis-databases", "redis-overlap-writes"],
                config.redis_listen.is_none(),
                "without `redis-listen`",
            ),
            (
                &["data-dir", "snapshot-dir", "durability", "memory-mib"],
                config.engine == EngineKind::Memory,
                "with the engine `memory`, which writes nothing to disk",
            ),
            (
                &["memory-mib"],
                config.engine == EngineKind::Log,
                "with the engine `log`",
            ),
        ];

        let mut warnings = Vec::new();
        for (keys, applies, condition) in rules {
            for key in keys {
                let origin = loaded.origin(key);
                if applies && *origin != Origin::Default {
                    warnings.push(format!("{origin}: `{key}` has no effect {condition}"));
                }
            }
        }
        warnings
    }
}
