//! Sends lists of reads and writes to a replica, and splits the copies that are too large for one
//! message.
//!
//! Each *part* of such a copy is a valid state by itself, and merging all parts gives the whole
//! copy. The causal context of the parts so far tells where the next one begins.

use std::time::Duration;

use dynamokv_coordinator::replication::batch::{self, Progress};
use dynamokv_coordinator::{ReplicaAnswer, ReplicaError, ReplicaRead, ReplicaState, ReplicaWrite};
use dynamokv_ring::NodeId;
use dynamokv_storage::{Part, State};
use dynamokv_vclock::CausalContext;
use futures_util::future::Either;
use futures_util::{Stream, StreamExt};
use tokio::time::Instant;

use super::{Peers, PeersConfig, stored};
use crate::convert::{copy_of, part_wanted, unreadable};
use crate::pb::{self, replica_result};

/// Size of a copy from which it would noticeably delay the requests behind it in the stream.
const LARGE_COPY_BYTES: usize = 256 << 10;

pub(super) fn is_large(write: &ReplicaWrite) -> bool {
    write.delta.bytes().len() >= LARGE_COPY_BYTES
}

impl PeersConfig {
    /// The greatest part in bytes; the rest of the message is for other fields.
    pub(super) fn part_bytes_max(&self) -> usize {
        Part::BYTES_MAX.min(self.message_bytes_max / 4 * 3)
    }
}

impl Peers {
    /// Sends reads with their timeouts. Returns the answers as they come, with their indices.
    pub(super) fn read_list(
        &self,
        to: NodeId,
        reads: Vec<(ReplicaRead, Duration)>,
    ) -> impl Stream<Item = (usize, Result<ReplicaAnswer, ReplicaError>)> + Send + Unpin {
        // An empty context asks for the first part, which is usually the whole copy.
        let nothing = CausalContext::new();
        let list = reads
            .iter()
            .map(|(read, timeout)| (read.fence, self.part_request(read, &nothing), *timeout));
        let outcomes = self.replicate_all(to, list);
        let progress = outcomes.map(move |(index, outcome)| match outcome {
            Ok(Some(replica_result::Outcome::State(part))) if part.more => {
                let (read, timeout) = reads[index].clone();
                // This read fetches its further parts by itself, and delays no other of the list.
                Progress::alone(index, self.read_remaining(to, read, part, timeout))
            }
            outcome => Progress::Done((index, outcome.and_then(copy_of))),
        });
        batch::complete(Vec::new(), progress)
    }

    /// As [`read_list`](Self::read_list), for writes.
    pub(super) fn write_list(
        &self,
        to: NodeId,
        writes: Vec<(ReplicaWrite, Duration)>,
    ) -> impl Stream<Item = (usize, Result<(), ReplicaError>)> + Send + Unpin {
        // If any write needs calls of its own, each write of the list is sent separately.
        let goes_alone = |write| is_large(write) || self.exceeds_one_part(write);
        if writes.iter().any(|(write, _)| goes_alone(write)) {
            let in_parts = move |(write, timeout)| self.write_in_parts(to, write, timeout);
            return Either::Left(batch::each(writes.into_iter().map(in_parts)));
        }
        let request = |(write, timeout): &(ReplicaWrite, _)| (write.fence, write.into(), *timeout);
        let outcomes = self.replicate_all(to, writes.iter().map(request));
        Either::Right(outcomes.map(|(index, outcome)| (index, outcome.and_then(stored))))
    }

    /// Requests the part that follows `seen`.
    fn part_request(&self, request: &ReplicaRead, seen: &CausalContext) -> pb::ReplicaRequest {
        part_wanted(request, seen, self.shared.part_bytes_max)
    }

    /// Reads the remaining parts of a copy, and returns the whole of it.
    async fn read_remaining(
        &self,
        to: NodeId,
        request: ReplicaRead,
        mut part: pb::ReplicaState,
        timeout: Duration,
    ) -> Result<ReplicaAnswer, ReplicaError> {
        let begun = Instant::now();
        let mut copy = ReplicaState::default();
        loop {
            let more = part.more;
            let next = ReplicaState::try_from(part).map_err(unreadable)?;
            copy.marked = next.marked;
            copy.state.join(next.state);
            if !more {
                return Ok(ReplicaAnswer::Copy(copy));
            }
            let for_next_part = self.part_request(&request, copy.state.context());
            let left = timeout.saturating_sub(begun.elapsed());
            part = match self
                .replicate(to, request.fence, for_next_part, left)
                .await?
            {
                Some(replica_result::Outcome::State(part)) => part,
                outcome => return copy_of(outcome),
            };
        }
    }

    /// Returns whether a delta must be sent in parts. A single value always fits.
    fn exceeds_one_part(&self, request: &ReplicaWrite) -> bool {
        request.delta.len() > 1 && request.delta.bytes().len() > self.shared.part_bytes_max
    }

    /// Sends a delta, in parts if it needs them. It is stored once all of them are.
    async fn write_in_parts(
        &self,
        to: NodeId,
        request: ReplicaWrite,
        timeout: Duration,
    ) -> Result<(), ReplicaError> {
        if !self.exceeds_one_part(&request) {
            return self.write_one(to, &request, timeout).await;
        }
        let begun = Instant::now();
        let mut seen = CausalContext::new();
        loop {
            let delta = State::clone(&request.delta);
            let part = Part::after(delta, &seen, self.shared.part_bytes_max);
            let message = ReplicaWrite {
                delta: part.state.into(),
                ..request.clone()
            };
            let left = timeout.saturating_sub(begun.elapsed());
            self.write_one(to, &message, left).await?;
            if !part.more {
                return Ok(());
            }
            seen = part.seen;
        }
    }
}
