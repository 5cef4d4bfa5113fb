//! Sends entries to the nodes that must have them, their *recipients*, for hint delivery and
//! cleanup. An *entry* is a key with its whole state.
//!
//! A batch that fails is split until the entry that causes the failure is found. An *offer* sends
//! only hashes first, to learn which entries the recipient has. `planted::is` switches on a
//! deliberate bug, in tests only.

pub(super) mod damage;
pub(super) mod handover;
pub(super) mod offer;

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_coordinator::{ReplicaError, View};
use dynamokv_ring::{NodeId, Token};
use dynamokv_storage::planted;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::bisection::{Bisection, Blame};
use super::links::is_bulky;
use super::retries::{KeyName, Retries};
use super::{Repair, Request};
use crate::Entry;

/// Longest time for an owner to store and sync one batch, once that has stopped moving.
const BATCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends each entry to all of its recipients except this node. Returns for each entry whether every
/// recipient has it, synced. An entry that a recipient fails to store is retried later and does not
/// delay the others.
///
/// # Errors
/// The failure of the last recipient, if none could be reached.
async fn send_to_recipients(
    repair: &Repair,
    view: &View,
    offers_first: bool,
    retries: &Mutex<Retries>,
    entries: &[Entry],
    recipients: impl Fn(Token) -> Vec<NodeId>,
) -> Result<Vec<bool>, ReplicaError> {
    let tokens = entries.iter().map(|entry| entry.key.token());
    let sent =
        by_recipient(repair.me, tokens, recipients)
            .into_iter()
            .map(|(to, indices)| async move {
                let parcel: Vec<Entry> = indices
                    .iter()
                    .filter_map(|index| entries.get(*index).cloned())
                    .collect();
                let recipient = Recipient {
                    repair,
                    view,
                    id: to,
                    offers_first,
                };
                (indices, recipient.give(&parcel, retries).await)
            });

    let mut failure = None;
    let mut answers = Vec::new();
    for (indices, answer) in join_all(sent).await {
        let accepted = answer.unwrap_or_else(|error| {
            failure = Some(error);
            Vec::new()
        });
        answers.push((indices, accepted));
    }

    let reached = answers.iter().any(|(_, accepted)| !accepted.is_empty());
    match failure {
        Some(error) if !reached => Err(error),
        _ => Ok(accepted_by_all(entries.len(), &answers)),
    }
}

/// A recipient, under one view of the cluster.
struct Recipient<'a> {
    repair: &'a Repair,
    view: &'a View,
    id: NodeId,
    /// Whether small entries are [offered](offer) too. *Bulky* ones, from 256 KiB, always are.
    offers_first: bool,
}

impl Recipient<'_> {
    /// Sends entries. Returns for each whether the peer has it, synced. An entry that fails is
    /// added to `retries`, and travels alone until it succeeds.
    ///
    /// # Errors
    /// A failure that no single entry has caused.
    async fn give(
        &self,
        entries: &[Entry],
        retries: &Mutex<Retries>,
    ) -> Result<Vec<bool>, ReplicaError> {
        if planted::is("hints-start-again") {
            return self.send_message(entries).await;
        }

        let goes_alone = |entry: &Entry| {
            entry.is_large() || retries.lock().has_failed(self.id, KeyName(&entry.key))
        };
        let is_due = |entry: &Entry| retries.lock().is_due(self.id, KeyName(&entry.key));

        let mut accepted = Vec::with_capacity(entries.len());
        let together = entries.chunk_by(|one, next| !goes_alone(one) && !goes_alone(next));
        let mut bisection = Bisection::of(together);
        while let Some(some) = bisection.next() {
            if !some.iter().all(is_due) {
                accepted.extend(some.iter().map(|_| false));
                continue;
            }
            let error = match self.send(some).await {
                Ok(flags) => {
                    bisection.worked();
                    for entry in some {
                        retries.lock().worked(self.id, KeyName(&entry.key));
                    }
                    accepted.extend(flags);
                    continue;
                }
                Err(error) => error,
            };

            // If one entry may have caused the failure, split the batch to find it.
            let may_be_one = match &error {
                ReplicaError::Failed(_) => true,
                // A single entry may be too large for the connection.
                ReplicaError::Lost(_) => some.len() == 1,
                _ => false,
            };
            match bisection.failed(some) {
                _ if !may_be_one => return Err(error),
                Blame::NoItem => return Err(error),
                Blame::Item(entry) => {
                    retries.lock().failed(self.id, KeyName(&entry.key), error);
                    accepted.push(false);
                }
                Blame::Undecided => {}
            }
        }
        Ok(accepted)
    }

    /// Sends the entries that the recipient may lack. Returns a flag for each of `entries`.
    async fn send(&self, entries: &[Entry]) -> Result<Vec<bool>, ReplicaError> {
        let has_bulky = entries.iter().any(is_bulky);
        if !self.offers_first && !has_bulky {
            return self.send_states(entries).await;
        }

        // While this lives, anti-entropy sends the recipient no bulky entries, which might be the
        // same.
        let _delivering = has_bulky.then(|| self.repair.links.begin_delivery(self.id));
        let mut accepted = offer::held_by(self.repair, self.id, entries).await;
        let stored = self
            .send_states(&offer::lacking(entries, &accepted))
            .await?;
        // `stored` has a flag only for each entry that was sent.
        let open = accepted.iter_mut().filter(|is_held| !**is_held);
        for (is_accepted, is_stored) in open.zip(stored) {
            *is_accepted = is_stored;
        }
        Ok(accepted)
    }

    /// Sends entries in one message, or a single large entry in parts.
    async fn send_states(&self, entries: &[Entry]) -> Result<Vec<bool>, ReplicaError> {
        match entries {
            [] => Ok(Vec::new()),
            [large] if large.is_large() => {
                let mut accepted = true;
                for part in large.parts() {
                    accepted &= self.send_message(&[part]).await? == [true];
                }
                Ok(vec![accepted])
            }
            entries => self.send_message(entries).await,
        }
    }

    async fn send_message(&self, entries: &[Entry]) -> Result<Vec<bool>, ReplicaError> {
        let Self {
            repair, view, id, ..
        } = self;
        let sent = Instant::now();
        let request = Request::SendHints(entries.to_vec());
        let call = |timeout| repair.send(*id, view.fence, request, timeout);
        let accepted = repair.call_reported(*id, BATCH_TIMEOUT, call).await?;

        repair.links.note_page(*id, sent.elapsed(), BATCH_TIMEOUT);
        Ok(accepted)
    }
}

/// Groups entries by recipient, without this node: for each recipient, the indices of its entries
/// among those with these `tokens`.
pub fn by_recipient(
    me: NodeId,
    tokens: impl Iterator<Item = Token>,
    recipients: impl Fn(Token) -> Vec<NodeId>,
) -> BTreeMap<NodeId, Vec<usize>> {
    let mut by_recipient: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    for (index, token) in tokens.enumerate() {
        for to in recipients(token).into_iter().filter(|to| *to != me) {
            by_recipient.entry(to).or_default().push(index);
        }
    }
    by_recipient
}

/// Returns for each entry whether all of its recipients have it. `answers` holds the indices sent
/// to each recipient and the flags that came back; a missing flag counts as no.
pub fn accepted_by_all(entries: usize, answers: &[(Vec<usize>, Vec<bool>)]) -> Vec<bool> {
    let mut accepted = vec![true; entries];
    for (indices, flags) in answers {
        for (nth, index) in indices.iter().enumerate() {
            if let Some(accepted) = accepted.get_mut(*index) {
                *accepted &= flags.get(nth) == Some(&true);
            }
        }
    }
    accepted
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::Arc;

    use dynamokv_ring::{Member, PartitionRing, Placement, WriteRings};

    use super::*;

    #[test]
    fn an_entry_is_accepted_only_by_all_of_its_recipients() {
        let answers = [
            (vec![0, 1, 2], vec![true, true, false]),
            (vec![1, 3], vec![false, true]),
            (vec![4], vec![]),
        ];
        assert_eq!(
            accepted_by_all(6, &answers),
            [true, false, false, true, false, true],
            "only this node owns the last one"
        );
    }

    pub(in crate::repair) fn ring(members: std::ops::RangeInclusive<u64>) -> Arc<dyn Placement> {
        let members = members.map(|id| Member::new(NodeId(id)));
        Arc::new(PartitionRing::new(8, 2, members).unwrap())
    }

    /// A view during a change that moves everything from nodes 1 and 2 to nodes 3 and 4.
    pub(in crate::repair) fn view(writes: WriteRings) -> View {
        View {
            next: Some(ring(3..=4)),
            writes,
            ..View::fixed(NodeId(9), ring(1..=2))
        }
    }
}
