//! The Paxos proposer of the catalog: carries out a command that changes the entry of a name, such
//! as a keyspace, a token or a setting.
//!
//! 1. **Prepare.** It sends a new ballot to all members. A majority must promise it. Their answers
//!    are merged into the local record, which then has the latest entry and proposal.
//! 2. **Choose.** If a proposal is open, a majority may have accepted it, so the proposer adopts
//!    it, and begins again for its own command afterwards. Otherwise it applies its command to the
//!    latest entry.
//! 3. **Accept.** It sends the proposal. Once a majority has accepted it, the entry is decided.
//! 4. **Commit.** It sends the entry to all members, and waits for those that it can reach.
//!
//! [`Proposer::decide`] does steps 1 to 3, and [`Proposer::confirm`] step 4. After a higher ballot,
//! or without a majority, the proposer pauses and tries again until its deadline. An entry that
//! cannot conflict with another, such as a revocation, skips the vote: [`Proposer::declare`].
//!
//! Invariant: decided commands for one name take effect one after the other, each on the result of
//! the one before, and at most once. For the latter, an entry lists the ids of the commands that
//! made it, so a proposer notices if a rival has completed its proposal.
//!
//! A *rival* is another proposer for the same name. `planted::is` enables a deliberate bug in
//! tests, and is false otherwise.

use std::collections::BTreeSet;
use std::time::Duration;

use dynamokv_coordinator::{Membership, ReplicaError, View};
use dynamokv_handoff::Backoff;
use dynamokv_ring::NodeId;
use dynamokv_storage::planted;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::message::{MergeCatalog, Response};
use super::quorum::{Answers, Members, votes};
use super::{Ballot, Catalog, CatalogRecord, Entry, reachable};
use crate::base::Base;
use crate::base::peer_request::PeerRequest;
use crate::local::admin_error::AdminError;

/// Longest wait for one member. One that is silent for longer counts as not reached.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// Limits of the random pause before another attempt, among near members.
const PAUSES: Backoff = Backoff {
    min: Duration::from_millis(8),
    max: Duration::from_millis(512),
};
/// Among far members, the first pause lasts up to so many round trips. A rival needs two without
/// interruption, or proposers outbid each other in turn.
const PAUSE_ROUND_TRIPS: u32 = 4;
/// Interval at which a live member is asked again that does not know of the catalog yet.
const ASK_AGAIN: Duration = Duration::from_millis(50);

/// The rank and the value that a command gives an entry. The rank counts steps that are never
/// undone, such as a revocation. An entry with a higher rank wins, whatever its ballot.
#[derive(Clone)]
pub(crate) struct Next {
    pub(crate) rank: u64,
    pub(crate) value: Option<String>,
}

/// Carries out one command of an operator, or one step that the cluster takes by itself.
pub(crate) struct Proposer<'a> {
    base: &'a Base,
    catalog: &'a Catalog,
    id: u64,
    deadline: Instant,
    failures: u32,
    /// The longest time in which a ballot of this proposer was granted or outbid.
    round_trip: Duration,
    /// Returns whether the current ring decides alone under a view.
    ignores_next_ring: &'a (dyn Fn(&View) -> bool + Sync),
    /// The members that have not acknowledged an entry which this proposer has committed.
    pub(crate) lacking: BTreeSet<NodeId>,
}

/// The outcome of sending one record to all members.
struct Broadcast {
    members: Members,
    /// The nodes that have synced the record without reporting a higher ballot.
    reached: BTreeSet<NodeId>,
    /// The voter state of each of these nodes, which decides whether its answer counts as a vote.
    answers: Answers,
    /// Whether a node has reported a higher ballot.
    is_outbid: bool,
}

impl<'a> Proposer<'a> {
    pub(crate) fn new(base: &'a Base, catalog: &'a Catalog, within: Duration) -> Self {
        Self {
            base,
            catalog,
            id: catalog.random(),
            deadline: Instant::now() + within,
            failures: 0,
            round_trip: Duration::ZERO,
            ignores_next_ring: &|_| false,
            lacking: BTreeSet::new(),
        }
    }

    /// Lets the current ring decide alone in each phase at which `when` holds. The caller must
    /// bring the entry to a majority of the next ring before that decides.
    pub(crate) fn without_next_ring(mut self, when: &'a (dyn Fn(&View) -> bool + Sync)) -> Self {
        self.ignores_next_ring = when;
        self
    }

    /// Lets a majority decide a change of the entry of `name`. `next` computes the change from the
    /// latest entry, or `None` to keep it, and may be called once in each attempt.
    ///
    /// Returns the entry from *before* the change. [`confirm`](Self::confirm) must follow.
    ///
    /// # Errors
    /// That of `next`, which leaves the entry as it is; or [`AdminError::Unknown`].
    pub(crate) async fn decide(
        &mut self,
        name: &str,
        mut next: impl FnMut(&Entry) -> Result<Option<Next>, AdminError>,
    ) -> Result<Entry, AdminError> {
        let catalog = self.catalog;
        let command = self.catalog.random();
        // The entry from which this command's latest proposal was computed, if it has made one.
        let mut predecessor: Option<Entry> = None;

        loop {
            // Prepare: get promises for a ballot above all known ones.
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

            // The local record now includes the answers, and perhaps the higher ballot of a rival.
            let CatalogRecord {
                entry,
                proposal,
                promised,
                ..
            } = catalog.record(name);
            if promised != ballot && !planted::is("rival-order-ignored") {
                self.yield_to_rival().await?;
                continue;
            }

            // A rival may have completed the proposal of an earlier attempt. Proposing the command
            // again would apply it twice. An entry lists only its last commands, so it may no
            // longer tell.
            if let Some(before) = &predecessor {
                match entry.includes(command, before.version + 1) {
                    Some(true) => return Ok(before.clone()),
                    Some(false) => {}
                    None => {
                        return Err(unknown(
                            "too many other admin commands have come in between",
                        ));
                    }
                }
            }

            // Choose: an open proposal comes first, since a majority may have accepted it.
            let (proposal, is_unchanged) =
                match proposal.filter(|_| !planted::is("rival-order-ignored")) {
                    Some(open) => (*open, false),
                    None => match next(&entry)? {
                        Some(Next { rank, value }) => {
                            let before = predecessor.insert(entry);
                            (before.after(command, self.base.me.0, rank, value), false)
                        }
                        // The unchanged entry is proposed under the new ballot. That voids any
                        // older proposal of a minority, which could otherwise take effect later.
                        None => (entry, true),
                    },
                };

            // Accept: with a majority, the proposal becomes the confirmed entry.
            let proposal = Entry { ballot, ..proposal };
            if self
                .is_granted(CatalogRecord::propose(name, proposal.clone()))
                .await?
            {
                catalog.merge([CatalogRecord::of(name, proposal.clone())]);
                if is_unchanged {
                    return Ok(proposal);
                }

                // If the proposal was a rival's, this command needs another attempt.
                let is_own = proposal.commands.first() == Some(&command);
                if let Some(before) = predecessor.take_if(|_| is_own) {
                    return Ok(before);
                }
            }
        }
    }

    /// Applies an entry on this node without a vote. No other command may be able to conflict with
    /// it. [`confirm`](Self::confirm) must follow.
    pub(crate) fn declare(&self, record: CatalogRecord) {
        self.catalog.merge([record]);
    }

    /// As [`declare`](Self::declare), for the successor of this node's entry. Its rank must be
    /// higher, since it gets no new ballot to win by.
    pub(crate) fn declare_next(&self, name: &str, rank: u64, value: Option<String>) {
        let entry = self.catalog.entry(name);
        let next = entry.after(self.id, self.base.me.0, rank, value);
        self.declare(CatalogRecord::of(
            name,
            Entry {
                ballot: entry.ballot,
                ..next
            },
        ));
    }

    /// Commits this node's entry of a name. Completes when the entry is durable on a majority, and
    /// in force on all members that can be reached. `suffice` can demand more: it gets the nodes
    /// that have the entry, and returns whether they are enough.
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
            let commit = CatalogRecord::of(name, self.catalog.entry(name));
            let sent = self.broadcast(&commit, None).await;

            if sent.members.is_quorum(&sent.answers) && suffice(&view, &sent.reached) {
                self.lacking
                    .extend(sent.members.without(|node| sent.reached.contains(&node)));
                return Ok(());
            }
            self.pause(PAUSES).await?;
        }
    }

    /// Sends this node's entry of a name to the members that can be reached, however few they are.
    pub(crate) async fn spread(&self, name: &str) {
        let commit = CatalogRecord::of(name, self.catalog.entry(name));
        self.broadcast(&commit, None).await;
    }

    /// Shows operators which members the command waits for, and pauses before the next attempt.
    ///
    /// # Errors
    /// [`AdminError::Unknown`] if the deadline has passed.
    pub(crate) async fn wait_for(&mut self, members: Vec<NodeId>) -> Result<(), AdminError> {
        self.note_waiting(members);
        self.pause(PAUSES).await
    }

    /// Returns whether a majority grants the ballot of the record. Pauses if it does not.
    async fn is_granted(&mut self, record: CatalogRecord) -> Result<bool, AdminError> {
        let began = Instant::now();
        let sent = self.broadcast(&record, Some(record.promised)).await;
        let is_granted = sent.members.is_quorum(&sent.answers);
        if is_granted || sent.is_outbid {
            self.round_trip = self.round_trip.max(began.elapsed());
        }

        if sent.is_outbid {
            self.yield_to_rival().await?;
        } else if !is_granted {
            self.pause(PAUSES).await?;
        }
        Ok(is_granted)
    }

    /// Merges a record into all nodes that can be reached. With a ballot, waits only until a
    /// majority has granted it or a member has refused it.
    async fn broadcast(&self, record: &CatalogRecord, ballot: Option<Ballot>) -> Broadcast {
        let cluster = &self.base.cluster;
        let until = self.deadline.min(Instant::now() + ANSWER_MAX);
        let view = cluster.view();
        let mut members = Members::new(&view, cluster.given_up());
        if (self.ignores_next_ring)(&view) {
            members.drop_next_ring();
        }
        let mut sent = Broadcast {
            members,
            reached: BTreeSet::new(),
            answers: Answers::new(),
            is_outbid: false,
        };
        if !self.catalog.exists() {
            return sent;
        }

        // Send to all nodes at once. A commit waits for all of them, since a client may use the
        // entry at any node as soon as the command has ended.
        let ask =
            |node| async move { (node, timeout_at(until, self.ask(node, record, until)).await) };
        let mut calls: FuturesUnordered<_> = reachable(self.base).into_iter().map(ask).collect();
        let ends_at_quorum = ballot.is_some() || planted::is("order-not-awaited");
        self.note_waiting(sent.members.without(|node| node == self.base.me));

        while let Some((node, answered)) = calls.next().await {
            let Ok(Ok(Response {
                voter_state,
                records,
                ..
            })) = answered
            else {
                continue;
            };

            // Learn what the node has. A higher ballot there is its refusal.
            let is_outbid =
                |merged: &CatalogRecord| ballot.is_some_and(|ours| merged.promised > ours);
            let is_outbid = records.iter().any(is_outbid) && !planted::is("rival-order-ignored");
            self.catalog.merge(records);
            if is_outbid {
                sent.is_outbid = true;
                self.note_waiting(Vec::new());
                break;
            }

            // Count the answer.
            sent.reached.insert(node);
            sent.answers.insert(node, voter_state);
            self.note_waiting(sent.members.without(|node| votes(&sent.answers, node)));
            if ends_at_quorum && sent.members.is_quorum(&sent.answers) {
                break;
            }
        }
        sent
    }

    /// Sends a record to one acceptor, which may be this node.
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
            match MergeCatalog(record.clone()).ask(base, to, timeout).await {
                // An empty response means that the member does not know of the catalog yet.
                // Gossip is about to tell it.
                Ok(Response { voter_state, .. }) if voter_state.generations.is_empty() => {
                    sleep(ASK_AGAIN).await
                }
                answered => return answered,
            }
        }
    }

    fn note_waiting(&self, members: Vec<NodeId>) {
        self.catalog.state.lock().waiting.insert(self.id, members);
    }

    async fn yield_to_rival(&mut self) -> Result<(), AdminError> {
        let min = PAUSES.min.max(self.round_trip * PAUSE_ROUND_TRIPS);
        let max = PAUSES.max.max(min * 2);
        self.pause(Backoff { min, max }).await
    }

    async fn pause(&mut self, pauses: Backoff) -> Result<(), AdminError> {
        self.failures += 1;
        let pause = pauses.jittered(self.failures, self.catalog.random());
        sleep_until(self.deadline.min(Instant::now() + pause)).await;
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
        "the command is not confirmed, and may still take effect: {reason}"
    ))
}
