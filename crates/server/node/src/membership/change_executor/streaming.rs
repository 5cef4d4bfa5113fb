//! Does the work of `Streamed`, a stage of a membership change: this node copies the partitions
//! that it gains, and then catches up with the catalog and the linearizable keys (*registers*).

use dynamokv_gossip::{ChangeId, RingState};

use super::ChangeExecutor;
use crate::Error;
use crate::cluster::settings;
use crate::membership::gains::{self, Unreadable};
use crate::registers;

impl ChangeExecutor {
    /// Does the work of the stage. Returns `false` if it was interrupted, and must be planned
    /// again: the change has moved on, the disk has become full, or the removed nodes have changed.
    pub(super) async fn stream(
        &self,
        ring_state: &RingState,
        change: ChangeId,
    ) -> Result<bool, Error> {
        // `request_replacements` requests the removal of dead members that new nodes want to
        // replace. It is called here too: if this node is the one that proposes changes, the
        // transfer could otherwise wait for ever for a dead source. `given_up` has the removed
        // members.
        let given_up = self.base.cluster.given_up();
        let is_full = self.is_disk_full();
        let is_superseded = || {
            self.review();
            let has_moved_on = self.with_gossip(|gossip| {
                gossip.ring_state().and_then(RingState::open_id) != Some(change)
                    || self.lost_stage(gossip).is_some()
            });
            has_moved_on
                || !is_full && self.is_disk_full()
                || self.base.cluster.given_up() != given_up
                || self.request_replacements()
        };

        let streamed = async {
            match is_full {
                true => Box::pin(self.stream_to_full_disk(ring_state, change)).await,
                false => self.copy_all(ring_state, change).await,
            }
        };

        tokio::select! {
            biased;
            streamed = streamed => streamed.map(|()| true),
            () = self.until(is_superseded) => Ok(false),
        }
    }

    pub(super) async fn copy_all(
        &self,
        ring_state: &RingState,
        change: ChangeId,
    ) -> Result<(), Error> {
        self.copy_partitions(ring_state, change).await?;
        self.catch_up_with_catalog().await;
        registers::catch_up::with_next_ring(&self.registers).await;
        Ok(())
    }

    /// Copies the gained partitions. Chooses the sources anew whenever a node goes or returns. What
    /// was copied is kept.
    async fn copy_partitions(&self, ring_state: &RingState, change: ChangeId) -> Result<(), Error> {
        let base = &self.base;
        loop {
            let unreadable = Unreadable::now(base);
            let gains = gains::with_sources(base, ring_state, &unreadable)?;
            tokio::select! {
                biased;
                copied = self.streaming.run(change, gains) => return copied,
                () = self.until(|| Unreadable::now(base) != unreadable) => {}
            }
        }
    }

    /// Retries until this node has the whole catalog. Every node does this. Otherwise a majority of
    /// the next ring could lack an entry that a majority of the current one has confirmed.
    pub(super) async fn catch_up_with_catalog(&self) {
        loop {
            // The fence, with which requests state what their sender knows of the cluster, changes
            // if the catalog brings the switch `absent-members`. The members have then not checked
            // that they are valid sources.
            let fence = self.base.cluster.fence();
            let caught_up = settings::catch_up(&self.base, &self.metadata).await;
            if matches!(caught_up, Ok(true)) && self.base.cluster.fence() == fence {
                return;
            }
            tokio::time::sleep(self.base.config.gossip_interval() / 4).await;
        }
    }
}
