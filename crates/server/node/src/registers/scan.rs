//! A *scan* compares the linearizable keys (*registers*) of partitions that have the same replicas
//! (*owners*), page by page. The catch-up and the periodic sweep use it.
//!
//! Each page is read from all live owners, because its purpose is to find those that differ. They
//! must be a quorum in each partition, so that every chosen value is listed by at least one of
//! them. The caller then runs a round for each key on which they disagree.
//!
//! In a membership change the next ring is *filling* while its owners may lack values. Until that
//! ends, an old owner compares only the old owners. Each newcomer fills its own gaps, and further
//! proposers would only outbid it.
//!
//! A value is *chosen* once a quorum has accepted it. The *voter state* of an owner tells whether
//! its votes count in a partition, and has its *floor*: the promised ballot of all keys without a
//! record.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::{Error, ReplicaError, View};
use dynamokv_register::{Action, Response, Vote, VoterState};
use dynamokv_ring::{NodeId, PartitionId, TokenRange};
use dynamokv_storage::ObjectKey;
use futures_util::future::join_all;
use futures_util::stream::{self, Stream, StreamExt};
use tokio::time::{Instant, sleep};

use super::Registers;
use super::acceptors::{Acceptors, sorted_owners};
use super::page::{Page, vote_of};
use super::proposer::{Goal, Proposer};
use crate::local::problems::redaction::KeyName;

/// Longest time for one request or round.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// Longest pause after a slow round has failed.
const BACK_OFF_MAX: Duration = Duration::from_secs(300);
/// Greatest number of partitions in one group.
const PARTITIONS_MAX: usize = 256;
pub(super) const ROUNDS_AT_ONCE: usize = 16;
/// Limit of the rounds of all groups together. Each holds the values of all owners in memory.
pub(super) const REWRITES_MAX: usize = 64;
/// A round takes about as much work as a copy of so many bytes.
const ROUND_BYTES: usize = 16 << 10;
const GROUPS_AT_ONCE: usize = 16;

/// Splits ascending partitions into groups with the same owners, each small enough for one message.
pub(super) fn groups(
    view: &View,
    partitions: impl IntoIterator<Item = PartitionId>,
) -> Vec<Vec<PartitionId>> {
    let mut groups: BTreeMap<_, Vec<PartitionId>> = BTreeMap::new();
    for id in partitions {
        let rings = [Some(&view.current), view.next.as_ref()];
        let owners = rings.map(|ring| ring.map(|ring| sorted_owners(ring.as_ref(), id)));
        groups.entry(owners).or_default().push(id);
    }
    let chunks = groups
        .values()
        .flat_map(|group| group.chunks(PARTITIONS_MAX));
    chunks.map(<[_]>::to_vec).collect()
}

/// Does some work for each of the [`groups`]. Several run at once, since each waits for round trips
/// to owners of its own. A failed group does not stop the others.
pub(super) async fn for_each_group<F: Future<Output = Result<(), ReplicaError>>>(
    groups: Vec<Vec<PartitionId>>,
    work: impl FnMut(Vec<PartitionId>) -> F,
) -> Result<(), ReplicaError> {
    let running = stream::iter(groups).map(work);
    let results: Vec<_> = running.buffer_unordered(GROUPS_AT_ONCE).collect().await;
    results.into_iter().collect()
}

/// Returns whether the key's keyspace was dropped or cleared since, so that no round can write it.
pub(super) fn has_ended(registers: &Registers, key: &ObjectKey) -> bool {
    registers.keyspaces.has_ended(key.keyspace())
}

/// Runs the round of one key. An error comes with the time that the last attempt has taken.
async fn rewrite(
    registers: &Registers,
    key: &ObjectKey,
    goal: Goal,
    reserve: Reserve,
) -> Result<(), (Error, Duration)> {
    let _permit = registers.rewrites.acquire().await;
    registers.coordinator.pace().step(0, ROUND_BYTES).await;
    let _loan = reserve.loan_for(registers, key);

    let attempt = |timeout| async move {
        let began = Instant::now();
        let mut proposer = Proposer::new(registers, key, began + timeout);
        let written = proposer.rewrite(goal).await;
        written.map_err(|error| (error, began.elapsed()))
    };
    // If the attempt fails while bytes still move, as on a slow link, it runs once more for as long
    // as they do.
    registers.run_until_stalled(TIMEOUT, attempt).await
}

/// Whose answers count towards the majority of a page.
#[derive(Clone, Copy)]
pub(super) enum Quorum {
    OfVoters,
    /// Learners too. That is safe only for a [founding](super::founding).
    OfOwners,
}

/// Whether the rounds and copies of this node may use the *reserve*, the disk space that ordinary
/// writes must leave free.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reserve {
    Kept,
    Lent,
}

impl Reserve {
    /// Returns a guard, during whose life the key may use the reserve if that is lent.
    pub(super) fn loan_for<'a>(
        self,
        registers: &'a Registers,
        key: &ObjectKey,
    ) -> Option<impl Sized + use<'a>> {
        let range = TokenRange {
            first: key.token(),
            last: key.token(),
        };
        (self == Self::Lent).then(|| registers.store.lend_reserve(range))
    }
}

/// A walk over one of the [`groups`].
pub(super) struct Scan<'a> {
    pub(super) acceptors: Acceptors<'a>,
    /// What this node knows of the partitions. Each page tells it to the other owners.
    pub(super) voter_states: Vec<VoterState>,
    quorum: Quorum,
}

impl<'a> Scan<'a> {
    pub(super) async fn new(
        registers: &'a Registers,
        view: &Arc<View>,
        group: &[PartitionId],
    ) -> Result<Self, ReplicaError> {
        let voter_states = group.iter().map(|id| registers.acceptor.voter_state(*id));
        let scan = Self {
            acceptors: Acceptors::new(registers, Arc::clone(view), group[0]),
            voter_states: voter_states.collect::<Result<_, _>>()?,
            quorum: Quorum::OfVoters,
        };

        // The voter states are told to other owners, so a crash must not take them back.
        scan.await_own_sync().await?;
        Ok(scan)
    }

    /// Waits until all that this node has written in the partitions is synced.
    pub(super) async fn await_own_sync(&self) -> Result<(), ReplicaError> {
        let registers = self.acceptors.registers;
        let mut written = None;
        for own in &self.voter_states {
            written = written.max(registers.acceptor.last_write(PartitionId(own.partition))?);
        }

        if let Some(written) = written {
            registers.store.wait_fsync(written).await?;
        }
        Ok(())
    }

    pub(super) fn with_quorum(self, quorum: Quorum) -> Self {
        Self { quorum, ..self }
    }

    /// Reads a page from all live owners. Fails unless they are a quorum.
    pub(super) async fn page(&mut self, after: Option<Bytes>) -> Result<Page, ReplicaError> {
        let me = self.acceptors.registers.me;
        let others = self.acceptors.live().into_iter().filter(|node| *node != me);
        let asked = join_all(others.map(|node| self.ask(node, &after))).await;
        let mut responses: Vec<_> = asked.into_iter().flatten().collect();

        for (_, response) in &responses {
            for (own, theirs) in self.voter_states.iter_mut().zip(&response.voter_states) {
                own.merge(me, theirs);
            }
        }

        // This node lists its keys last, when it has the floors of the others. It then refuses any
        // late proposal for a key that they have deleted and forgotten.
        responses.push(self.ask(me, &after).await?);
        if !(0..self.voter_states.len()).all(|index| self.is_quorum(&responses, index)) {
            let mut silent = self.acceptors.owners.nodes();
            silent.retain(|owner| responses.iter().all(|(node, _)| node != owner));
            let silent = self.acceptors.registers.cluster.names(silent);
            return Err(ReplicaError::Failed(format!(
                "too few replicas answer: it waits for {silent}"
            )));
        }

        let Acceptors { view, owners, .. } = &self.acceptors;
        let first = self
            .voter_states
            .first()
            .map(|own| PartitionId(own.partition));
        let is_old = |node| first.is_some_and(|id| view.current.owns(node, id));
        if !owners.filling.is_empty() && is_old(me) {
            responses.retain(|(node, _)| is_old(*node));
        }

        // Later ballots of this node must exceed all that are listed.
        for listed in responses.iter().flat_map(|(_, response)| &response.listed) {
            self.acceptors.registers.ballots.see(listed.promised);
        }
        Ok(Page::merge(responses))
    }

    /// Runs a round for each key. One that fails does not hold up the others.
    pub(super) async fn rewrite(&self, keys: Vec<Bytes>) -> Result<(), ReplicaError> {
        let results: Vec<_> = self
            .rounds(keys, Goal::Chosen, Reserve::Kept)
            .collect()
            .await;
        results.into_iter().collect()
    }

    /// As [`rewrite`](Self::rewrite), for a catch-up. Gives up when a round fails on a full disk:
    /// the remaining rounds would write on the other owners in vain.
    pub(super) async fn rewrite_until_full(
        &self,
        keys: Vec<Bytes>,
        reserve: Reserve,
    ) -> Result<(), ReplicaError> {
        let mut rounds = self.rounds(keys, Goal::CaughtUp, reserve);
        let mut result = Ok(());
        while let Some(written) = rounds.next().await {
            if written.is_err() {
                self.acceptors.registers.store.engine().check_free_space()?;
            }
            result = result.and(written);
        }
        result
    }

    fn rounds(
        &self,
        keys: Vec<Bytes>,
        goal: Goal,
        reserve: Reserve,
    ) -> impl Stream<Item = Result<(), ReplicaError>> + Unpin {
        let registers = self.acceptors.registers;
        let rounds = stream::iter(keys).map(move |key| async move {
            let key = ObjectKey::decode(&key)?;
            if has_ended(registers, &key) {
                return Ok(());
            }

            let written = rewrite(registers, &key, goal, reserve).await;
            let Err((error, took)) = written else {
                return Ok(());
            };

            // On a link with little bandwidth, the proposer that has outbid this one needs as long
            // for its round.
            if took > TIMEOUT * 2 {
                sleep(took.min(BACK_OFF_MAX)).await;
            }
            Err(ReplicaError::Failed(format!("{}: {error}", KeyName(&key))))
        });
        rounds.buffer_unordered(ROUNDS_AT_ONCE)
    }

    async fn ask(
        &self,
        node: NodeId,
        after: &Option<Bytes>,
    ) -> Result<(NodeId, Response), ReplicaError> {
        let scan = dynamokv_register::Scan {
            voter_states: self.voter_states.clone(),
            after: after.clone(),
        };
        let request = self.acceptors.request(Action::Scan(scan));

        let deadline = Instant::now() + TIMEOUT;
        let response = self.acceptors.ask(node, &request, deadline).await?;
        Ok((node, response))
    }

    fn is_quorum(&self, responses: &[(NodeId, Response)], index: usize) -> bool {
        let vote = |(node, response): &(NodeId, Response)| {
            Some(vote_of(*node, response.voter_states.get(index)?))
        };
        let votes: Vec<Vote> = responses.iter().filter_map(vote).collect();

        let owners = &self.acceptors.owners;
        match self.quorum {
            Quorum::OfVoters => {
                owners.is_quorum(&votes)
                    || owners.with_unproven(&votes).is_some()
                        && self.acceptors.moves_with_unproven()
            }
            Quorum::OfOwners => {
                owners.could_decide(&Vec::from_iter(votes.iter().map(|vote| vote.node)))
            }
        }
    }
}
