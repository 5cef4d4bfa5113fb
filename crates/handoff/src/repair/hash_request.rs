//! Hash requests: a node sends hashes of its data, and the receiver answers for each whether it has
//! the same data. [`Request::Ask`](super::Request::Ask) carries them.
//!
//! A hash request is a protobuf message with one field, whose number tells which request it is.
//! DynamoKV nodes use the other numbers for peer requests of their own.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::ReplicaError;
use dynamokv_ring::NodeId;
use prost::{DecodeError, Message, Oneof};

use super::Repair;
use super::anti_entropy::{ItemSums, Spans};
use super::bounded::decode_request;
use super::recipients::offer::Offer;

/// The field number of the request that asks which states a node has.
pub const OFFER_STATES: u32 = 20;
/// The field number of the request that asks in which partitions two nodes are equal.
pub const COMPARE_PARTITIONS: u32 = 30;
/// The field number of the request that asks in which items two nodes are equal.
pub const COMPARE_ITEMS: u32 = 31;

#[derive(Oneof)]
pub(super) enum HashRequest {
    /// Asks which of some states the receiver has, synced.
    #[prost(message, tag = "20")]
    OfferStates(Offer),
    /// Asks in which spans of partitions the receiver has the same data as the sender.
    #[prost(message, tag = "30")]
    ComparePartitions(Spans),
    /// Asks in which ranges of sort keys the receiver has the same items as the sender.
    #[prost(message, tag = "31")]
    CompareItems(ItemSums),
}

#[derive(Message)]
struct Request {
    #[prost(oneof = "HashRequest", tags = "20, 30, 31")]
    hash_request: Option<HashRequest>,
}

/// The answer to each hash request.
#[derive(Message)]
pub(super) struct Flags {
    /// For each hash, whether the receiver is certain to have the same.
    #[prost(bool, repeated, tag = "1")]
    pub(super) flags: Vec<bool>,
}

impl HashRequest {
    /// Asks another node. One that does not know the request returns [`ReplicaError::Failed`].
    pub(super) async fn ask(
        self,
        repair: &Repair,
        to: NodeId,
        timeout: Duration,
    ) -> Result<Vec<bool>, ReplicaError> {
        let fence = repair.cluster.view().fence;
        let request = super::Request::Ask(self.to_bytes());
        let answer: Bytes = repair.send(to, fence, request, timeout).await?;
        Ok(Flags::decode(answer).map_err(malformed)?.flags)
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self, ReplicaError> {
        let unknown = || ReplicaError::Failed("this release does not know the request".to_owned());
        let request = decode_request::<Request>(bytes)?;
        request.hash_request.ok_or_else(unknown)
    }

    fn to_bytes(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(self.encoded_len());
        self.encode(&mut bytes);
        bytes.into()
    }
}

fn malformed(error: DecodeError) -> ReplicaError {
    ReplicaError::Failed(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden::{check_fields, from_hex};
    use crate::repair::anti_entropy::item_sums::RangeSum;
    use crate::repair::anti_entropy::partition_sums::Span;

    #[test]
    fn each_question_and_its_answer_are_stable() {
        for (number, digits) in [
            (OFFER_STATES, "a201 09 0a0161 0a0162 1201ff"),
            (COMPARE_PARTITIONS, "f201 02 1200"),
            (COMPARE_ITEMS, "fa01 03 0a01ff"),
        ] {
            let bytes = Bytes::from(from_hex(digits));
            let (tag, _) = prost::encoding::decode_key(&mut bytes.clone()).unwrap();
            assert_eq!(tag, number);
            assert_eq!(
                HashRequest::decode(bytes.clone()).unwrap().to_bytes(),
                bytes
            );
        }

        check_fields::<Flags>("0a 020100 = flags: [true, false]");
    }

    #[test]
    fn a_question_of_another_number_fails() {
        assert!(HashRequest::decode(from_hex("4200").into()).is_err());
    }

    #[test]
    fn the_fields_of_comparisons_are_stable() {
        check_fields::<Spans>(
            "09 0100000000000000 = leader: 1
             12 00               = spans: [{",
        );
        check_fields::<Span>(
            "08 01   = first: 1
             10 01   = last: 1
             1a 01ff = sum: [255]",
        );

        check_fields::<ItemSums>(
            r#"0a 01ff = item: b"\xff"
               12 01ff = from: b"\xff"
               1a 00   = ranges: [{"#,
        );
        check_fields::<RangeSum>(
            r#"0a 01ff = to: b"\xff"
               12 01ff = sum: [255]"#,
        );
    }
}
