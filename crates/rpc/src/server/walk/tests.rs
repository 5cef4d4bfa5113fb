//! The walk counts what prost decodes, and refuses what would take too much memory.

use proptest::prelude::*;
use prost::Message;
use prost::encoding::{encode_key, encode_varint};

use super::*;
use crate::pb;
use crate::server::paths::STORE_BATCH;
use crate::server::shape;

fn field(number: u32, content: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    encode_key(number, WireType::LengthDelimited, &mut field);
    encode_varint(content.len() as u64, &mut field);
    [&field, content].concat()
}

/// Returns the field of a `Call` that reads so many members.
fn get(names: usize) -> Vec<u8> {
    field(10, &field(10, &field(1, b"").repeat(names)))
}

/// Returns encoded `Calls`, each of which reads so many members.
pub(in crate::server) fn gets(calls: usize, names: usize) -> Vec<u8> {
    field(1, &get(names)).repeat(calls)
}

fn walk(calls: &[u8]) -> Result<Size, Status> {
    Walk::new(shape::of_request(STORE_BATCH), calls.len()).read(calls)
}

fn refusal(calls: &[u8]) -> String {
    walk(calls).unwrap_err().message().to_owned()
}

#[test]
fn the_most_operations_with_the_most_members_pass_but_no_more() {
    let size = walk(&gets(OPERATIONS_MAX, ELEMENTS_MAX)).unwrap();
    assert_eq!([size.outermost, size.room], [OPERATIONS_MAX, ROOM_MAX]);

    let message = refusal(&gets(OPERATIONS_MAX, 1_025));
    assert!(message.contains(&ROOM_MAX.to_string()), "{message}");
}

#[test]
fn a_harmless_excess_is_left_to_the_handler() {
    assert!(walk(&gets(2, HARMLESS)).is_ok());
    assert_eq!(
        refusal(&gets(1, HARMLESS + 1)),
        "CrdtNames.names: more than 16384 elements, but the limit is 1000; split the request"
    );
}

#[test]
fn the_occurrences_of_a_message_count_together() {
    let message = refusal(&field(1, &get(ELEMENTS_MAX).repeat(17)));
    assert!(message.starts_with("CrdtNames.names"), "{message}");
}

#[test]
fn a_field_that_exceeds_its_parent_hides_no_list() {
    let get = get(ELEMENTS_MAX);
    let (head, rest) = get.split_at(3);
    let message = refusal(&[&field(1, head), rest].concat());
    assert!(message.contains("longer than its message"), "{message}");
}

proptest! {
    #[test]
    fn pieces_of_any_size_give_the_lists_that_prost_decodes(
        lists in prop::collection::vec((any::<u64>(), 0..5_usize, 0..200_usize), 0..5),
        piece_bytes in 1..50_usize,
    ) {
        let mut message = pb::Calls::default();
        let mut room = capacity(lists.len());
        for (id, count, bytes) in &lists {
            let mut names = pb::CrdtNames::default();
            names.names = vec![vec![10; *bytes].into(); *count];
            let mut crdt = pb::CrdtRequest::default();
            crdt.action = Some(pb::crdt_request::Action::Remove(names));
            let mut call = pb::Call::default();
            call.id = *id;
            call.operation = Some(pb::call::Operation::Crdt(crdt));
            message.calls.push(call);
            room += capacity(*count);
        }

        let encoded = message.encode_to_vec();
        let mut walk = Walk::new(shape::of_request(STORE_BATCH), encoded.len());
        let sizes = encoded.chunks(piece_bytes).map(|piece| walk.read(piece).unwrap());
        let size = sizes.fold(Size::default(), |_, size| size);
        prop_assert_eq!(size, Size { outermost: lists.len(), room });
    }

    #[test]
    fn no_bytes_cause_a_panic(bytes in prop::collection::vec(0..90_u8, 0..30)) {
        let _ = walk(&field(1, &bytes));
    }
}

#[test]
fn a_group_is_skipped_as_prost_skips_it() {
    let mut calls = Vec::new();
    encode_key(99, WireType::StartGroup, &mut calls);
    calls.extend(gets(5, 1));
    encode_key(99, WireType::EndGroup, &mut calls);
    calls.extend(gets(2, 1));

    assert_eq!(pb::Calls::decode(&calls[..]).unwrap().calls.len(), 2);
    assert_eq!(walk(&calls).unwrap().outermost, 2);
}
