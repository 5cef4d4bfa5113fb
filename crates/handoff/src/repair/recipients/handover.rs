//! Hands over entries that this node wants to delete, while some of their owners may be away.
//!
//! The owners that are there get the entry. For each other one, this node keeps its copy as a hint.
//! A node that has left the ring cannot wait, and gives the hint to a fallback if there is one.
//!
//! Invariant: an entry is handed over only if each recipient has it, or a hint for it exists.
//!
//! Hint delivery and cleanup use this. An *entry* is a key with its whole state. A node is *away*
//! if it is down, or if requests avoid it although it is live. A *view* is a node's snapshot of the
//! rings and the live nodes. `planted::is` switches on a deliberate bug, in tests only.

use std::collections::BTreeSet;

use dynamokv_coordinator::{ReplicaWrite, View};
use dynamokv_ring::{NodeId, Token};
use dynamokv_storage::planted;
use futures_util::future::join_all;
use parking_lot::Mutex;

use super::{BATCH_TIMEOUT, send_to_recipients};
use crate::Entry;
use crate::repair::host::Strays;
use crate::repair::retries::Retries;
use crate::repair::{Error, Repair};

/// The handover under one view of the cluster.
pub(in crate::repair) struct Handover<'a> {
    repair: &'a Repair,
    pub(in crate::repair) view: &'a View,
    /// The nodes that get a hint in place of their copy.
    pub(in crate::repair) away: BTreeSet<NodeId>,
    offers_first: bool,
}

impl<'a> Handover<'a> {
    /// Creates a handover in which the nodes that are down or avoided count as away. O(members).
    pub(in crate::repair) fn new(repair: &'a Repair, view: &'a View) -> Self {
        let rings = [&view.current].into_iter().chain(&view.next);
        let members = rings
            .flat_map(|ring| ring.members())
            .map(|member| member.id);
        let is_away = |id: &NodeId| !view.live.contains(id) || repair.cluster.is_avoided(*id);
        Self {
            repair,
            view,
            away: members
                .filter(|id| *id != repair.me && is_away(id))
                .collect(),
            offers_first: false,
        }
    }

    /// Makes an [offer](super::offer) before each batch, for recipients that probably have it.
    pub(in crate::repair) fn offering_first(self) -> Self {
        Self {
            offers_first: true,
            ..self
        }
    }

    /// Returns whether this node has left the ring, and each owner that is away has a fallback.
    pub(in crate::repair) fn uses_fallbacks(&self) -> bool {
        let ring = &self.view.current;
        let present = ring
            .members()
            .iter()
            .filter(|member| !self.away.contains(&member.id));
        // With N members present, each owner that is away leaves one of them over as a fallback.
        !self.view.has_member(self.repair.me) && present.count() >= ring.replication_factor()
    }

    /// Returns for each entry whether it is handed over, or [too old](Strays) for that.
    ///
    /// # Errors
    /// The failure of the store, or that of the last recipient if none could be reached.
    pub(in crate::repair) async fn send(
        &self,
        retries: &Mutex<Retries>,
        entries: &[Entry],
        recipients: impl Fn(Token) -> Vec<NodeId>,
    ) -> Result<Vec<bool>, Error> {
        // A node that knows no ring would find no recipient, and take that for a success.
        if self.view.current.members().is_empty() {
            return Ok(vec![false; entries.len()]);
        }

        let strays = self.repair.host.strays(self.view)?;
        // The host forbids sending these copies. The caller deletes those that are reported as
        // handed over.
        if strays != Strays::Send {
            return Ok(vec![strays == Strays::Discard; entries.len()]);
        }

        let that_are_away = |token, is_away: bool| {
            let mut nodes = recipients(token);
            nodes.retain(|node| self.away.contains(node) == is_away);
            nodes
        };
        let present = |token| that_are_away(token, false);
        let accepted = send_to_recipients(
            self.repair,
            self.view,
            self.offers_first,
            retries,
            entries,
            present,
        )
        .await?;
        if self.away.is_empty() || planted::is("absent-owner-forgotten") {
            return Ok(accepted);
        }

        let uses_fallbacks = self.uses_fallbacks();
        let hinted = entries.iter().zip(accepted).map(|(entry, is_accepted)| {
            let targets = that_are_away(entry.key.token(), true);
            async move {
                if !is_accepted || targets.is_empty() {
                    Ok(is_accepted)
                } else if uses_fallbacks {
                    Ok(self.give_to_fallbacks(entry, &targets).await)
                } else {
                    self.keep(entry, &targets).map(|()| true)
                }
            }
        });
        let hinted: Vec<_> = hinted.collect();
        join_all(hinted).await.into_iter().collect()
    }

    /// Stores hints. They need no sync: whatever relies on them is written later, and so cannot
    /// outlast a crash without them.
    fn keep(&self, entry: &Entry, targets: &[NodeId]) -> Result<(), Error> {
        for target in targets {
            self.repair.hints.hold(&entry.key, *target)?;
        }
        Ok(())
    }

    /// Returns whether each target has got a fallback of its own, which has synced the entry.
    async fn give_to_fallbacks(&self, entry: &Entry, targets: &[NodeId]) -> bool {
        let token = entry.key.token();
        let fallbacks = self.view.fallbacks(token, &self.view.write_sets(token));

        // Each fallback takes one target. A joining node is skipped while its change can still be
        // aborted, since the hint would be lost with it.
        let mut waiting = targets;
        for fallback in fallbacks {
            if let [target, others @ ..] = waiting
                && !self.away.contains(&fallback)
                && self.view.outlasts_abort(fallback)
                && self.give(fallback, entry, *target).await
            {
                waiting = others;
            }
        }
        waiting.is_empty()
    }

    async fn give(&self, fallback: NodeId, entry: &Entry, target: NodeId) -> bool {
        let parts = if entry.is_large() {
            entry.parts().collect()
        } else {
            vec![entry.clone()]
        };

        for Entry { key, state } in parts {
            let write = ReplicaWrite {
                fence: self.view.fence,
                key,
                delta: state.into(),
                hint_for: Some(target),
            };
            let call = |timeout| self.repair.cluster.write(fallback, write, timeout);
            let written = self
                .repair
                .call_reported(fallback, BATCH_TIMEOUT, call)
                .await;
            if written.is_err() {
                return false;
            }
        }
        true
    }
}
