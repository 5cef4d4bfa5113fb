//! Decodes the requests that other nodes send as bytes, within a limit of fields.
//!
//! Two bytes on the wire can decode to a list element that takes a hundred bytes of memory. A gRPC
//! server limits the lists of a request by its protobuf descriptor, but these requests have none.
//! So prost reads them from a buffer that ends after a number of reads. Each element of a list
//! takes at least one read, at any depth.

use bytes::{Buf, Bytes};
use dynamokv_coordinator::ReplicaError;
use prost::Message;

/// The tag of a field, a length and a number take one read each. The largest request has at most 8
/// reads for each of 65,536 partitions.
const READS_MAX: usize = 9 << 16;

const VARINT_BYTES_MAX: usize = 10;

struct Bounded {
    rest: Bytes,
    reads: usize,
}

/// Decodes a request.
///
/// # Errors
/// [`ReplicaError::Failed`] if it is malformed, or has too many fields.
pub fn decode_request<M: Message + Default>(request: Bytes) -> Result<M, ReplicaError> {
    let mut buffer = Bounded {
        rest: request,
        reads: 0,
    };
    let decoded = M::decode(&mut buffer);

    if buffer.reads > READS_MAX {
        return Err(ReplicaError::Failed(format!(
            "the request has more than {READS_MAX} keys, lengths and numbers, which is the limit; \
             send shorter lists"
        )));
    }
    decoded.map_err(|error| ReplicaError::Failed(error.to_string()))
}

impl Buf for Bounded {
    fn remaining(&self) -> usize {
        self.rest.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.rest
    }

    fn advance(&mut self, count: usize) {
        self.rest.advance(count);
        self.reads += 1;
        // prost reads the last bytes one by one, and would panic if they were gone in between.
        if self.reads > READS_MAX && self.rest.len() > VARINT_BYTES_MAX {
            self.rest.clear();
        }
    }

    fn copy_to_bytes(&mut self, count: usize) -> Bytes {
        self.rest.copy_to_bytes(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, PartialEq, Message)]
    struct Lists {
        #[prost(message, repeated, tag = "1")]
        nested: Vec<Lists>,
        #[prost(uint64, repeated, tag = "2")]
        numbers: Vec<u64>,
        #[prost(fixed64, repeated, tag = "3")]
        hashes: Vec<u64>,
        #[prost(bytes = "bytes", repeated, tag = "4")]
        values: Vec<Bytes>,
    }

    /// Returns a message for each kind of list, with so many elements in one that is nested.
    fn of_each_kind(count: usize) -> [Lists; 4] {
        let mut inner: [Lists; 4] = Default::default();
        inner[0].nested = vec![Lists::default(); count];
        inner[1].numbers = vec![300; count];
        inner[2].hashes = vec![1; count];
        inner[3].values = vec![Bytes::from_static(b"\x0a\x00"); count];

        inner.map(|inner| Lists {
            nested: vec![inner],
            ..Lists::default()
        })
    }

    fn round_trip(message: &Lists) -> Result<Lists, ReplicaError> {
        decode_request(message.encode_to_vec().into())
    }

    #[test]
    fn a_list_of_any_kind_ends_at_the_limit() {
        for message in of_each_kind(1 << 16) {
            assert_eq!(round_trip(&message), Ok(message));
        }
        for message in of_each_kind(READS_MAX) {
            let error = round_trip(&message).unwrap_err().to_string();
            assert!(error.contains("more than 589824"), "{error}");
        }
    }

    #[test]
    fn the_limit_may_fall_into_a_last_number_that_is_cut_off() {
        for missing in 1..4 {
            let mut request = b"\x10\x01".repeat(READS_MAX / 2 - missing);
            request.extend(b"\x10\x80\x80\x80\x80\x80\x80\x80");
            decode_request::<Lists>(request.into()).unwrap_err();
        }
    }

    #[test]
    fn a_value_that_looks_like_a_long_list_passes() {
        let message = Lists {
            values: vec![b"\x0a\x00".repeat(2 << 20).into()],
            ..Lists::default()
        };
        assert_eq!(round_trip(&message), Ok(message));
    }
}
