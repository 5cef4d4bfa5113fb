//! The requests that one round of anti-entropy sends to the other replica, with their timeouts.
//!
//! A *view* is a node's snapshot of the rings and the live nodes. Its *fence* names the membership
//! changes that the node knows. A comparison ends when the fence changes, since the two nodes may
//! no longer share the same partitions.

use std::time::Duration;

use dynamokv_antientropy::{
    ExchangeRequest, ExchangeResponse, PARENTS_MAX, Parent, Prefix, Verdict, verdicts,
};
use dynamokv_coordinator::{ReplicaError, View};
use dynamokv_ring::{NodeId, PartitionId};
use tokio::time::Instant;

use crate::Entry;
use crate::repair::hash_request::HashRequest;
use crate::repair::{Error, Repair, Request};

/// Longest wait for bytes of an answer.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// A peer, under one view of the cluster.
pub(super) struct ExchangePeer<'a> {
    pub(super) repair: &'a Repair,
    pub(super) id: NodeId,
    /// The view when the comparison began.
    pub(super) view: &'a View,
}

impl ExchangePeer<'_> {
    /// Sends a request. Fails if the cluster has changed since the comparison began.
    pub(super) async fn ask(
        &self,
        hash_request: ExchangeRequest<Entry>,
    ) -> Result<ExchangeResponse<Entry>, Error> {
        self.check_fence()?;
        let Self { repair, id, view } = *self;
        let asked = Instant::now();
        let request = Request::ExchangeTrees(hash_request);
        let call = |timeout| repair.send(id, view.fence, request, timeout);
        let answer = repair.call_reported(id, ANSWER_TIMEOUT, call).await?;

        // Only a call that has carried data shows how fast the link is.
        let has_data = match &answer {
            ExchangeResponse::Difference(difference) => !difference.entries.is_empty(),
            answer => matches!(answer, ExchangeResponse::Taken),
        };
        if has_data {
            repair.links.note_page(id, asked.elapsed(), ANSWER_TIMEOUT);
        }
        Ok(answer)
    }

    /// Sends a hash request with the given number of hashes. Returns for each whether the peer has
    /// the same.
    pub(super) async fn matches(
        &self,
        hash_request: HashRequest,
        hashes: usize,
        timeout: Duration,
    ) -> Result<Vec<bool>, Error> {
        self.check_fence()?;
        let call = |timeout| hash_request.ask(self.repair, self.id, timeout);
        let is_same = self.repair.call_reported(self.id, timeout, call).await?;
        if is_same.len() != hashes {
            return Err(unexpected_response());
        }
        Ok(is_same)
    }

    /// Fails if the cluster has changed since the comparison began.
    pub(super) fn check_fence(&self) -> Result<(), Error> {
        if self.repair.cluster.view().fence == self.view.fence {
            Ok(())
        } else {
            Err(Error::ExchangeOver { peer: self.id })
        }
    }

    /// Compares partitions by their hashes, as many in one message as it can name.
    pub(super) async fn verdicts(
        &self,
        partitions: &[(PartitionId, Prefix)],
    ) -> Result<Vec<Verdict>, Error> {
        let mut all = Vec::with_capacity(partitions.len());
        for some in partitions.chunks(PARENTS_MAX) {
            let asked = some.iter().map(|(_, prefix)| Parent::itself(*prefix));
            let (asked, sums) = self.sums(asked.collect()).await?;
            // Each chunk is compared as it arrives. Local writes in between would look like
            // differences.
            all.extend(verdicts(&self.repair.trees, &asked, &sums)?);
        }
        Ok(all)
    }

    /// Requests the hashes of at most [`PARENTS_MAX`] subtrees.
    pub(super) async fn sums(
        &self,
        places: Vec<Parent>,
    ) -> Result<(Vec<Parent>, Vec<dynamokv_antientropy::Sums>), Error> {
        match self.ask(ExchangeRequest::Sums(places.clone())).await? {
            ExchangeResponse::Sums(sums) => Ok((places, sums)),
            _ => Err(unexpected_response()),
        }
    }
}

/// The error for a response of the wrong type.
pub(super) fn unexpected_response() -> Error {
    ReplicaError::Failed("unexpected type of response".to_owned()).into()
}
