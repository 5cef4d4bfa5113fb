//! The conformance suite of [`Transport`].

use std::time::Duration;

use dynamokv_antientropy::ExchangeRequest;
use dynamokv_coordinator::{Fence, ReplicaError};
use dynamokv_ring::NodeId;
use dynamokv_storage::vclock::{ActorId, CausalContext, Dot, Epoch, HybridTime};
use dynamokv_storage::{ItemRange, ObjectKey, State, Value};

use super::{ItemScan, Repair, Request, Transport};
use crate::{Entry, HintRequest, RangeRequest};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Checks a transport that reaches the node of `repair`, and does not reach `absent`. The node must
/// own all keys, and have no other work. It gets a few keys in the keyspace `conformance`.
///
/// # Panics
/// If a response or an error differs from what the node answers directly.
pub async fn check_transport(transport: &impl Transport, repair: &Repair, absent: NodeId) {
    let view = repair.cluster.view();
    let foreign = Fence {
        cluster: view.fence.cluster ^ 1,
        ..view.fence
    };

    for request in requests(view.me) {
        for fence in [view.fence, foreign] {
            let carried = transport
                .call(view.me, fence, request.clone(), TIMEOUT)
                .await;
            let direct = repair.answer(fence, request.clone()).await;
            assert!(
                carried == direct,
                "each answer must arrive as it is: {:?}",
                carried.err()
            );
        }

        let lost = transport.call(absent, view.fence, request, TIMEOUT).await;
        let is_lost = matches!(
            lost,
            Err(ReplicaError::Unreachable(_) | ReplicaError::Lost(_))
        );
        assert!(is_lost, "no other node may answer for an absent one");
    }
}

/// Returns one request of each kind. The first has an item and a large value.
fn requests(target: NodeId) -> Vec<Request> {
    let entry = |sort: &'static str, bytes| {
        let dot = Dot::new(ActorId::new(1, Epoch(1)), 1);
        let value = Value::new(HybridTime(1), vec![0xff; bytes]);
        Some(Entry {
            key: ObjectKey::item("conformance", "list", sort).ok()?,
            state: State::delta(dot, value, &CausalContext::new()),
        })
    };
    let entries = Vec::from_iter(entry("small", 1).into_iter().chain(entry("large", 3 << 20)));

    let scan = |key| ItemScan {
        key,
        range: ItemRange::default(),
        limit: 10,
        known: Vec::new(),
        repair: true,
    };
    let mut requests = vec![
        Request::SendHints(entries),
        Request::FetchHints(HintRequest {
            target,
            after: None,
            limit: 10,
        }),
        Request::FetchRange(RangeRequest {
            partition: dynamokv_ring::PartitionId(0),
            after: None,
            bytes_max: 1,
            further: Vec::new(),
            asker: Some(target),
        }),
        Request::ExchangeTrees(ExchangeRequest::Push(Vec::from_iter(entry("pushed", 1)))),
        // A hash request that compares no partitions: the protobuf field 30, empty.
        Request::Ask(bytes::Bytes::from_static(b"\xf2\x01\x00")),
    ];
    requests.extend(
        ObjectKey::new("conformance", "list")
            .map(scan)
            .map(Request::FetchItems),
    );
    requests
}
