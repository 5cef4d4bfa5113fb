//! A member that returns during a membership change which has begun without it.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dynamokv::api::{Get, Store, Trusted, Values};
use dynamokv::ring::{NodeId, WriteRings};
use dynamokv::rpc::pb::RemoveRequest;
use dynamokv::storage::ObjectKey;
use tokio::time::sleep;

use super::cluster::{Network, members, put, request_for, until};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_slow_request_keeps_no_returned_member_behind() {
    let network = Network::with_majorities();
    let [present @ .., absent, mut dead]: [_; 5] = members(3, &network).await;
    let key = ObjectKey::new("default", "cart").unwrap();

    let timeout = 60 * SECOND;
    *network.read_delays.lock() = (1..=5).map(|id| (NodeId(id), timeout)).collect();
    let service = absent.service();
    let mut read = request_for(&key, Get::default());
    read.timeout = Some(timeout);
    let slow = service.send::<Values>(&Trusted, read);

    // Each present member gains partitions by the removal, so all of them stay at `Double`.
    let misses_a_stage_and_serves = async {
        network.apart.lock().insert(absent.id());
        network.stalls_transfers.store(true, Relaxed);
        let id = dead.id();
        dead.0.kill().await;
        until(async || !present[0].view().live.contains(&id)).await;
        let removal = RemoveRequest {
            node: id.to_string(),
            ..RemoveRequest::default()
        };
        present[0].service().remove(removal).await.unwrap();
        until(async || present[0].view().writes == WriteRings::Both).await;
        sleep(2 * SECOND).await;

        network.apart.lock().clear();
        sleep(4 * SECOND).await;
        assert_eq!(absent.view().writes, WriteRings::Both);
        put(&absent, &key, "tea").await;
    };
    tokio::select! {
        biased;
        answer = slow => panic!("the request was not slow: {answer:?}"),
        () = misses_a_stage_and_serves => {}
    }
}
