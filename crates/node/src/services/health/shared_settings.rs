//! Compares the settings that must be equal on all nodes.
//!
//! Each node gossips its own as words `NAME=VALUE`. A node that leaves a setting out, as earlier
//! releases do with all, differs from no other.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;

use dynamokv_coordinator::View;
use dynamokv_gossip::Gossip;
use dynamokv_redis::database_keyspace;
use dynamokv_ring::NodeId;
use xxhash_rust::xxh3::xxh3_64;

use super::HealthChecks;
use crate::NodeConfig;
use crate::local::problems::Kind;

const KEY_SETTINGS: &str = "node-settings";
/// A longer mapping of Redis databases is compared by its hash.
const MAPPING_BYTES_MAX: usize = 1_024;
/// Nodes that a problem names for each value.
const NAMED_MAX: usize = 5;

/// The nodes that have each value of one setting.
type Holders = BTreeMap<String, Vec<NodeId>>;

/// Gossips the settings of this node, and reports the differences among live nodes. O(members).
pub(super) fn check(health: &HealthChecks, view: &View) {
    if view.fence.cluster == 0 {
        return;
    }

    let own = words(&health.config, view.current.replicas_wanted());
    let mut settings = health.cluster.gossip().with(|gossip| {
        // The value is short, so this cannot fail.
        let _ = gossip.set_kv(KEY_SETTINGS, own);
        gossiped(gossip)
    });
    settings.retain(|_, holders| holders.len() > 1);

    let found = settings
        .iter()
        .map(|(name, holders)| (name, describe(health, holders)));
    health.problems.replace(Kind::SettingsDiffer, found);
}

/// Returns the settings by their effect, so that two spellings of one value are equal.
fn words(config: &NodeConfig, copies: usize) -> String {
    let quorum = |quorum: NonZeroUsize| match quorum.get() == copies / 2 + 1 {
        true => "majority".to_owned(),
        false => quorum.to_string(),
    };

    let mut words = vec![
        format!(
            "idempotency-window-s={}",
            config.idempotency_window().as_secs()
        ),
        format!("peer-message-mib-max={}", config.peer_message_mib_max),
        format!("read-quorum={}", quorum(config.quorums().read_of(copies))),
        format!("require-catch-up={}", config.require_catch_up),
        format!("tombstone-grace-s={}", config.tombstone_grace_s),
        format!("value-bytes-max={}", config.value_bytes_max),
        format!("write-quorum={}", quorum(config.quorums().write_of(copies))),
    ];
    words.extend(redis_databases(config).map(|mapping| format!("redis-databases={mapping}")));
    words.join(" ")
}

/// Returns the databases that do not have their usual keyspace; `None` without a Redis port.
fn redis_databases(config: &NodeConfig) -> Option<String> {
    config.redis_listen.as_ref()?;
    let databases = config.redis().ok()?.databases;
    let mapped: Vec<String> = databases
        .iter()
        .filter(|(number, keyspace)| database_keyspace(**number).as_ref() != Some(keyspace))
        .map(|(number, keyspace)| format!("{number}={keyspace}"))
        .collect();

    let mapping = mapped.join(",");
    Some(match mapping.len() {
        0 => "unset".to_owned(),
        1..=MAPPING_BYTES_MAX => mapping,
        _ => format!("hash:{:x}", xxh3_64(mapping.as_bytes())),
    })
}

/// Returns the settings of the live nodes, by name.
fn gossiped(gossip: &Gossip) -> BTreeMap<String, Holders> {
    // Nearly always, all nodes have the same text.
    let mut texts = BTreeMap::<&str, Vec<NodeId>>::new();
    for state in gossip.members().filter(|state| gossip.is_live(state.id)) {
        let text = state.value(KEY_SETTINGS).unwrap_or_default();
        texts.entry(text).or_default().push(state.id);
    }

    let mut settings = BTreeMap::<String, Holders>::new();
    for (text, nodes) in texts {
        for (name, value) in text.split(' ').filter_map(|word| word.split_once('=')) {
            let holders = settings.entry(name.to_owned()).or_default();
            holders.entry(value.to_owned()).or_default().extend(&nodes);
        }
    }
    settings
}

/// Returns a text such as `false on n1, n2; true on n3`, which is the same on all nodes.
fn describe(health: &HealthChecks, holders: &Holders) -> String {
    let part = |(value, nodes): (&String, &Vec<NodeId>)| {
        let mut names = Vec::from_iter(nodes.iter().map(|node| health.cluster.names([*node])));
        names.sort_unstable();
        if names.len() > NAMED_MAX {
            names.truncate(NAMED_MAX);
            names.push(format!("and {} more", nodes.len() - NAMED_MAX));
        }
        format!("{value} on {}", names.join(", "))
    };
    Vec::from_iter(holders.iter().map(part)).join("; ")
}
