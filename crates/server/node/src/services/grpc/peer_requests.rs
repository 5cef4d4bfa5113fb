//! Dispatches each [`PeerRequest`] of another node to the module that has declared it. A request is
//! a protobuf message whose field number tells its kind. Its *fence* tells which cluster and ring
//! the sender knows.

use bytes::Bytes;
use dynamokv_coordinator::{Fence, Refusal, ReplicaError};
use dynamokv_handoff::repair::Request;
use dynamokv_handoff::repair::node::{
    COMPARE_ITEMS, COMPARE_PARTITIONS, OFFER_STATES, decode_request,
};

use super::Services;
use super::keyspace_count::{CountKeys, count_own};
use super::records::RaiseFloor;
use crate::base::peer_request::{PeerRequest, number_of};
use crate::cluster::catalog::{FetchCatalog, MergeCatalog};
use crate::cluster::probes::{Health, ProbeHealth};
use crate::cluster::quotas::reports::ReportUsage;
use crate::membership::decision::joiners::{self, ReportStage};
use crate::membership::keyspace_creation::ReportCreations;
use crate::registers::restore::raise_floor;
use crate::requests::crdt::size::SumElements;
use crate::requests::keys::count::sums::{self, SumKeys};
use crate::requests::records::member;
use crate::requests::records::scan::ScanRecords;
use crate::requests::watch::subscriptions::{RenewSubscriptions, WakeSubscriber};

/// The peer requests that never wait for the disk, or that have a thread of their own for it.
const NON_BLOCKING: [u32; 3] = [
    ProbeHealth::NUMBER,
    RenewSubscriptions::NUMBER,
    WakeSubscriber::NUMBER,
];

impl Services {
    pub(super) async fn answer_peer_request(
        &self,
        fence: Fence,
        request: Bytes,
    ) -> Result<Bytes, ReplicaError> {
        if fence.cluster != self.core.cluster.fence().cluster {
            return Err(Refusal::OtherCluster.into());
        }

        let number = number_of(&request)?;
        // In a small ring, comparing the hashes of partitions is too short for a thread of its own.
        let is_light = number == COMPARE_PARTITIONS && self.repair.compares_in_place();
        if is_light || NON_BLOCKING.contains(&number) {
            return self.dispatch(fence, request).await;
        }
        self.core.blocking.run(self.dispatch(fence, request)).await
    }

    /// Decodes a request, and answers it. If two kinds had the same number, the compiler would
    /// report an unreachable pattern here.
    async fn dispatch(&self, fence: Fence, request: Bytes) -> Result<Bytes, ReplicaError> {
        // `self.admit` below refuses a sender whose fence is too old, and all while this node
        // starts. `check_ordinary` refuses one that has missed a change of the keyspace.
        let core = &self.core;
        let metadata = &core.metadata;
        let catalog = &metadata.catalog;
        let subscriptions = &self.gate.watches.subscriptions;

        Ok(match number_of(&request)? {
            // An empty answer tells that this node does not know of the catalog yet.
            MergeCatalog::NUMBER | FetchCatalog::NUMBER if !catalog.exists() => Bytes::new(),
            MergeCatalog::NUMBER => {
                let MergeCatalog(record) = decode_request(request)?;
                MergeCatalog::answer(&catalog.answer_merge(core, fence, record).await?)
            }
            FetchCatalog::NUMBER => {
                let FetchCatalog(fetch) = decode_request(request)?;
                FetchCatalog::answer(&catalog.answer_fetch(core, fence, &fetch))
            }

            ReportCreations::NUMBER => ReportCreations::answer(&metadata.creations.lock().own),
            ReportUsage::NUMBER => ReportUsage::answer(&metadata.quotas.reports.lock()),
            ReportStage::NUMBER => ReportStage::answer(&joiners::answer(core)?),
            ProbeHealth::NUMBER => {
                let impairment = core.self_test.health(core).await.err();
                ProbeHealth::answer(&Health { impairment })
            }

            CountKeys::NUMBER => {
                let CountKeys(cursor) = decode_request(request)?;
                CountKeys::answer(&count_own(core, cursor).await?)
            }
            ScanRecords::NUMBER => {
                let ScanRecords(scan) = decode_request(request)?;
                let view = self.admit(&fence)?;
                ScanRecords::answer(&member::scan(core, &view, fence, &scan)?)
            }
            SumElements::NUMBER => {
                let SumElements(range) = decode_request(request)?;
                let view = self.admit(&fence)?;
                self.check_ordinary(&range.key()?)?;
                SumElements::answer(&range.answer(core, &view)?)
            }
            SumKeys::NUMBER => {
                let SumKeys(wanted) = decode_request(request)?;
                let view = self.admit(&fence)?;
                SumKeys::answer(&sums::own(core, &view, &wanted)?)
            }
            RaiseFloor::NUMBER => {
                let RaiseFloor(floor) = decode_request(request)?;
                raise_floor(&core.registers, floor).await?;
                RaiseFloor::answer(&())
            }

            OFFER_STATES | COMPARE_PARTITIONS | COMPARE_ITEMS => {
                let view = self.admit(&fence)?;
                let answer = self
                    .repair
                    .answer_admitted(&view, fence, Request::Ask(request));
                answer.await?.try_into()?
            }

            RenewSubscriptions::NUMBER => {
                let RenewSubscriptions(message) = decode_request(request)?;
                RenewSubscriptions::answer(&subscriptions.grant(message))
            }
            WakeSubscriber::NUMBER => {
                let WakeSubscriber(message) = decode_request(request)?;
                subscriptions.wake(&message);
                WakeSubscriber::answer(&())
            }

            _ => {
                let reason = "this release does not know the request";
                return Err(ReplicaError::Failed(reason.to_owned()));
            }
        })
    }
}
