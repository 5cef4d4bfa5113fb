//! The requests that a comparison sends to its peer.

use std::time::Duration;

use dynamokv_antientropy::{
    ExchangeRequest, ExchangeResponse, PARENTS_MAX, Parent, Prefix, Verdict, verdicts,
};
use dynamokv_coordinator::{ReplicaError, View};
use dynamokv_handoff::Entry;
use dynamokv_ring::{NodeId, PartitionId};
use tokio::time::Instant;

use super::AntiEntropy;
use crate::base::question::Question;

pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The answer to a question with hashes.
#[derive(prost::Message)]
pub(crate) struct Matches {
    /// For each hash, whether the receiver is certain to have the same.
    #[prost(bool, repeated, tag = "1")]
    pub(super) is_same: Vec<bool>,
}

/// A peer, under one view of the cluster.
pub(super) struct ExchangePeer<'a> {
    pub(super) part: &'a AntiEntropy,
    pub(super) id: NodeId,
    /// The view when the comparison began.
    pub(super) view: &'a View,
}

impl ExchangePeer<'_> {
    /// Sends a request. Fails if the cluster has changed since the comparison began.
    pub(super) async fn ask(
        &self,
        question: &ExchangeRequest<Entry>,
    ) -> Result<ExchangeResponse<Entry>, crate::Error> {
        self.check_fence()?;
        let transport = &self.part.transport;
        let asked = Instant::now();
        let answer = transport
            .exchange_trees(self.id, self.view.fence, question, ANSWER_TIMEOUT)
            .await;
        self.part
            .coordinator
            .report_timed(self.id, &answer, asked, asked + ANSWER_TIMEOUT);
        Ok(answer?)
    }

    /// Sends a question with so many hashes. Returns for each whether the peer has the same.
    pub(super) async fn matches(
        &self,
        question: impl Question<Answer = Matches>,
        hashes: usize,
        timeout: Duration,
    ) -> Result<Vec<bool>, crate::Error> {
        self.check_fence()?;
        let asked = Instant::now();
        let answer = question.ask(self.part, self.id, timeout).await;
        self.part
            .coordinator
            .report_timed(self.id, &answer, asked, asked + timeout);

        let Matches { is_same } = answer?;
        if is_same.len() != hashes {
            return Err(unexpected_response());
        }
        Ok(is_same)
    }

    /// Fails if the cluster has changed since the comparison began.
    pub(super) fn check_fence(&self) -> Result<(), crate::Error> {
        if self.part.cluster.fence() == self.view.fence {
            Ok(())
        } else {
            Err(crate::Error::ExchangeOver { peer: self.id })
        }
    }

    /// Compares partitions by their hashes, as many in one message as it can name.
    pub(super) async fn verdicts(
        &self,
        partitions: &[(PartitionId, Prefix)],
    ) -> Result<Vec<Verdict>, crate::Error> {
        let mut all = Vec::with_capacity(partitions.len());
        for some in partitions.chunks(PARENTS_MAX) {
            let asked = some.iter().map(|(_, prefix)| Parent::itself(*prefix));
            let (asked, sums) = self.sums(asked.collect()).await?;
            // Each chunk is compared as it arrives. Local writes in between would look like
            // differences.
            all.extend(verdicts(&self.part.trees, &asked, &sums)?);
        }
        Ok(all)
    }

    /// Requests the hashes of at most [`PARENTS_MAX`] subtrees.
    pub(super) async fn sums(
        &self,
        places: Vec<Parent>,
    ) -> Result<(Vec<Parent>, Vec<dynamokv_antientropy::Sums>), crate::Error> {
        let question = ExchangeRequest::Sums(places);
        let answer = self.ask(&question).await?;
        match (question, answer) {
            (ExchangeRequest::Sums(asked), ExchangeResponse::Sums(sums)) => Ok((asked, sums)),
            _ => Err(unexpected_response()),
        }
    }
}

/// The error for a response of the wrong type.
pub(super) fn unexpected_response() -> crate::Error {
    ReplicaError::Failed("unexpected type of response".to_owned()).into()
}
