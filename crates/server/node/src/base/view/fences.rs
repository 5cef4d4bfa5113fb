//! The checks that a replica needs beyond [`Fence::admit`], since a membership change may leave
//! nodes behind: the sender of a request, or this one.
//!
//! Each request between nodes carries a [`Fence`], which tells how far its sender is with
//! membership changes. A change has numbered stages, and a *mark* names a change and a stage in it.
//! From the stage `Double` on, a node writes to both the current and the next ring. Its *lag*
//! counts which of two steps it has yet to take: writing to the next ring, and reading from it.
//!
//! A replica serves senders that are one [`Stage`] behind it, until it *seals* its stage. From then
//! on it refuses them. A *vote* is a promise or an acceptance in Paxos.
//!
//! Invariant: once a new owner has copied from this node, this node acknowledges no write or vote
//! that goes to the old ring alone.

use dynamokv_coordinator::replication::OVERTAKEN;
use dynamokv_coordinator::{Fence, ReplicaError};
use dynamokv_gossip::{Stage, StageMark};

use super::ViewPublisher;

const BEHIND: &str = "this node has not caught up with a membership change yet";

impl ViewPublisher {
    /// Refuses senders that are behind this stage from now on. The stage must be durable.
    pub(crate) fn seal(&self, mark: StageMark) {
        let mut inputs = self.inputs.lock();
        if inputs.sealed.map(position) < Some(position(mark)) {
            inputs.sealed = Some(mark);
            self.republish(inputs);
        }
    }

    /// Prepares this node to send ordinary records to a new owner, whose fence is `theirs`. It must
    /// have reached `Double`, and seals that stage, so that no later write misses the new owner.
    pub(crate) fn seal_as_source(&self, theirs: &Fence) -> Result<(), ReplicaError> {
        let mark = self.check_double(theirs)?;
        if mark.stage == Stage::Double {
            self.seal(mark);
        }
        Ok(())
    }

    /// Checks a sender again after its write is stored. A transfer may have passed the key between
    /// the first check and the write.
    #[inline]
    pub(crate) fn check_still_admitted(&self, theirs: &Fence) -> Result<(), ReplicaError> {
        let view = self.view.load();
        let admitted = view.fence.admit(theirs, view.required);
        admitted.map_err(|_| ReplicaError::Failed(OVERTAKEN.to_owned()))
    }

    /// Checks a sender that fetches this node's votes in order to vote in the next ring. This node
    /// must have reached `Double`, and so refuse proposers that use the old ring alone. Otherwise a
    /// later vote could choose a value that the sender misses.
    pub(crate) fn check_source_of_votes(&self, theirs: &Fence) -> Result<(), ReplicaError> {
        if theirs.lag() == Stage::Double.lag() {
            self.check_double(theirs)?;
        }
        Ok(())
    }

    /// Checks that the sender uses no ring beyond this node's next one. In between, this node may
    /// have lost a partition and gained it again, so that its copy is incomplete.
    #[inline]
    pub(crate) fn check_not_behind(&self, theirs: &Fence) -> Result<(), ReplicaError> {
        // The sender is so many changes beyond this node's current ring. One is the next ring.
        let is_behind = match theirs.change().saturating_sub(self.fence().number) {
            0 | 1 => false,
            // A node that has only announced that ring does not use it yet.
            2 => theirs.lag() < Stage::Announced.lag(),
            _ => true,
        };
        if is_behind { Err(behind()) } else { Ok(()) }
    }

    /// Returns this node's durable stage, if that is at least `Double` of the sender's change.
    fn check_double(&self, theirs: &Fence) -> Result<StageMark, ReplicaError> {
        let mark = self.gossip.with(|gossip| gossip.local().stage_mark());
        mark.filter(|mark| position(*mark) >= (theirs.change(), Stage::Double))
            .ok_or_else(behind)
    }
}

/// Orders the marks of one node. The proposers of the changes do not matter.
fn position(mark: StageMark) -> (u64, Stage) {
    (mark.change.number, mark.stage)
}

fn behind() -> ReplicaError {
    ReplicaError::Failed(BEHIND.to_owned())
}
