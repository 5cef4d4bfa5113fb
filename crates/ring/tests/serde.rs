//! Values survive a round trip in a readable and in a binary format, and other forms are refused.
#![allow(clippy::unwrap_used)]

use std::fmt::Debug;
use std::num::NonZeroU32;

use dynamokv_ring::{Member, Move, NodeId, PartitionId, Release, Token, TokenRange};
use proptest::prelude::*;
use serde::Serialize;
use serde::de::DeserializeOwned;

fn survives<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T) {
    let text = serde_json::to_string(value).unwrap();
    assert_eq!(&serde_json::from_str::<T>(&text).unwrap(), value, "{text}");
    let bytes = postcard::to_vec(value).unwrap();
    assert_eq!(&postcard::from_bytes::<T>(&bytes).unwrap(), value);
}

proptest! {
    #[test]
    fn values_survive(id: u64, weight: NonZeroU32, zone: String, partition: u32, from: Option<u64>) {
        let node = NodeId(id);
        let partition = PartitionId(partition);
        survives(&Member::new(node).with_weight(weight).with_zone(zone));
        survives(&TokenRange { first: Token(id), last: Token::MAX });
        survives(&Move { partition, from: from.map(NodeId), to: node });
        survives(&Release { partition, node });
    }
}

#[test]
fn members_are_readable() {
    let member = Member::new(NodeId(0xbeef)).with_zone("eu-1b");
    let text = r#"{"id":"000000000000beef","weight":100,"zone":"eu-1b"}"#;
    assert_eq!(serde_json::to_string(&member).unwrap(), text);
    for wrong in [
        text.replace("100", "0"),
        text.replace("beef", "be"),
        text.replace("zone", "rack"),
    ] {
        assert!(serde_json::from_str::<Member>(&wrong).is_err(), "{wrong}");
    }
}
