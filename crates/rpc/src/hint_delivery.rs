//! Sends a page of hints to all nodes that must have them.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_coordinator::View;
use dynamokv_handoff::Entry;
use dynamokv_ring::NodeId;
use futures_util::future::join_all;

use crate::Peers;

impl Peers {
    /// Sends each hint for `target` to its [recipients](View::hint_recipients), in one message for
    /// each live node. Returns for each entry whether all its recipients have synced it, which is
    /// what [`HintLog::acknowledge`](dynamokv_handoff::HintLog::acknowledge) takes. A node that
    /// fails holds back only its own entries.
    ///
    /// Take `view` from [`Coordinator::begin`](dynamokv_coordinator::Coordinator::begin), and keep
    /// the guard meanwhile.
    pub async fn deliver_hints(
        &self,
        view: &View,
        target: NodeId,
        entries: &[Entry],
        timeout: Duration,
    ) -> Vec<bool> {
        // The indices of the entries that each node gets.
        let mut shares: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        let mut accepted = Vec::with_capacity(entries.len());
        for (index, entry) in entries.iter().enumerate() {
            let recipients = view.hint_recipients(target, entry.key.token());
            accepted.push(!recipients.is_empty());
            for node in recipients {
                shares.entry(node).or_default().push(index);
            }
        }

        let calls = shares.iter().map(|(&node, share)| async move {
            if !view.live.contains(&node) {
                return None;
            }
            let share: Vec<Entry> = share.iter().map(|index| entries[*index].clone()).collect();
            self.send_hints(node, view.fence, &share, timeout)
                .await
                .inspect_err(|error| tracing::warn!(%node, %error, "hint delivery failed"))
                .ok()
        });
        let answers = join_all(calls).await;

        for (share, answer) in shares.values().zip(answers) {
            let mut synced = answer.into_iter().flatten();
            for index in share {
                accepted[*index] &= synced.next().unwrap_or(false);
            }
        }
        accepted
    }
}
