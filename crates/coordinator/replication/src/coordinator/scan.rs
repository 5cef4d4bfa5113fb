//! Scans, which read whole partitions: asks the *owners* (replicas) of each until R have answered.
//!
//! This module ranks the owners and makes the calls; [`ScanOp`] decides which owner is asked for
//! which partitions. An attempt has one *view*, the snapshot of the rings and the live members, and
//! is [retried](super::attempts) like that of a get. A node is *avoided* while its circuit breaker
//! is open, and *away* if it is avoided or down.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_quorum::ScanOp;
use dynamokv_ring::{NodeId, PartitionId, TokenRange};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

use super::Coordinator;
use super::attempts::{Attempts, Miss, note_refusal};
use super::calls::Calls;
use crate::{
    Answer, AnswerKind, Hints, Membership, Options, QuorumError, ReplicaError, ScanAsk, Scanned,
    Transport, View,
};

/// What a [scan](Coordinator::scan) reads from each owner.
pub trait Scan: Sync {
    /// The answer of one owner.
    type Answer: Send;

    /// Whether this node reads its own copy first, so that the others need not send what it has.
    const OWN_FIRST: bool = false;

    /// Returns whether a node has found nothing. A degraded [range](Coordinator::range) needs an
    /// owner, or an answer that is not empty.
    fn is_empty(_answer: &Self::Answer) -> bool {
        true
    }

    /// Returns the name of the keyspace, for a coordinator whose keyspaces have their own quorums.
    #[doc(hidden)]
    fn keyspace(&self) -> Option<&str> {
        None
    }

    /// Sends a request to an owner, which may be this node. `own` is the answer of this node, if it
    /// has come.
    fn ask<'a>(
        &'a self,
        view: &'a Arc<View>,
        ask: ScanAsk,
        own: Option<&Self::Answer>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Self::Answer, ReplicaError>>;
}

/// The rank of an owner among those that a scan may ask. The least is asked first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ScanRank {
    /// Whether it is away, or is being refilled. After it, a *quiet* owner is overdue with an
    /// answer, and a *full* one has no free space.
    is_unable: bool,
    is_other_zone: bool,
    is_quiet: bool,
    is_full: bool,
    /// How far its id follows that of this node. So a node prefers the same owner for many
    /// partitions, which saves requests, and different nodes prefer different owners.
    turn: u64,
}

impl<S: Hints, M: Membership, T: Transport<S::Key, S::Value>> Coordinator<S, M, T> {
    /// Reads the partitions of some tokens from R owners each, with the limits, hedges and retries
    /// of a [`get`](Self::get). Fallbacks do not count, and nothing is repaired.
    ///
    /// Owners that are down or avoided get only a quarter of the timeout, at least twice
    /// [`slow_after`](crate::Config::slow_after). A caller that needs several scans for one request
    /// then fails in time to tell which owners are missing.
    ///
    /// # Errors
    /// As for a `get` in the first partition.
    pub async fn scan<Q: Scan>(
        &self,
        tokens: TokenRange,
        options: &Options,
        scan: &Q,
    ) -> Result<Scanned<Q::Answer>, QuorumError> {
        let began = Instant::now();
        let (deadline, _permit) =
            self.admit_read(&self.shared.membership.view(), began, options)?;
        let mut attempts = Attempts::new(tokens.first, deadline);
        let timeout = ((deadline - began) / 4).max(self.shared.config.copy_timeout_min());

        loop {
            let (guard, view) = self.shared.begin();
            let partitions = self.owners(&view, tokens);
            let quorum = self.scan_quorum(&view, &partitions, options);
            let leader = Q::OWN_FIRST.then_some(view.me);
            let op = ScanOp::new(partitions, quorum, leader);
            let (scanned, refused_by) = self
                .run_scan(&view, op, scan, began + timeout, deadline)
                .await;
            drop(guard);

            let is_silent = |answer: &Answer| answer.kind == AnswerKind::Silent;
            match scanned {
                Ok(scanned) => return Ok(scanned),
                // The attempt has given up on an owner that is away. A retry would only wait for
                // that owner again, so the scan fails now.
                Err(answers) if Instant::now() < deadline && answers.iter().any(is_silent) => {
                    return Err(QuorumError::Unreadable {
                        needed: quorum,
                        answers,
                    });
                }
                Err(answers) => {
                    let miss = Miss {
                        needed: quorum,
                        answers,
                        refused_by,
                        fence: view.fence,
                    };
                    attempts.failed(&*self.shared.membership, miss).await?;
                }
            }
        }
    }

    /// Returns the rank of an owner among those to ask. Live ones that are neither avoided nor
    /// being refilled come first, among them this node, and then those of its zone.
    pub(super) fn scan_rank(&self, view: &View, owner: NodeId) -> ScanRank {
        ScanRank {
            is_unable: self.is_away(view, owner) || self.shared.membership.is_recovering(owner),
            is_other_zone: !view.shares_zone(owner),
            is_quiet: self.shared.silences.is_quiet(owner),
            is_full: self.shared.membership.is_full(owner),
            turn: owner.0.wrapping_sub(view.me.0),
        }
    }

    fn is_away(&self, view: &View, node: NodeId) -> bool {
        !view.live.contains(&node) || self.shared.membership.is_avoided(node)
    }

    /// Returns the owners of each partition, in the order in which they are asked.
    fn owners(&self, view: &View, tokens: TokenRange) -> Vec<(PartitionId, Vec<NodeId>)> {
        let ring = view.read_ring();
        let mut ranks = BTreeMap::new();
        let mut rank = |owner: &NodeId| {
            *ranks
                .entry(*owner)
                .or_insert_with(|| self.scan_rank(view, *owner))
        };

        let ids = ring.partition_of(tokens.first).0..=ring.partition_of(tokens.last).0;
        let ranked = ids.map(PartitionId).map(|id| {
            let mut owners = ring.owners_of(id).to_vec();
            owners.sort_by_key(&mut rank);
            (id, owners)
        });
        ranked.collect()
    }

    /// Runs one attempt. From `away_deadline` on, it gives up if it waits only for nodes that are
    /// down or avoided. Also returns the peer that refused because this node's view is stale.
    async fn run_scan<Q: Scan>(
        &self,
        view: &Arc<View>,
        mut op: ScanOp<Q::Answer>,
        scan: &Q,
        away_deadline: Instant,
        deadline: Instant,
    ) -> (Result<Scanned<Q::Answer>, Vec<Answer>>, Option<NodeId>) {
        let mut calls = Calls::new();
        let mut refused_by = None;
        let mut slow = Instant::now() + self.shared.config.slow_after;

        while !op.is_finished() {
            // Send the requests of the state machine.
            let mut has_just_asked = false;
            while let Some(ask) = op.poll_ask() {
                has_just_asked = true;
                let number = ask.number;
                let node = ask.node;
                let asked = Instant::now();
                let timeout = deadline.saturating_duration_since(asked);
                let answer = scan.ask(view, ask, op.answer_of(view.me), timeout);
                calls.push(
                    node,
                    answer.map(move |answer| (number, asked, answer)).boxed(),
                );
            }

            if !has_just_asked
                && Instant::now() >= away_deadline
                && calls.nodes().all(|node| self.is_away(view, node))
            {
                break;
            }

            // Report the next event: an answer, or slow nodes. The deadline ends the attempt.
            match timeout_at(slow.min(deadline), calls.next()).await {
                Ok(Some((node, (number, asked, answer)))) => {
                    note_refusal(node, &answer, &mut refused_by);
                    if node != view.me {
                        self.report_timed(node, &answer, asked, deadline);
                    }
                    op.on_reply(
                        number,
                        answer.map_err(|error| self.shared.reason(node, &error)),
                    );
                }
                Err(_) if slow < deadline => {
                    slow += self.shared.config.tick();
                    self.shared.suspect(view, calls.nodes());
                    op.on_slow();
                }
                _ => break,
            }
        }

        (op.finish(), refused_by)
    }
}
