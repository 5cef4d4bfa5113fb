//! Compares the settings that must be equal on all nodes, and the Redis databases of gateways.
//!
//! Each node gossips its own as words `NAME=VALUE`. A node that leaves a setting out, as earlier
//! releases do with all, differs from no other.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;

use dynamokv_coordinator::View;
use dynamokv_gossip::Gossip;
use dynamokv_ring::NodeId;

use super::HealthChecks;
use crate::NodeConfig;
use crate::local::problems::Kind;
use crate::requests::gateways::{self, Gateways};

const KEY_SETTINGS: &str = "node-settings";
/// Gossip key for the gateways that a node knows. A gateway tells any node, so each reports all.
const KEY_GATEWAYS: &str = "gateways";
const REDIS_DATABASES: &str = "redis-databases";
/// Nodes and gateways that a problem names for each value.
const NAMED_MAX: usize = 5;

/// A process that has some value of a setting.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Holder {
    Node(NodeId),
    /// The address of its Redis port.
    Gateway(String),
}

/// The holders of each value of one setting.
type Holders = BTreeMap<String, BTreeSet<Holder>>;

/// Gossips the settings of this node and its gateways, and reports the differences among all that
/// are live. O(members).
pub(super) fn check(health: &HealthChecks, view: &View, gateways: &Gateways) {
    // This node knows no cluster yet.
    if view.fence.cluster == 0 {
        return;
    }

    let own = words(&health.config, view.current.replication_factor());
    let gateways = gateways.encode();
    let mut settings = health.cluster.gossip().with(|gossip| {
        // The values are short, so this cannot fail.
        let _ = gossip.set_kv(KEY_SETTINGS, own);
        let _ = gossip.set_kv(KEY_GATEWAYS, gateways);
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
    // A majority is gossiped as a word, which does not depend on the N that a node knows.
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
    let mapping = gateways::mapping(&config.redis_databases);
    let mapping = mapping.filter(|_| config.redis_listen.is_some());
    words.extend(mapping.map(|mapping| format!("{REDIS_DATABASES}={mapping}")));
    words.join(" ")
}

/// Returns the settings of the live nodes and their gateways, by name.
fn gossiped(gossip: &Gossip) -> BTreeMap<String, Holders> {
    let mut settings = BTreeMap::<String, Holders>::new();
    let mut add = |name: &str, value: &str, more: &mut dyn Iterator<Item = Holder>| {
        let holders = settings.entry(name.to_owned()).or_default();
        holders.entry(value.to_owned()).or_default().extend(more);
    };

    // Nearly always, all nodes have the same text.
    let mut texts = BTreeMap::<&str, Vec<NodeId>>::new();
    for state in gossip.members().filter(|state| gossip.is_live(state.id)) {
        let text = state.value(KEY_SETTINGS).unwrap_or_default();
        texts.entry(text).or_default().push(state.id);

        for (mapping, address) in Gateways::decode(state.value(KEY_GATEWAYS).unwrap_or_default()) {
            let gateway = Holder::Gateway(address.to_owned());
            add(REDIS_DATABASES, mapping, &mut [gateway].into_iter());
        }
    }

    for (text, nodes) in texts {
        for (name, value) in text.split(' ').filter_map(|word| word.split_once('=')) {
            add(name, value, &mut nodes.iter().copied().map(Holder::Node));
        }
    }
    settings
}

/// Returns a text such as `false on n1, n2; true on n3`, which is the same on all nodes.
fn describe(health: &HealthChecks, holders: &Holders) -> String {
    let name = |holder: &Holder| match holder {
        Holder::Node(node) => health.cluster.names([*node]),
        Holder::Gateway(address) => format!("the gateway {address}"),
    };
    let part = |(value, holders): (&String, &BTreeSet<Holder>)| {
        let mut names = Vec::from_iter(holders.iter().map(name));
        names.sort_unstable();
        if names.len() > NAMED_MAX {
            names.truncate(NAMED_MAX);
            names.push(format!("and {} more", holders.len() - NAMED_MAX));
        }
        format!("{value} on {}", names.join(", "))
    };
    Vec::from_iter(holders.iter().map(part)).join("; ")
}
