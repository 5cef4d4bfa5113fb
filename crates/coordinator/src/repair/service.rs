//! Answers the calls of [`RepairTransport`](super::RepairTransport).

use std::sync::Arc;

use bytes::Bytes;
use dynamokv_antientropy::{ExchangeRequest, ExchangeResponse};
use dynamokv_handoff::{Entry, HintRequest, Page, RangeRequest};
use prost::Message;

use super::item_scan::scan_for_repair;
use super::question::{Flags, Question};
use super::recipients::offer;
use super::transfer::source;
use super::{ItemScan, ItemStates, Repair, anti_entropy};
use crate::{Fence, ReplicaError, View};

/// The answers to other nodes. Each takes the sender's fence, and fails with a
/// [`Refusal`](crate::Refusal) if that is outdated or of another cluster. Send any error back as it
/// is.
impl Repair {
    /// Merges the entries that this node owns in the current or the next ring, and syncs them.
    /// Returns for each entry whether it is one of those.
    pub async fn send_hints(
        &self,
        fence: Fence,
        entries: &[Entry],
    ) -> Result<Vec<bool>, ReplicaError> {
        let answer = async { self.accept_hints(&*self.admit(&fence)?, entries).await };
        self.blocking(answer).await
    }

    /// Returns a page of the hints of single keys that this node keeps for a target. They stay
    /// until the target has acknowledged their delivery.
    pub async fn fetch_hints(
        &self,
        fence: Fence,
        request: &HintRequest,
    ) -> Result<Page, ReplicaError> {
        self.admit(&fence)?;
        self.blocking(async { self.page_of_hints(request) }).await
    }

    /// Returns a page of the partitions that the sender gains from this node.
    pub async fn fetch_range(
        &self,
        fence: Fence,
        request: &RangeRequest,
    ) -> Result<Page, ReplicaError> {
        let answer = async {
            let view = self.admit(&fence)?;
            let partitions = source::partitions(self, &view, request)?;
            source::page(self, &view, request, &partitions).await
        };
        self.blocking(answer).await
    }

    /// Answers one request of anti-entropy.
    pub async fn exchange_trees(
        &self,
        fence: Fence,
        request: ExchangeRequest<Entry>,
    ) -> Result<ExchangeResponse<Entry>, ReplicaError> {
        let answer = async { self.answer_exchange(&*self.admit(&fence)?, request).await };
        self.blocking(answer).await
    }

    /// Returns a page of the items of a partition key, with the deleted ones.
    pub async fn fetch_items(
        &self,
        fence: Fence,
        scan: &ItemScan,
    ) -> Result<ItemStates, ReplicaError> {
        let answer = async {
            let view = self.admit(&fence)?;
            let is_recovering = |node| self.cluster.is_recovering(node);
            scan_for_repair(&self.store, &view, fence, scan, is_recovering)
        };
        self.blocking(answer).await
    }

    /// Answers an encoded question about hashes.
    pub async fn ask(&self, fence: Fence, question: Bytes) -> Result<Bytes, ReplicaError> {
        let answer = async { self.answer_question(&*self.admit(&fence)?, question).await };
        self.blocking(answer).await
    }

    /// Returns this node's view, if that of the sender is recent enough.
    fn admit(&self, fence: &Fence) -> Result<Arc<View>, ReplicaError> {
        let view = self.cluster.view();
        view.fence.admit(fence, view.required)?;
        Ok(view)
    }
}

/// The same answers for a caller that has admitted the sender by rules of its own. They block on
/// the disk.
#[doc(hidden)]
impl Repair {
    pub async fn accept_hints(
        &self,
        view: &View,
        entries: &[Entry],
    ) -> Result<Vec<bool>, ReplicaError> {
        let is_owned = |entry: &Entry| view.stores(self.me, entry.key.token());
        let owned = entries.iter().filter(|entry| is_owned(entry));

        if let Some(newest) = self.join_all(owned).await? {
            self.store.wait_fsync(newest).await?;
        }
        Ok(entries.iter().map(is_owned).collect())
    }

    pub async fn answer_exchange(
        &self,
        view: &View,
        request: ExchangeRequest<Entry>,
    ) -> Result<ExchangeResponse<Entry>, ReplicaError> {
        anti_entropy::answer(self, view, request).await
    }

    pub async fn answer_question(
        &self,
        view: &View,
        question: Bytes,
    ) -> Result<Bytes, ReplicaError> {
        let flags = match Question::decode(question)? {
            Question::OfferStates(states) => offer::answer(self, view, states).await?,
            Question::ComparePartitions(spans) => spans.matches(self, view),
            Question::CompareItems(sums) => sums.matches(self, view)?,
        };
        Ok(Flags { flags }.encode_to_vec().into())
    }
}
