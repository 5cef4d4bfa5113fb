use dynamokv_vclock::{ActorId, CausalContext, Dot, HybridTime};
use proptest::prelude::*;

use super::*;
use crate::objects::hash::StateHash;
use crate::objects::key::ObjectKey;
use crate::objects::value::{Value, decode_state, encode_state};
use crate::testing::strategies::state;

/// The engine key may be any.
fn encode(engine_key: &[u8], position: Option<Stamped>, whole: Incoming<'_>) -> Encoded {
    super::encode(&object_key(), engine_key, position, whole)
}

fn object_key() -> ObjectKey {
    ObjectKey::new("default", "user:1").unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn records_round_trip(state in state(), position in position()) {
        prop_assert!(encode_state(&state).len() <= encoded_bytes_max(&state));
        let encoded = encode(b"key", position, (&state).into());
        let (record, state_bytes) = decode(b"key", &encoded.bytes).unwrap();
        prop_assert_eq!(state_bytes, encoded.state());
        let record_again = decode_trusted(&encoded.bytes);
        prop_assert_eq!(record_again.as_ref(), Some(&record));
        prop_assert_eq!(record, Record { position, state });
    }

    #[test]
    fn any_flipped_bit_is_damage(state in state(), position in position()) {
        let encoded = encode(b"key", position, (&state).into()).bytes;
        for bit in 0..encoded.len() * 8 {
            let mut flipped = encoded.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(decode(b"key", &flipped.into()).is_err(), "bit {}", bit);
        }
    }

    #[test]
    fn a_record_of_another_length_or_key_is_damaged(state in state(), position in position()) {
        let encoded = encode(b"key", position, (&state).into()).bytes;
        for length in 0..encoded.len() {
            prop_assert!(decode(b"key", &encoded.slice(..length)).is_err());
        }
        let grown = [&encoded, b"x".as_slice()].concat();
        prop_assert!(decode(b"key", &grown.into()).is_err());
        prop_assert_eq!(decode(b"kez", &encoded).unwrap_err(), Damage::Checksum);
    }

    #[test]
    fn non_canonical_content_is_damage_even_with_a_valid_checksum(
        state in state(),
        position in position(),
        at in any::<prop::sample::Index>(),
        xor in 1u8..,
    ) {
        let mut body = encode(b"key", position, (&state).into()).bytes[CHECKSUM.end..].to_vec();
        let at = at.index(body.len());
        body[at] ^= xor;
        let sum = checksum(b"key", RECORD_FORMAT, &body).to_le_bytes();
        let bytes = Bytes::from([[RECORD_FORMAT].as_slice(), &sum, &body].concat());
        if let Ok((record, _)) = decode(b"key", &bytes) {
            prop_assert_eq!(encode(b"key", record.position, (&record.state).into()).bytes, bytes);
        }
    }

    #[test]
    fn equal_states_have_equal_bytes_and_hashes(a in state(), b in state()) {
        // Equal dots must mean equal values, so the dots of `b` get other actors.
        let b = decode_state(&encode_state(&b).into()).unwrap().into_parts();
        let b = b.1.into_iter().fold(crate::State::new(), |mut moved, (dot, value)| {
            let dot = Dot::new(ActorId::new(dot.actor.node + 10, dot.actor.epoch), dot.counter);
            moved.join(crate::State::delta(dot, value, &CausalContext::new()));
            moved
        });
        let mut ab = a.clone();
        let mut ba = b.clone();
        ab.join_ref(&b);
        ba.join_ref(&a);
        ba.join_ref(&b);
        prop_assert_eq!(encode_state(&ab), encode_state(&ba));
        let key = ObjectKey::new("default", "key").unwrap();
        prop_assert_eq!(StateHash::of(&key, &ab), StateHash::of(&key, &ba));
        prop_assert_eq!(ab == a, StateHash::of(&key, &ab) == StateHash::of(&key, &a));
    }
}

#[test]
fn both_checksum_implementations_agree_at_every_length() {
    for length in (0..4_096).step_by(61).chain([70_000]) {
        let body: Vec<u8> = (0..length).map(|at| (at * 7) as u8).collect();
        let whole = [b"key".as_slice(), &[RECORD_FORMAT], &body].concat();
        assert_eq!(
            checksum(b"key", RECORD_FORMAT, &body),
            crc32c::crc32c(&whole)
        );
    }
}

#[test]
fn sums_in_pieces_equal_sums_of_the_whole_record() {
    let lengths = [0, 1, 2_048, PIECE_BYTES, 2 * PIECE_BYTES + 7];
    for (number, length) in (1..).zip(lengths) {
        let body: Vec<u8> = (0..length).map(|at| (at * 7) as u8).collect();
        let mut state = golden_state();
        let dot = Dot::new(ActorId::new(9, Epoch(1)), number);
        let value = Value::new(HybridTime(1), body);
        state.join(crate::State::delta(dot, value, &CausalContext::new()));
        let position = (number % 2 == 0).then_some(Stamped {
            incarnation: 2,
            position: Position {
                epoch: Epoch(7),
                counter: 3,
            },
        });
        let encoded = encode(b"key", position, (&state).into());
        assert_eq!(encoded.state(), encode_state(&state));
        assert_eq!(encoded.hash, StateHash::of(&object_key(), &state));
        let delta = crate::Delta::from(state.clone());
        assert_eq!(
            encode(b"key", position, (&delta).into()).bytes,
            encoded.bytes
        );

        let record = decode(b"key", &encoded.bytes).map(|(record, _)| (record, encoded.hash));
        let hashed = decode_hashed(&object_key(), b"key", &encoded.bytes);
        assert_eq!(hashed, record);
        let mut flipped = encoded.bytes.to_vec();
        *flipped.last_mut().unwrap() ^= 1;
        let damaged = decode_hashed(&object_key(), b"key", &flipped.into());
        assert_eq!(damaged.unwrap_err(), Damage::Checksum);
    }
}

#[test]
fn the_hash_depends_on_keyspace_and_key() {
    let hash = |keyspace, key: &'static str| {
        StateHash::of(&ObjectKey::new(keyspace, key).unwrap(), &golden_state())
    };
    let hashes = [hash("ab", "c"), hash("a", "bc"), hash("ab", "d")];
    assert!(hashes[0] != hashes[1] && hashes[0] != hashes[2] && hashes[1] != hashes[2]);
}

#[test]
fn the_format_is_stable() {
    let position = Some(Stamped {
        incarnation: 2,
        position: Position {
            epoch: Epoch(7),
            counter: 3,
        },
    });
    let key = ObjectKey::new("default", "user:1").unwrap();
    let hex = |bytes: &[u8]| {
        bytes
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect::<String>()
    };
    let encode = |position| hex(&encode(&key.encode(), position, (&golden_state()).into()).bytes);
    let hash = StateHash::of(&key, &golden_state()).to_string();
    assert_eq!([encode(position), encode(None), hash], GOLDEN);
}

#[test]
fn a_newer_format_is_recognized() {
    let mut bytes = encode(b"key", None, (&golden_state()).into())
        .bytes
        .to_vec();
    bytes[0] = RECORD_FORMAT + 1;
    assert_eq!(
        decode(b"key", &bytes.into()).unwrap_err(),
        Damage::Format(RECORD_FORMAT + 1)
    );
}

/// A record with a position, the same without, and the hash of its state.
const GOLDEN: [&str; 3] = [
    "01da0ea8920102000000000000000700000000000000030000000000000031000201070200000102010702038180a01f0a746578742f706c61696e0568656c6c6f000001008280a01f",
    "01f38be04d0031000201070200000102010702038180a01f0a746578742f706c61696e0568656c6c6f000001008280a01f",
    "7294db99bc44a68e219e81f4719b9b4d",
];

fn golden_state() -> State {
    let actor = ActorId::new(1, Epoch(7));
    let text = Value {
        content_type: Some("text/plain".into()),
        ..Value::new(HybridTime::new(1_000, 1), "hello")
    };
    let mut state = State::delta(Dot::new(actor, 2), text, &CausalContext::new());
    state.join(State::delta(
        Dot::new(actor, 3),
        Value::tombstone(HybridTime::new(1_000, 2)),
        &CausalContext::new(),
    ));
    state
}

fn position() -> impl Strategy<Value = Option<Stamped>> {
    proptest::option::of((any::<u64>(), any::<u64>(), any::<u64>())).prop_map(|numbers| {
        numbers.map(|(incarnation, epoch, counter)| Stamped {
            incarnation,
            position: Position {
                epoch: Epoch(epoch),
                counter,
            },
        })
    })
}
