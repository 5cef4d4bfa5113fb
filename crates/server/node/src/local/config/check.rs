//! Validates a `NodeConfig` by the rules that the limits of single settings cannot express, such as
//! settings that exclude each other.

use dynamokv_ring::NodeId;
use dynamokv_rpc::{AddressError, host_port};
use dynamokv_settings::Settings;

use crate::{ConfigError, EngineKind, NodeConfig};

/// The features for ports that this program was built with.
const FEATURES: &[&str] = &[
    #[cfg(feature = "console")]
    "console",
    #[cfg(feature = "http")]
    "http",
    #[cfg(feature = "redis")]
    "redis",
];

impl Settings for NodeConfig {
    const VARIABLES: &'static str = "DYNAMOKV";
    const ALIASES: &'static [(&'static str, &'static str)] = &[("seeds", "seed")];

    fn check(&self) -> Result<(), ConfigError> {
        // These methods parse settings, and are called here only for their errors.
        self.node_id()?;
        self.replaced_id()?;
        self.raw_families()?;
        self.clone().with_plain_addresses()?;
        self.refuse_ports_without(FEATURES)?;
        self.hosts()?;
        self.redis()?;
        let secured = self.security().check();
        secured.map_err(|(key, reason)| ConfigError::new(key, reason))?;

        // The number of replicas that a cluster of these settings has once it is fully grown.
        let replicas = self.replicas_goal().unwrap_or(self.copies());
        let hard = self.siblings_hard;
        // A node that joins does not know the number of replicas yet.
        let fits = |quorum| !self.founds() || quorum <= replicas;
        let timeout_max_s = dynamokv_coordinator::Config::default()
            .timeout_max
            .as_secs();

        // Each rule has the setting to blame, the condition that must hold, and the message
        // otherwise.
        let rules = [
            (
                "partitions",
                self.partitions.is_power_of_two(),
                format!("is {}, but must be a power of two", self.partitions),
            ),
            (
                "read-quorum",
                fits(self.read_quorum),
                format!("is {}, but must be 1..={replicas} (`replicas`)", self.read_quorum),
            ),
            (
                "write-quorum",
                fits(self.write_quorum),
                format!("is {}, but must be 1..={replicas} (`replicas`)", self.write_quorum),
            ),
            (
                "tombstone-grace-s",
                self.tombstone_grace_s > self.hint_age_max_s,
                format!(
                    "is {}, but must exceed `hint-age-max-s` ({}), by more than clocks may differ",
                    self.tombstone_grace_s, self.hint_age_max_s
                ),
            ),
            (
                "tombstone-grace-s",
                self.idempotency_window_s.is_none_or(|window| {
                    self.tombstone_grace_s.saturating_sub(window) > timeout_max_s
                }),
                format!(
                    "is {}, but must exceed `idempotency-window-s` ({}) by more than the \
                     {timeout_max_s} seconds that a request may take: a retried write would \
                     otherwise bring back what was deleted",
                    self.tombstone_grace_s,
                    self.idempotency_window().as_secs(),
                ),
            ),
            (
                "siblings-soft",
                self.siblings_soft <= hard,
                format!("is {}, but must not exceed `siblings-hard` ({hard})", self.siblings_soft),
            ),
            (
                "replace",
                !(self.founds() && self.seeds.is_empty() && self.replaces_by_id()),
                "replaces a member of an existing cluster, and `bootstrap` creates a new one: set only one of them".to_owned(),
            ),
            (
                "single",
                !self.single || self.seeds.is_empty(),
                "creates a cluster of this node alone, and `seeds` joins one: set only one of them".to_owned(),
            ),
            (
                "single",
                !self.single || [1, NodeConfig::default().replicas].contains(&self.replicas),
                format!("keeps one copy of each key, and `replicas` is {}: set only one of them", self.replicas),
            ),
            (
                "expect",
                !self.single || self.expect == 0,
                "lets the cluster grow, and `single` keeps one copy of each key: set only one of them".to_owned(),
            ),
            (
                "expect",
                self.expect < 2 || !self.seeds.is_empty(),
                format!("is {}, so `seeds` must say where the other nodes are", self.expect),
            ),
            (
                "remove-after-s",
                self.remove_after_s.is_none() || self.id.is_none() && !self.replaces_by_id(),
                "removes lost members itself, and gives a removed node a new id: set neither `id` nor an id in `replace`".to_owned(),
            ),
            (
                "remove-without-majority",
                !self.remove_without_majority || self.remove_after_s.is_some(),
                "needs `remove-after-s`".to_owned(),
            ),
            (
                "remove-without-majority",
                !self.remove_without_majority || self.engine == EngineKind::Memory,
                "is only for the engine `memory`: a member with a data directory may return with the writes that this would give up".to_owned(),
            ),
            (
                "standalone",
                !(self.standalone && (self.founds() || !self.seeds.is_empty())),
                "serves a single node without a cluster, and excludes `bootstrap`, `single`, `expect` and `seeds`".to_owned(),
            ),
        ];

        match rules.into_iter().find(|(_, holds, _)| !holds) {
            Some((key, _, reason)) => Err(ConfigError::new(key, reason)),
            None => Ok(()),
        }
    }
}

impl NodeConfig {
    /// Returns the settings with each address as `host:port`.
    ///
    /// # Errors
    /// The first invalid address.
    pub(crate) fn with_plain_addresses(mut self) -> Result<Self, ConfigError> {
        let own = [
            ("listen", Some(&mut self.listen)),
            ("advertise", self.advertise.as_mut()),
            ("admin-listen", self.admin_listen.as_mut()),
            ("http-listen", self.http_listen.as_mut()),
            ("console-listen", self.console_listen.as_mut()),
            ("redis-listen", self.redis_listen.as_mut()),
        ];
        let own = own
            .into_iter()
            .filter_map(|(key, address)| Some((key, address?)));
        for (key, address) in own.chain(self.seeds.iter_mut().map(|seed| ("seeds", seed))) {
            let wrong = |error: AddressError| ConfigError::new(key, format!("is invalid: {error}"));
            *address = host_port(address).map_err(wrong)?;
        }
        Ok(self)
    }

    /// Fails if a port is set whose listener is not among these features.
    fn refuse_ports_without(&self, features: &[&str]) -> Result<(), ConfigError> {
        let ports = [
            ("admin-listen", &self.admin_listen, "http"),
            ("http-listen", &self.http_listen, "http"),
            ("console-listen", &self.console_listen, "console"),
            ("redis-listen", &self.redis_listen, "redis"),
        ];

        for (key, address, feature) in ports {
            if address.is_some() && !features.contains(&feature) {
                let reason = format!(
                    "is set, but this program was built without that port: remove the setting, or \
                     add the feature `{feature}` to the dependency `dynamokv`"
                );
                return Err(ConfigError::new(key, reason));
            }
        }
        Ok(())
    }
}

pub(super) fn parse_id(key: &str, text: Option<&str>) -> Result<Option<NodeId>, ConfigError> {
    let id = text.map(str::parse).transpose();
    id.map_err(|error: dynamokv_ring::Error| {
        ConfigError::new(key, format!("is not a valid id: {error}"))
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use dynamokv_settings::Schema;

    use super::*;

    #[test]
    fn the_defaults_are_valid() {
        NodeConfig::default().validate().unwrap();
    }

    #[test]
    fn every_field_is_a_setting_with_a_meaning() {
        assert_eq!(Schema::unsupported_fields::<NodeConfig>(), [""; 0]);
        for setting in Schema::of::<NodeConfig>().settings() {
            assert!(!setting.meaning.is_empty(), "{}", setting.key);
        }
    }

    #[test]
    fn a_port_without_its_feature_names_both() {
        let ports = [
            ("admin-listen", "http"),
            ("http-listen", "http"),
            ("console-listen", "console"),
            ("redis-listen", "redis"),
        ];
        for (key, feature) in ports {
            let config = NodeConfig::from_toml(&format!("{key} = '127.0.0.1:0'")).unwrap();
            config.refuse_ports_without(&[feature]).unwrap();

            let mut others = FEATURES.to_vec();
            others.retain(|other| *other != feature);
            let error = config.refuse_ports_without(&others).unwrap_err();
            assert_eq!(error.key, key);
            assert!(error.to_string().contains(&format!("feature `{feature}`")));
        }
        NodeConfig::default().refuse_ports_without(&[]).unwrap();
    }

    #[test]
    fn each_limit_names_its_key() {
        type Change = fn(&mut NodeConfig);
        let cases: [(&str, Change); 39] = [
            ("http-listen", |c| c.http_listen = Some(String::new())),
            ("admin-listen", |c| c.admin_listen = Some("7071".into())),
            ("connections-max", |c| c.connections_max = 0),
            ("value-bytes-max", |c| c.value_bytes_max = 1 << 30),
            ("id", |c| c.id = Some("7".into())),
            ("replace", |c| c.replace = Some("7".into())),
            ("replace", |c| {
                c.replace = Some("00000000000000a1".into());
                c.bootstrap = true;
            }),
            ("transfer-page-kib", |c| c.transfer_page_kib = 0),
            ("listen", |c| c.listen = "nowhere".into()),
            ("advertise", |c| c.advertise = Some(":1".into())),
            ("seeds", |c| c.seeds = vec!["host:99999".into()]),
            ("timeout-ms", |c| c.timeout_ms = 0),
            ("exchange-interval-ms", |c| c.exchange_interval_ms = 0),
            ("hints-max", |c| c.hints_max = 0),
            ("hint-rate", |c| c.hint_rate = 10_000_001),
            ("hint-age-max-s", |c| c.hint_age_max_s = 0),
            ("tombstone-grace-s", |c| c.tombstone_grace_s = 0),
            ("tombstone-grace-s", |c| {
                c.tombstone_grace_s = c.hint_age_max_s
            }),
            ("tombstone-grace-s", |c| {
                c.hint_age_max_s = 6;
                c.tombstone_grace_s = 90;
                c.idempotency_window_s = Some(30);
            }),
            ("idempotency-window-s", |c| c.idempotency_window_s = Some(0)),
            ("partitions", |c| c.partitions = 12),
            ("replicas", |c| c.replicas = 17),
            ("read-quorum", |c| (c.bootstrap, c.read_quorum) = (true, 4)),
            ("write-quorum", |c| (c.single, c.write_quorum) = (true, 2)),
            ("write-quorum", |c| c.write_quorum = 17),
            ("phi-threshold", |c| c.phi_threshold = f64::NAN),
            ("siblings-soft", |c| c.siblings_soft = 1_000),
            ("siblings-bytes-max", |c| c.siblings_bytes_max = 0),
            ("cluster", |c| c.cluster = String::new()),
            ("families", |c| c.families = vec!["No Name".into()]),
            ("families", |c| c.families = vec!["objects".into()]),
            ("single", |c| {
                c.single = true;
                c.seeds = vec!["a:1".into()];
            }),
            ("single", |c| (c.single, c.replicas) = (true, 5)),
            ("expect", |c| c.expect = 3),
            ("expect", |c| (c.single, c.expect) = (true, 1)),
            ("remove-after-s", |c| c.remove_after_s = Some(0)),
            ("remove-after-s", |c| {
                c.remove_after_s = Some(60);
                c.id = Some("00000000000000a1".into());
            }),
            ("remove-without-majority", |c| {
                c.remove_without_majority = true;
                c.engine = EngineKind::Memory;
            }),
            ("remove-without-majority", |c| {
                c.remove_without_majority = true;
                c.remove_after_s = Some(60);
            }),
        ];
        for (key, change) in cases {
            let mut config = NodeConfig::default();
            change(&mut config);
            assert_eq!(config.validate().unwrap_err().key, key);
        }
    }
    #[test]
    fn the_idempotency_window_is_shorter_than_the_grace_time() {
        let window = |grace, given| {
            let config = NodeConfig {
                tombstone_grace_s: grace,
                hint_age_max_s: 1,
                idempotency_window_s: given,
                ..NodeConfig::default()
            };
            config.validate().map(|()| config.idempotency_window())
        };
        for (grace, seconds) in [(864_000, 120), (240, 120), (200, 100), (12, 6)] {
            assert_eq!(window(grace, None).unwrap(), Duration::from_secs(seconds));
        }
        assert_eq!(window(91, Some(30)).unwrap(), Duration::from_secs(30));
        let error = window(90, Some(30)).unwrap_err().to_string();
        for name in ["tombstone-grace-s", "idempotency-window-s"] {
            assert!(error.contains(name), "{error}");
        }
    }
}
