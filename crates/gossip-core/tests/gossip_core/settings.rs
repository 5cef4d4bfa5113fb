//! Cluster settings: all nodes agree on the greatest record, and no feature is switched on that a
//! member does not support.

use crate::support::{Cluster, SECOND, exchange, machine};
use dynamokv_gossip_core::{
    ClusterFacts, ClusterSettings, Definition, Error, Feature, Gossip, KEY_FEATURES, KEY_SETTINGS,
};
use dynamokv_ring::{Member, NodeId};
use proptest::prelude::*;

const SWITCH: &str = "named-messages";

/// Creates members 1 to n that have met. The last `old` of them have a release without settings.
fn cluster(members: u64, old: u64) -> Cluster {
    let mut cluster = Cluster::of(members, 1);
    let mut facts = ClusterFacts::bootstrap(9, "test", 8, 3, Member::new(NodeId(1))).unwrap();
    facts.current.members = (1..=members).map(|id| Member::new(NodeId(id))).collect();
    for id in 1..=members {
        let node = cluster.node(id);
        node.set_facts(facts.clone()).unwrap();
        if id <= members - old {
            node.announce_features().unwrap();
        }
    }
    let met = |cluster: &Cluster| {
        let knows = |node: &Gossip| {
            let others = (1..=members - old).map(NodeId);
            node.members().count() as u64 == members
                && others
                    .into_iter()
                    .all(|id| node.kv(id, KEY_FEATURES).is_some())
        };
        cluster.all(knows)
    };
    cluster.run_until(SECOND * 100, met).expect("they meet");
    cluster
}

/// What the embedding program does after each change of the view: makes newer settings durable and
/// uses them.
fn follow(node: &mut Gossip) {
    if let Some(newer) = node.newer_settings() {
        node.set_settings(&newer).unwrap();
    }
}

fn order(node: &mut Gossip, value: &str) -> Result<(), Error> {
    let ordered = node.order_settings([(SWITCH, Some(value))])?;
    node.set_settings(&ordered).map(|_| ())
}

fn record() -> impl Strategy<Value = ClusterSettings> {
    (0u64..4, 0u64..3, 0usize..3).prop_map(|(version, writer, delay)| {
        let delays = ["0", "1", "2"];
        let change = |record: ClusterSettings, _| {
            let changes = [("feature-delay-s", Some(delays[delay]))];
            record.changed(NodeId(writer), changes).unwrap()
        };
        (0..version).fold(ClusterSettings::default(), change)
    })
}

proptest! {
    #[test]
    fn all_nodes_agree_on_the_greatest_record(
        records in proptest::collection::vec(record(), 3),
        order in proptest::collection::vec((0usize..3, 0usize..3), 0..9),
    ) {
        let now = std::time::Instant::now();
        let mut nodes: Vec<Gossip> = (1..=3).map(|id| machine(id, &[1, 2, 3], now)).collect();
        for (node, record) in nodes.iter_mut().zip(&records) {
            node.set_settings(record).unwrap();
        }
        let all = (0..3).flat_map(|one| (0..3).map(move |other| (one, other)));
        // Two rounds: after the second one, all nodes have what the last one learned in the first.
        for (one, other) in order.into_iter().chain(all.clone()).chain(all) {
            if one == other {
                continue;
            }
            let [one, other] = nodes.get_disjoint_mut([one, other]).unwrap();
            exchange(one, other, now);
            follow(one);
            follow(other);
        }
        let greatest = records.iter().max().unwrap();
        for node in &nodes {
            prop_assert_eq!(&node.settings(), greatest);
        }
    }

    #[test]
    fn records_read_back(record in record()) {
        prop_assert_eq!(record.to_string().parse(), Ok(record));
    }
}

#[test]
fn a_feature_is_switched_on_once_all_members_support_it() {
    let mut cluster = cluster(4, 1);
    assert_eq!(
        cluster.node(1).unaware_of(Feature::NamedMessages),
        [NodeId(4)]
    );
    assert_eq!(cluster.node(1).features_to_come(), []);
    let refused = order(cluster.node(1), "on").unwrap_err();
    assert_eq!(
        refused,
        Error::FeatureUnknown {
            feature: SWITCH,
            node: NodeId(4)
        }
    );
    assert!(refused.to_string().contains(&NodeId(4).to_string()));

    cluster.node(4).announce_features().unwrap();
    let coming = [
        Feature::NamedMessages,
        Feature::Expiry,
        Feature::KeyspaceDrops,
        Feature::Items,
        Feature::Linearizable,
        Feature::KeyspaceLimits,
    ];
    let known = |cluster: &Cluster| cluster.all(|node| node.features_to_come() == coming);
    cluster.run_until(SECOND * 100, known).expect("all know it");
    order(cluster.node(2), "on").unwrap();
    for _ in 0..20 {
        cluster.run(SECOND);
        (1..=4).for_each(|id| follow(cluster.node(id)));
    }
    assert!(cluster.all(|node| node.settings().is_on(Feature::NamedMessages)));
    assert!(
        cluster.all(|node| node.features_to_come() == coming[1..]),
        "it has come"
    );

    // A setting of the operator stays: a feature that was switched off is not switched on
    // automatically.
    order(cluster.node(3), "off").unwrap();
    assert_eq!(cluster.node(3).features_to_come(), coming[1..]);
    assert_eq!(cluster.node(3).settings().version(), 2);
}

#[test]
fn a_member_not_heard_from_may_lack_a_feature() {
    let now = std::time::Instant::now();
    let mut node = machine(1, &[], now);
    let mut facts = ClusterFacts::bootstrap(9, "test", 8, 3, Member::new(NodeId(1))).unwrap();
    facts.current.members.push(Member::new(NodeId(2)));
    node.set_facts(facts).unwrap();
    node.announce_features().unwrap();
    assert!(order(&mut node, "on").is_err());
}

#[test]
fn invalid_settings_are_refused_with_their_name() {
    let settings = ClusterSettings::default();
    let refused = |name, value| {
        let changed = settings.changed(NodeId(1), [(name, value)]);
        changed.unwrap_err().to_string()
    };
    assert!(refused("colour", Some("red")).starts_with("colour: "));
    assert!(refused("colour", None).starts_with("colour: "));
    assert!(refused(SWITCH, Some("yes")).contains("`on` or `off`"));
    for delay in ["", "-1", "1.5", "01", "99999999999", "1\n"] {
        let said = refused("feature-delay-s", Some(delay));
        assert!(said.contains("number of seconds"), "{delay:?}: {said}");
    }
    let set = settings
        .changed(NodeId(1), [("feature-delay-s", Some("0"))])
        .unwrap();
    assert_eq!(
        (settings.feature_delay_s(), set.feature_delay_s()),
        (Some(3_600), None)
    );
    let taken_back = set.changed(NodeId(2), [("feature-delay-s", None)]).unwrap();
    assert_eq!((taken_back.version(), taken_back.iter().count()), (2, 0));
}

#[test]
fn an_invalid_text_counts_as_not_set() {
    let now = std::time::Instant::now();
    let id = NodeId(1);
    let large = format!("1 {id}\na={}", "x".repeat(ClusterSettings::BYTES_MAX));
    let texts = [
        "",
        "1",
        &format!("01 {id}"),
        &format!("1 {id}\nb=1\na=1"),
        &format!("1 {id}\n"),
        &large,
    ];
    for text in texts {
        assert!(text.parse::<ClusterSettings>().is_err(), "{text:?}");
        let mut node = machine(1, &[], now);
        node.set_kv(KEY_SETTINGS, text).unwrap();
        assert_eq!(node.settings(), ClusterSettings::default());
    }
    // Settings of a later release are kept unchanged.
    let later = format!("7 {id}\nsomething.new=a=b");
    let record: ClusterSettings = later.parse().unwrap();
    assert_eq!(record.get("something.new"), Some("a=b"));
    let changed = record.changed(id, [(SWITCH, Some("off"))]).unwrap();
    assert_eq!(changed.get("something.new"), Some("a=b"));
}

#[test]
fn definitions_are_sorted_and_have_values_that_can_be_set() {
    for Definition { name, default, .. } in Definition::KNOWN.iter().copied() {
        let changed = ClusterSettings::default().changed(NodeId(1), [(name, Some(default))]);
        assert!(changed.is_ok(), "{name}");
    }
    for &feature in Feature::KNOWN {
        let of = |definition: &&Definition| definition.feature == Some(feature);
        let definition = Definition::KNOWN.iter().find(of).unwrap();
        assert_eq!(definition.name, feature.name());
    }
}
