//! Drops of keyspaces: no data is deleted before all members know of the drop, and the name is free
//! once all have deleted it.

use std::time::Instant;

use crate::support::{exchange, machine};
use dynamokv_gossip_core::{
    ClusterFacts, ClusterSettings, Error, Gossip, KEY_FEATURES, KeyspaceSettings,
};
use dynamokv_ring::{Member, NodeId};

const SESSIONS: &str = "keyspace/sessions";

/// Three members that know each other. The last `old` of them have a release without drops.
fn members(old: u64) -> Vec<Gossip> {
    let now = Instant::now();
    let mut facts = ClusterFacts::bootstrap(9, "test", 8, 3, Member::new(NodeId(1))).unwrap();
    facts.current.members = (1..=3).map(|id| Member::new(NodeId(id))).collect();
    let mut nodes: Vec<Gossip> = (1..=3).map(|id| machine(id, &[1, 2, 3], now)).collect();
    for (node, id) in nodes.iter_mut().zip(1..) {
        node.set_facts(facts.clone()).unwrap();
        if id <= 3 - old {
            node.announce_features().unwrap();
        }
    }
    tell(&mut nodes, &[0, 1, 2]);
    nodes
}

/// Lets these nodes gossip until all know what each of them had, and apply newer settings.
fn tell(nodes: &mut [Gossip], which: &[usize]) {
    let now = Instant::now();
    for _ in 0..3 {
        for (one, other) in which
            .iter()
            .flat_map(|one| which.iter().map(move |other| (one, other)))
        {
            if one < other {
                let [one, other] = nodes.get_disjoint_mut([*one, *other]).unwrap();
                exchange(one, other, now);
                for node in [one, other] {
                    if let Some(newer) = node.newer_settings() {
                        node.set_settings(&newer).unwrap();
                    }
                }
            }
        }
    }
}

fn set(node: &mut Gossip, name: &str, value: &str) -> Result<(), Error> {
    let ordered = node.order_settings([(name, Some(value))])?;
    node.set_settings(&ordered).map(|_| ())
}

fn purge(node: &mut Gossip) {
    for (keyspace, number) in node.agreed_drops().iter() {
        let purged = node.purged_with(keyspace, number);
        node.set_purged(&purged).unwrap();
    }
}

#[test]
fn a_name_is_free_once_every_member_has_deleted_the_data() {
    let mut nodes = members(0);
    let refused = set(&mut nodes[0], SESSIONS, "drop").unwrap_err();
    assert!(
        refused.to_string().contains("keyspace-drops=on"),
        "{refused}"
    );
    set(&mut nodes[0], "keyspace-drops", "on").unwrap();
    set(&mut nodes[0], SESSIONS, "drop").unwrap();
    let number = nodes[0].settings().version();
    assert_eq!(nodes[0].settings().get(SESSIONS), Some("dropped=2"));

    tell(&mut nodes, &[0, 1]);
    assert!(
        nodes[0].agreed_drops().is_empty(),
        "the third member does not know of it"
    );
    assert_eq!(nodes[0].drop_waits_for("sessions", number), [NodeId(3)]);
    tell(&mut nodes, &[0, 1, 2]);
    assert!(
        nodes
            .iter()
            .all(|node| node.agreed_drops().number("sessions") == Some(number))
    );

    nodes[..2].iter_mut().for_each(purge);
    tell(&mut nodes, &[0, 1, 2]);
    assert_eq!(nodes[0].settings_after_drops(), None);
    assert_eq!(nodes[0].drop_waits_for("sessions", number), [NodeId(3)]);
    purge(&mut nodes[2]);
    tell(&mut nodes, &[0, 1, 2]);
    let freed = nodes[0].settings_after_drops().unwrap();
    assert_eq!((freed.version(), freed.get(SESSIONS)), (3, None));
    assert!(!nodes[1].has_missed_drop(&freed));
    nodes[0].set_settings(&freed).unwrap();
    tell(&mut nodes, &[0, 1, 2]);
    assert!(nodes.iter().all(|node| node.agreed_drops().is_empty()));
    set(&mut nodes[1], SESSIONS, "strict").unwrap();
}

#[test]
fn an_older_copy_of_a_member_has_missed_the_drop() {
    let dropped = |record: &str| record.parse::<ClusterSettings>().unwrap();
    let finished = dropped("7 0000000000000001\nlast-keyspace-drop=5");
    let mut node = members(0).remove(0);
    let mut missed = |own: &str| {
        node.set_settings(&dropped(own)).unwrap();
        node.has_missed_drop(&finished)
    };
    assert!(!missed("0 0000000000000000"), "a new node");
    assert!(missed("4 0000000000000001"), "a copy from before the drop");
    assert!(
        missed("5 0000000000000001\nkeyspace/sessions=dropped=5"),
        "it knew of the drop"
    );
    assert!(!missed("6 0000000000000001"));
    let purged = "sessions=5".parse().unwrap();
    node.set_purged(&purged).unwrap();
    let own = dropped("5 0000000000000001\nkeyspace/sessions=dropped=5");
    node.set_settings(&own).unwrap();
    assert!(!node.has_missed_drop(&finished), "it has deleted the data");
}

#[test]
fn a_drop_that_loses_against_another_change_deletes_nothing() {
    let mut nodes = members(0);
    set(&mut nodes[0], "keyspace-drops", "on").unwrap();
    tell(&mut nodes, &[0, 1, 2]);
    set(&mut nodes[0], SESSIONS, "drop").unwrap();
    tell(&mut nodes, &[0, 1]);
    // The writer with the greater id wins.
    set(&mut nodes[2], "feature-delay-s", "5").unwrap();
    tell(&mut nodes, &[0, 1, 2]);
    for node in &nodes {
        assert_eq!(node.settings().get(SESSIONS), None);
        assert!(node.agreed_drops().is_empty());
    }
}

#[test]
fn members_of_an_earlier_release_prevent_a_drop() {
    let mut nodes = members(1);
    let refused = set(&mut nodes[0], "keyspace-drops", "on").unwrap_err();
    let node = NodeId(3);
    assert!(matches!(refused, Error::FeatureUnknown { node: found, .. } if found == node));
}

#[test]
fn a_dropped_keyspace_takes_no_settings() {
    let change =
        |settings: &ClusterSettings, value| settings.changed(NodeId(1), [(SESSIONS, value)]);
    let settings = ClusterSettings::default();
    let wrong = change(&settings, Some("dropped=1")).unwrap_err();
    assert!(
        wrong.to_string().contains("dynamokv keyspace drop"),
        "{wrong}"
    );
    let dropped = change(&settings, Some(KeyspaceSettings::DROP)).unwrap();
    assert_eq!(dropped.to_string().parse(), Ok(dropped.clone()));
    for value in [Some("strict"), Some(KeyspaceSettings::DROP), None] {
        let refused = change(&dropped, value).unwrap_err();
        assert!(refused.to_string().contains("being dropped"), "{refused}");
    }
}

#[test]
fn a_node_remembers_the_latest_drops() {
    let mut node = members(0).remove(0);
    for number in 1..100 {
        let purged = node.purged_with(&format!("k{number}"), number);
        node.set_purged(&purged).unwrap();
    }
    let remembers = |number| node.has_purged(NodeId(1), &format!("k{number}"), number);
    assert!(remembers(99) && remembers(80) && !remembers(1));
}

#[test]
fn a_longest_ttl_is_for_new_keyspaces_and_ends_with_a_drop() {
    let order = |before: &ClusterSettings, value| before.changed(NodeId(1), [(SESSIONS, value)]);
    let pending = order(&ClusterSettings::default(), Some("ttl-max-s=60")).unwrap();
    assert_eq!(pending.pending_keyspaces(), ["sessions"]);
    let open = pending.creation_finished(NodeId(1));
    let kept = order(&open, Some("ttl-s=60")).unwrap();
    assert_eq!(kept.get(SESSIONS), Some("ttl-max-s=60 ttl-s=60"));
    for refused in [None, Some("ttl-max-s=30"), Some("ttl-s=61")] {
        assert!(order(&open, refused).is_err(), "{refused:?}");
    }
    assert!(order(&open, Some(KeyspaceSettings::DROP)).is_ok());
    let in_use = order(&ClusterSettings::default(), Some("strict")).unwrap();
    assert!(order(&in_use, Some("ttl-max-s=60")).is_err());
}

#[test]
fn a_member_that_cannot_read_a_quota_is_named() {
    let mut nodes = members(0);
    nodes[2].set_kv(KEY_FEATURES, "expiry").unwrap();
    tell(&mut nodes, &[0, 1, 2]);
    let refused = set(&mut nodes[0], SESSIONS, "keys-max=5").unwrap_err();
    assert!(refused.to_string().contains("`keyspace-limits=on`"));
    let refused = set(&mut nodes[0], "keyspace-limits", "on").unwrap_err();
    let feature = "keyspace-limits";
    let node = NodeId(3);
    assert_eq!(refused, Error::FeatureUnknown { feature, node });
    set(&mut nodes[0], SESSIONS, "strict").unwrap();
}

#[test]
fn a_node_that_cannot_read_a_quota_does_not_join() {
    let mut nodes = members(0);
    set(&mut nodes[0], "keyspace-limits", "on").unwrap();
    set(&mut nodes[0], SESSIONS, "keys-max=5").unwrap();
    nodes.insert(0, machine(4, &[1, 2, 3], Instant::now()));
    tell(&mut nodes, &[0, 1, 2, 3]);
    assert_eq!(nodes[1].pending(), []);
    nodes[0].announce_features().unwrap();
    tell(&mut nodes, &[0, 1, 2, 3]);
    assert_eq!(nodes[1].pending().len(), 1);
}
