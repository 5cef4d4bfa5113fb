//! The record of cluster settings.

use crate::support::machine;
use dynamokv_gossip_core::{ClusterSettings, KEY_SETTINGS};
use dynamokv_ring::NodeId;
use proptest::collection::btree_map;
use proptest::prelude::*;

proptest! {
    #[test]
    fn records_read_back(
        version: u64,
        writer: u64,
        values in btree_map("[a-z/.-]{1,9}", "[a-z0-9= ]{0,9}", 0..4),
    ) {
        let record = ClusterSettings::new(version, NodeId(writer), values);
        prop_assert_eq!(record.to_string().parse(), Ok(record));
    }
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
}
