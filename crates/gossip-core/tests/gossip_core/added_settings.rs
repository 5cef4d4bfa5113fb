//! Settings that the embedding program defines.

use std::time::Instant;

use dynamokv_gossip_core::{
    AddedSetting, ClusterFacts, Definition, Error, Feature, Gossip, KEY_FEATURES, Status,
};
use dynamokv_ring::{Member, NodeId};

use crate::support::{exchange, machine};

const ME: NodeId = NodeId(1);
const ADDED: &[AddedSetting] = &[
    AddedSetting::switch("maps", ""),
    AddedSetting::value("depth", "1", "", |value| {
        value.parse::<u8>().err().and(Some("must be 0 to 255"))
    }),
];

/// Returns the only member of a cluster, which has announced no added setting yet.
fn member() -> Gossip {
    let facts = ClusterFacts::bootstrap(9, "test", 8, 1, Member::new(ME)).unwrap();

    let mut node = machine(ME.0, &[], Instant::now());
    node.set_facts(facts).unwrap();
    node.set_status(Status::Up).unwrap();
    node.define_settings(ADDED);
    node.set_kv(KEY_FEATURES, "catalog").unwrap();
    node
}

fn set(node: &mut Gossip, name: &str, value: &str) {
    let changed = node.order_settings([(name, Some(value))]).unwrap();
    node.set_settings(&changed).unwrap();
}

fn refusal(node: &Gossip, name: &str, value: &str) -> String {
    node.order_settings([(name, Some(value))])
        .unwrap_err()
        .to_string()
}

#[test]
fn a_setting_needs_a_valid_value_the_catalog_and_all_members() {
    for (feature, value) in [("maps", "on"), ("depth", "2")] {
        let mut node = member();
        assert!(refusal(&node, feature, "many").contains("must be"));
        assert!(refusal(&node, feature, value).contains("`catalog=on` first"));

        set(&mut node, "catalog", "on");
        let unknown = Error::FeatureUnknown { feature, node: ME };
        assert_eq!(refusal(&node, feature, value), unknown.to_string());

        node.set_kv(KEY_FEATURES, "catalog,maps,depth").unwrap();
        set(&mut node, feature, value);
        assert_eq!(node.settings().get(feature), Some(value));
    }
}

#[test]
fn a_switch_follows_the_catalog_stays_on_and_keeps_earlier_releases_out() {
    let mut node = member();
    node.set_kv(KEY_FEATURES, "catalog,maps,depth").unwrap();
    assert!(node.added_switches_to_come().is_empty());
    set(&mut node, "catalog", "on");
    assert_eq!(node.added_switches_to_come(), ["maps"]);

    set(&mut node, "maps", "on");
    assert!(node.added_switches_to_come().is_empty());
    assert!(refusal(&node, "maps", "off").contains("cannot be switched off"));

    let now = Instant::now();
    let mut joiner = machine(2, &[ME.0], now);
    joiner.set_status(Status::Joining).unwrap();
    for (features, may_enter) in [("catalog", false), ("catalog,maps", true)] {
        joiner.set_kv(KEY_FEATURES, features).unwrap();
        exchange(&mut joiner, &mut node, now);
        assert_eq!(node.proposal().is_some(), may_enter, "{features}");
    }
}

#[test]
fn the_known_settings_are_frozen() {
    let advice = "define an `AddedSetting` in the program instead";
    assert_eq!(Feature::KNOWN.len(), 10, "{advice}");
    assert_eq!(Definition::KNOWN.len(), 12, "{advice}");
}
