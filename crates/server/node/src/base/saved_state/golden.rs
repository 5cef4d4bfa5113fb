//! Golden names and bytes of the saved state. The other tests show that it is loaded as saved.

use std::num::NonZeroU32;
use std::sync::Arc;

use dynamokv_gossip::{ChangeId, Stage};
use dynamokv_storage::{Family, MemoryEngine, StoreOptions};

use super::*;

const GOLDEN: &[(&str, &[u8])] = &[
    ("cluster/change", b"7/0000000000000001/3"),
    ("cluster/remove", b"0000000000000006"),
    ("cluster/joint-removal", b"2 0000000000000006"),
    ("cluster/member", b"yes"),
    ("cluster/leaving", b"yes"),
    ("cluster/shrunk", b"yes"),
    ("cluster/peers", b"0000000000000002 host:7070"),
    ("cluster/nodes", b"0000000000000002 3 4 n2"),
    ("cluster/processes", b"0000000000000002 3 5"),
    ("cluster/alive", b"\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x03"),
    ("cluster/newest", b"\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02"),
    ("cluster/place", b"200 east\n100 west"),
    ("cluster/forgotten", b"1,2"),
    ("cluster/forgotten-latest", b"yes"),
    ("cluster/removed", b"\0\0\0\0\0\0\0\x09"),
    ("cluster/disk-loss", b"yes"),
    ("cluster/older", b"why"),
    ("cluster/second", b"other:7070"),
];

#[tokio::test]
async fn the_entries_are_stable() {
    let engine = Arc::new(MemoryEngine::new(Family::CLUSTER));
    let store = ObjectStore::open(engine, StoreOptions::new(1, 1)).unwrap();
    save_refill_of_latest(&store).unwrap();

    let change = ChangeId {
        number: 7,
        proposer: NodeId(1),
    };
    let node = KnownNode {
        id: NodeId(2),
        name: "n2".to_owned(),
        address: "host:7070".to_owned(),
        generation: 3,
        heartbeat: 4,
        process: 5,
    };
    let membership = SavedMembership {
        ring_state: None,
        mark: Some(StageMark {
            change,
            stage: Stage::Streamed,
        }),
        removals: SavedRemovals {
            nodes: NodeId(6).to_string(),
            joint: format!("2 {}", NodeId(6)),
        },
        nodes: [(node.id, node)].into(),
        member: true,
        leaving: true,
        shrunk: true,
    };
    save(&store, &SavedMembership::default(), &membership)
        .await
        .unwrap();
    assert_eq!(load(&store).unwrap(), membership);

    let alive = LivenessRecord {
        at_ms: 1,
        newest_at_ms: 2,
        heartbeats: 3,
    };
    save_liveness_blocking(&store, alive).unwrap();

    let place = |weight, zone: &str| WeightAndZone {
        weight: NonZeroU32::new(weight).unwrap(),
        zone: zone.into(),
    };
    save_weight_and_zone(&store, &place(200, "east"), &place(100, "west"))
        .await
        .unwrap();

    save_refill(&store, &[PartitionId(1), PartitionId(2)].into()).unwrap();
    save_disk_loss(&store, true).unwrap();
    save_removed(&store, 9).unwrap();
    save_stale_mark(&store, "why").unwrap();
    save_duplicate_cluster(&store, "other:7070").unwrap();
    for &(name, bytes) in GOLDEN {
        assert_eq!(store.meta_get(name).unwrap().expect(name), bytes, "{name}");
    }

    // The saved progress of a transfer begins with this text.
    assert_eq!(change.to_string(), "7/0000000000000001");
}
