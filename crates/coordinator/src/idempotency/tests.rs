use dynamokv_storage::{ObjectKey, State};
use dynamokv_vclock::CausalContext;
use proptest::prelude::*;

use super::*;

fn first(counter: u64) -> FirstAttempt {
    FirstAttempt {
        dot: Dot::new(
            dynamokv_vclock::ActorId::new(1, dynamokv_vclock::Epoch(1)),
            counter,
        ),
        time: HybridTime(counter),
        expires_ms: None,
        content: counter,
        rest: counter,
    }
}

proptest! {
    /// The cache equals a plain list of the writes within the window, without those that newer ones
    /// have overwritten.
    #[test]
    fn remembers_the_newest_within_the_window(
        steps in prop::collection::vec((0..12_u128, 0..30_u64), 0..200),
        records_max in 1..8_usize,
    ) {
        let config = Config {
            idempotency_window: Duration::from_secs(60),
            idempotency_records_max: records_max.try_into().unwrap(),
            ..Config::default()
        };
        let mut writes = RecentWrites::new(&config);
        let mut oracle: Vec<(u64, u128, u64)> = Vec::new();
        let start = Instant::now();
        let mut now = 0;
        let mut counter = 0;
        for (id, pause) in steps {
            now += pause;
            counter += 1;
            oracle.retain(|(since, ..)| now - since < 60);
            let known = oracle.iter().find(|(_, known, _)| *known == id).map(|known| known.2);
            let at = start + Duration::from_secs(now);
            prop_assert_eq!(writes.find(WriteId(id), at), known.map(first));
            writes.record_first(WriteId(id), first(counter), at);
            if known.is_none() {
                if oracle.len() == records_max {
                    oracle.remove(0);
                }
                oracle.push((now, id, counter));
            }
            prop_assert!(writes.records.len() <= records_max);
        }
    }
}

#[test]
fn writes_are_found_while_their_record_is_in_the_ring_buffer() {
    let config = Config {
        idempotency_records_max: 1_000.try_into().unwrap(),
        ..Config::default()
    };
    let mut writes = RecentWrites::new(&config);
    let now = Instant::now();
    let id = |counter: u64| WriteId(xxhash_rust::xxh3::xxh3_128(&counter.to_le_bytes()));
    // The record numbers in the index wrap around during the test.
    writes.count = u64::from(NUMBER_MASK) / 1_000 * 1_000 - 1_000;
    for counter in 0..3_000 {
        writes.record_first(id(counter), first(counter), now);
    }
    for counter in 0..3_000 {
        let known = (counter >= 2_000).then(|| first(counter));
        assert_eq!(writes.find(id(counter), now), known, "{counter}");
    }
}

#[test]
fn a_full_index_row_drops_its_oldest_entries() {
    let mut writes = RecentWrites::new(&Config::default());
    let now = Instant::now();
    // Small ids share the first row.
    let counters = 0..ROW as u64 + 3;
    for counter in counters.clone() {
        writes.record_first(WriteId(counter.into()), first(counter), now);
    }

    for counter in counters {
        let known = (counter >= 3).then(|| first(counter));
        assert_eq!(writes.find(WriteId(counter.into()), now), known);
    }
}

#[test]
fn a_coordinator_remembers_the_same_as_a_replica() {
    let key = ObjectKey::new("default", "drink").unwrap();
    let body = Bytes::from("tea");
    let request = PutRequest::new(key, Some(body.clone()), CausalContext::new());
    let time = HybridTime(1);
    let id = WriteId(1);
    let now = Instant::now();

    for stored in [
        Value::new(time, body.clone()),
        Value::new(time, body.slice(..2)),
        Value::new(time, "ale"),
        Value::tombstone(time),
        Value {
            content_type: Some("text/plain".into()),
            ..Value::new(time, body)
        },
    ] {
        let state = State::delta(first(1).dot, stored, &request.context);
        let delta = Delta::from(state).of_write(id.0);

        let own = IdempotencyCache::new(&Config::default());
        own.remember_own(id, &delta, &request, content_of(&request), now);
        let replica = IdempotencyCache::new(&Config::default());
        replica.remember([&delta].into_iter(), Instant::now);

        assert_eq!(own.find(id, now).unwrap(), replica.find(id, now).unwrap());
    }
}

#[test]
fn a_steady_load_takes_the_memory_of_two_windows_at_most() {
    let config = Config::default();
    let mut writes = RecentWrites::new(&config);
    let start = Instant::now();
    for counter in 0..10_000_u32 {
        let now = start + config.idempotency_window / 100 * counter;
        writes.record_first(WriteId(counter.into()), first(counter.into()), now);
    }
    assert!(writes.records.capacity() <= 200);
}
