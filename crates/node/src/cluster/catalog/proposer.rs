//! Orders: changes of entries that a majority of the members confirms.

use std::collections::BTreeSet;
use std::time::Duration;

use dynamokv_coordinator::{Membership, ReplicaError, View};
use dynamokv_ring::NodeId;
use dynamokv_rpc::AdminError;
use dynamokv_storage::planted::{self, Bug};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::message::{Question, Response};
use super::quorum::{Answers, Members, votes};
use super::{Ballot, Catalog, CatalogRecord, Entry, reachable};
use crate::base::Base;

/// Longest wait for one member. One that is silent for longer counts as not reached.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// The pause before another attempt is random, and its limit doubles from the first to the second.
const PAUSE_MIN: Duration = Duration::from_millis(8);
const PAUSE_MAX: Duration = Duration::from_millis(512);
/// Interval at which a live member is asked again that does not use the catalog yet.
const ASK_AGAIN: Duration = Duration::from_millis(50);

/// The rank and the value that an order gives an entry.
pub(crate) type Next = (u64, Option<String>);

/// One command of an operator, or one step that the cluster takes by itself.
pub(crate) struct Proposer<'a> {
    base: &'a Base,
    catalog: &'a Catalog,
    id: u64,
    deadline: Instant,
    pause: Duration,
    /// The members that lack one of its entries.
    pub(crate) lacking: BTreeSet<NodeId>,
}

/// The answers to one record.
struct Round {
    members: Members,
    /// The members that have synced it.
    reached: BTreeSet<NodeId>,
    /// Those of them that have not refused its ballot.
    answers: Answers,
}

impl<'a> Proposer<'a> {
    pub(crate) fn new(base: &'a Base, catalog: &'a Catalog, within: Duration) -> Self {
        Self {
            base,
            catalog,
            id: catalog.random(),
            deadline: Instant::now() + within,
            pause: PAUSE_MIN,
            lacking: BTreeSet::new(),
        }
    }

    /// Lets a majority decide the change that `next` makes of the latest entry of a name, if it makes
    /// one. Returns that entry. [`confirm`](Self::confirm) must follow.
    ///
    /// # Errors
    /// That of `next`, which leaves the entry as it is; or [`AdminError::Unknown`].
    pub(crate) async fn decide(
        &mut self,
        name: &str,
        mut next: impl FnMut(&Entry) -> Result<Option<Next>, AdminError>,
    ) -> Result<Entry, AdminError> {
        let catalog = self.catalog;
        let id = self.catalog.random();
        // The entry that this order was last proposed to follow.
        let mut follows: Option<Entry> = None;
        loop {
            let number = catalog.state.lock().table.highest + 1;
            let ballot = Ballot {
                number,
                nonce: catalog.random(),
            };
            if !self
                .is_granted(CatalogRecord::prepare(name, ballot))
                .await?
            {
                continue;
            }
            let CatalogRecord {
                entry,
                proposal,
                promised,
                ..
            } = catalog.record(name);
            if promised != ballot && !planted::is(Bug::RivalOrderIgnored) {
                self.pause().await?;
                continue;
            }
            if let Some(before) = &follows {
                match entry.includes(id, before.version + 1) {
                    Some(true) => return Ok(before.clone()),
                    Some(false) => {}
                    None => return Err(unknown("too many other orders have come in between")),
                }
            }
            // A majority may have accepted an open proposal, so it is completed first.
            let (proposal, is_unchanged) =
                match proposal.filter(|_| !planted::is(Bug::RivalOrderIgnored)) {
                    Some(open) => (*open, false),
                    None => match next(&entry)? {
                        Some((rank, value)) => (
                            follows
                                .insert(entry)
                                .after((id, self.base.me.0), rank, value),
                            false,
                        ),
                        // It is accepted again, which voids any proposal that only a minority has.
                        None => (entry, true),
                    },
                };
            let proposal = Entry { ballot, ..proposal };
            if self
                .is_granted(CatalogRecord::propose(name, proposal.clone()))
                .await?
            {
                catalog.merge([CatalogRecord::of(name, proposal.clone())]);
                if is_unchanged {
                    return Ok(proposal);
                }
                if let Some(before) = follows.take_if(|_| proposal.orders.first() == Some(&id)) {
                    return Ok(before);
                }
            }
        }
    }

    /// Puts an entry in force here that needs no vote: no other order could conflict with it.
    /// [`confirm`](Self::confirm) must follow.
    pub(crate) fn declare(&self, record: CatalogRecord) {
        self.catalog.merge([record]);
    }

    /// As [`declare`](Self::declare), for the successor of this node's entry. Its rank must be higher.
    pub(crate) fn declare_next(&self, name: &str, (rank, value): Next) {
        let entry = self.catalog.entry(name);
        let next = entry.after((self.id, self.base.me.0), rank, value);
        self.declare(CatalogRecord::of(
            name,
            Entry {
                ballot: entry.ballot,
                ..next
            },
        ));
    }

    /// Completes when this node's entry of a name is durable on a majority and on those that
    /// `suffice`, and in force on all members that can be reached.
    ///
    /// # Errors
    /// [`AdminError::Unknown`]
    pub(crate) async fn confirm(
        &mut self,
        name: &str,
        suffice: impl Fn(&View, &BTreeSet<NodeId>) -> bool,
    ) -> Result<(), AdminError> {
        loop {
            let view = self.base.cluster.view();
            let round = self
                .round(&CatalogRecord::of(name, self.catalog.entry(name)), None)
                .await;
            if round.members.is_quorum(&round.answers) && suffice(&view, &round.reached) {
                self.lacking
                    .extend(round.members.without(|node| round.reached.contains(&node)));
                return Ok(());
            }
            self.pause().await?;
        }
    }

    /// Tells for which members the order waits, and pauses before its next attempt.
    ///
    /// # Errors
    /// [`AdminError::Unknown`] if its time has ended.
    pub(crate) async fn wait_for(&mut self, members: Vec<NodeId>) -> Result<(), AdminError> {
        self.note_waiting(members);
        self.pause().await
    }

    /// Returns whether a majority grants the ballot of the record. Pauses if it does not.
    async fn is_granted(&mut self, record: CatalogRecord) -> Result<bool, AdminError> {
        let round = self.round(&record, Some(record.promised)).await;
        let is_granted = round.members.is_quorum(&round.answers);
        if !is_granted {
            self.pause().await?;
        }
        Ok(is_granted)
    }

    /// Merges a record into all nodes that can be reached. With a ballot, waits only until a majority
    /// has granted it or a member has refused it.
    async fn round(&self, record: &CatalogRecord, ballot: Option<Ballot>) -> Round {
        let cluster = &self.base.cluster;
        let until = self.deadline.min(Instant::now() + ANSWER_MAX);
        let mut round = Round {
            members: Members::new(&cluster.view(), cluster.given_up()),
            reached: BTreeSet::new(),
            answers: Answers::new(),
        };
        let ask =
            |node| async move { (node, timeout_at(until, self.ask(node, record, until)).await) };
        let mut calls: FuturesUnordered<_> = reachable(self.base).into_iter().map(ask).collect();
        let is_eager = ballot.is_some() || planted::is(Bug::OrderNotAwaited);
        self.note_waiting(round.members.without(|node| node == self.base.me));
        while let Some((node, answered)) = calls.next().await {
            let Ok(Ok(Response {
                standing, records, ..
            })) = answered
            else {
                continue;
            };
            let is_outbid =
                |merged: &CatalogRecord| ballot.is_some_and(|ours| merged.promised > ours);
            let is_outbid = records.iter().any(is_outbid) && !planted::is(Bug::RivalOrderIgnored);
            self.catalog.merge(records);
            if is_outbid {
                self.note_waiting(Vec::new());
                break;
            }
            round.reached.insert(node);
            round.answers.insert(node, standing);
            self.note_waiting(round.members.without(|node| votes(&round.answers, node)));
            if is_eager && round.members.is_quorum(&round.answers) {
                break;
            }
        }
        round
    }

    async fn ask(
        &self,
        to: NodeId,
        record: &CatalogRecord,
        until: Instant,
    ) -> Result<Response, ReplicaError> {
        let base = self.base;
        if to == base.me {
            return self
                .catalog
                .answer_merge(base, base.cluster.fence(), record.clone())
                .await;
        }
        loop {
            let timeout = until.saturating_duration_since(Instant::now());
            match Question::Merge(record.clone().into())
                .ask(base, to, timeout)
                .await
            {
                // Gossip is about to tell it.
                Ok(Response { standing, .. }) if standing.generations.is_empty() => {
                    sleep(ASK_AGAIN).await
                }
                answered => return answered,
            }
        }
    }

    fn note_waiting(&self, members: Vec<NodeId>) {
        self.catalog.state.lock().waiting.insert(self.id, members);
    }

    async fn pause(&mut self) -> Result<(), AdminError> {
        let share = (self.catalog.random() % 1_024) as u32;
        sleep_until(
            self.deadline
                .min(Instant::now() + self.pause * share / 1_024),
        )
        .await;
        self.pause = PAUSE_MAX.min(self.pause * 2);
        if Instant::now() < self.deadline {
            return Ok(());
        }
        let waiting = self.catalog.state.lock().waiting.remove(&self.id);
        Err(unknown(&match waiting.unwrap_or_default() {
            none if none.is_empty() => "its time has ended".to_owned(),
            members => format!("it has waited for {}", self.base.cluster.names(members)),
        }))
    }
}

impl Drop for Proposer<'_> {
    fn drop(&mut self) {
        self.catalog.state.lock().waiting.remove(&self.id);
    }
}

fn unknown(reason: &str) -> AdminError {
    AdminError::Unknown(format!(
        "the order is not confirmed, and may still take effect: {reason}"
    ))
}
