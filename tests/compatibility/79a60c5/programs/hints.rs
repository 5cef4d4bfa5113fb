//! A store keeps siblings for a node that is away, and hands them over when it returns.

use std::sync::Arc;
use std::time::Instant;

use dynamokv_handoff::{Delivery, DeliveryConfig, HintBounds, HintLog, PageLimits};
use dynamokv_ring::NodeId;
use dynamokv_storage::{Family, MemoryEngine, ObjectKey, ObjectStore, StoreOptions, Value, shown};
use dynamokv_vclock::{CausalContext, HybridTime};

#[test]
fn main() -> dynamokv_storage::Result<()> {
    let engine = Arc::new(MemoryEngine::new(Family::CLUSTER));
    let store = ObjectStore::open(engine, StoreOptions::new(1, 42))?;
    let log = HintLog::open(Arc::clone(&store), HintBounds::default())?;
    let away = NodeId(2);

    let key = ObjectKey::new("default", "cart")?;
    for body in ["milk", "eggs"] {
        let value = Value::new(HybridTime(0), body);
        store.put(&key, value, &CausalContext::new(), |batch| {
            log.mark(batch, &key, away, 0)
        })?;
    }
    assert_eq!(shown(&store.get(&key)?.unwrap()).len(), 2);
    assert_eq!(log.held(away)?.hints, 1);

    let now = Instant::now();
    let mut delivery = Delivery::new(DeliveryConfig::default());
    for target in log.take_marked() {
        delivery.on_marked(target);
    }
    assert_eq!(delivery.poll(now), None);

    delivery.on_up(away);
    let limits = PageLimits {
        items: delivery.config().batch_items,
        bytes: delivery.config().batch_bytes,
        held_before_ms: None,
    };
    while let Some(shipment) = delivery.poll(now) {
        let batch = log.batch(&shipment, &limits)?;
        let accepted = vec![true; batch.page.entries.len()];
        let outcome = log.acknowledge(batch.pending, &accepted, |_| false)?;
        delivery.on_delivered(shipment.target, outcome, now);
    }
    assert!(log.held(away)?.is_empty());
    assert_eq!(store.get(&key)?, None);
    Ok(())
}
