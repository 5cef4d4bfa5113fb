//! Quorum reads of a *range*: many entries that share one token, and so have the same replicas,
//! such as the items of a key. The nodes are asked and counted as those of a get.
//!
//! The state machine of a get decides which nodes to ask and when R is reached. It learns only
//! whether each answer is empty; the answers themselves go to the caller. Nothing is repaired.
//!
//! A *view* is this node's snapshot of the rings and the live members. A node is *quiet* if its
//! answer is overdue, and a *hedge* asks a further replica in its place. A *full* replica has no
//! free space, and so may lack recent writes.

use std::collections::BTreeMap;
use std::sync::Arc;

use dynamokv_quorum::{ReadAction, Silences, Wait};
use dynamokv_ring::{NodeId, Token};
use futures_util::FutureExt;
use tokio::time::{Instant, timeout_at};

use super::attempts::{Attempts, Miss};
use super::calls::Calls;
use super::timed_read::TimedRead;
use super::{Coordinator, Reply, Scan};
use crate::{
    Degrade, Found, Hints, Membership, Merge, Options, QuorumError, QuorumMode, ScanAsk, Transport,
    View,
};

/// All that the state machine learns of an answer that is not empty. The caller merges the answers.
#[derive(Clone, PartialEq)]
struct NotEmpty;

impl Merge for NotEmpty {
    fn merge(&mut self, _: &Self) {}
}

impl<S: Hints, M: Membership, T: Transport<S::Key, S::Value>> Coordinator<S, M, T> {
    /// As [`scan`](Self::scan) for one token, and returns the answer of each node. Fallbacks are
    /// asked as [`Options::degrade`] allows. None has a whole range, so a range in which one counts
    /// is [degraded](Reply::is_degraded).
    ///
    /// # Errors
    /// As for a [`get`](Self::get).
    pub async fn range<Q: Scan>(
        &self,
        token: Token,
        options: &Options,
        scan: &Q,
    ) -> Result<Reply<BTreeMap<NodeId, Q::Answer>>, QuorumError> {
        let (deadline, _permit) =
            self.admit_read(&self.shared.membership.view(), Instant::now(), options)?;
        let mut attempts = Attempts::new(token, deadline);

        loop {
            let (guard, view) = self.shared.begin();
            let read = self.start_range(&view, token, options);
            let is_local = options.is_local();
            let outcome = self
                .run_range(&view, token, read, scan, is_local, deadline)
                .await;
            drop(guard);

            match outcome {
                Ok(reply) => return Ok(reply),
                Err(miss) => attempts.failed(&*self.shared.membership, miss).await?,
            }
        }
    }

    fn start_range(
        &self,
        view: &Arc<View>,
        token: Token,
        options: &Options,
    ) -> TimedRead<NotEmpty> {
        // A fallback can only make a degraded range, so none is asked if that is not allowed.
        let mode = match options.degrade {
            Degrade::Never => QuorumMode::Strict,
            _ => options.mode,
        };
        let mut plan = self.plan_read(view, token, &Options { mode, ..*options });
        plan.first.sort_by_key(|owner| self.scan_rank(view, *owner));

        let full = self.shared.full_owners(view, &plan.owners, options.mode);
        TimedRead::start(plan, full, options.degrade, Instant::now())
    }

    async fn run_range<Q: Scan>(
        &self,
        view: &Arc<View>,
        token: Token,
        mut read: TimedRead<NotEmpty>,
        scan: &Q,
        is_local: bool,
        deadline: Instant,
    ) -> Result<Reply<BTreeMap<NodeId, Q::Answer>>, Miss> {
        let partition = view.read_ring().partition_of(token);
        let began = Instant::now();
        let mut slow = began + self.shared.config.slow_after;
        let mut check_at = Some(began + Silences::TIMEOUT_MIN);
        let mut calls = Calls::new();
        let mut found = BTreeMap::new();

        loop {
            // Carry out the actions of the state machine.
            while let Some(action) = read.op.poll_action() {
                match action {
                    ReadAction::Ask { node, as_fallback } => {
                        let asked = Instant::now();
                        let ask = ScanAsk::of_range(node, partition, as_fallback);
                        let answer = scan.ask(view, ask, found.get(&view.me), deadline - asked);
                        calls.push(node, answer.map(move |answer| (asked, answer)).boxed());

                        // Wait for this node's answer, so that the next requests can refer to it.
                        if Q::OWN_FIRST && node == view.me {
                            break;
                        }
                    }
                    ReadAction::Respond(outcome) if outcome.reached => {
                        return Ok(Reply {
                            value: found,
                            answers: outcome.answers,
                            coordinator: view.me,
                        });
                    }
                    ReadAction::Respond(outcome) => {
                        return Err(read.miss(outcome.answers, view.fence));
                    }
                    ReadAction::Repair { .. } => {}
                }
            }

            // Report the next event: an answer, quiet or slow nodes, or the deadline.
            let alarm = slow.min(deadline);
            check_at = check_at.filter(|at| *at < alarm);
            match timeout_at(check_at.unwrap_or(alarm), calls.next()).await {
                Ok(Some((node, (asked, answer)))) => {
                    if node != view.me {
                        self.report_as(Wait::Range, node, &answer, asked, deadline);
                    }

                    let answer = answer.map(|answer| {
                        let content = (!Q::is_empty(&answer)).then_some(NotEmpty);
                        found.insert(node, answer);
                        Found::from(content)
                    });
                    read.on_answer(&self.shared, node, answer);
                }
                Err(_) if check_at.is_some() => {
                    let silent = calls.nodes().filter(|node| *node != view.me);
                    let check = |node| self.shared.check_silence(node, Wait::Range, began);
                    check_at = silent.filter_map(check).min();
                    self.shared.hedge(view, &mut read.op, is_local);
                }
                Err(_) if slow < deadline => {
                    slow += self.shared.config.tick();
                    self.shared.suspect(view, calls.nodes());
                    read.on_slow(&self.shared, view, deadline);
                }
                _ => read.op.on_deadline(),
            }
        }
    }
}
