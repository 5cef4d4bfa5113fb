//! Takes a node with a full disk through `Streamed`, the stage of a membership change in which it
//! copies the partitions that it gains.
//!
//! A join also moves a few partitions between old members. Those get free space only when the join
//! has finished, so a member that the change [relieves](gains::is_relieved) must not hold it up.
//! That is one that loses at least as many partitions as it gains, or any member if the change only
//! adds nodes:
//!
//! 1. It does all that needs no space, and then *defers* the partitions that it gains. The others
//!    go on if each of these keeps a majority, and this node refills them after its cleanup.
//! 2. If they still wait after the grace time, it copies the partitions into its reserve.
//!
//! Any full node gossips how much its disk lacks, for the operator.
//!
//! The *reserve* is disk space that ordinary writes may not use. `planted::is` enables a deliberate
//! bug, in tests only.

use std::future::pending;

use dynamokv_coordinator::Membership;
use dynamokv_gossip::{ChangeId, Gossip, RingState, Stage, StageMark};
use dynamokv_ring::NodeId;
use dynamokv_storage::planted;
use tokio::time::sleep;

use super::ChangeExecutor;
use crate::Error;
use crate::base::Base;
use crate::base::density::Density;
use crate::local::problems::Kind;
use crate::local::problems::gossiped::reports;
use crate::membership::absence::GRACE_INTERVALS;
use crate::membership::gains;
use crate::registers;

/// Gossip key for the bytes by which the disk of a node must grow for the open change.
const KEY_SHORTFALL: &str = "change-shortfall";

/// Gossip intervals between two estimates.
const ESTIMATE_INTERVALS: u32 = 5;
/// What a key takes on disk beside its record.
const KEY_BYTES: u64 = 150;
/// An estimate is raised by one part in this many, for the error of its sample.
const MARGIN_SHARE: u64 = 4;

/// Returns by how many bytes the disk of a node must grow, if the open change waits for that.
pub(crate) fn shortfall(gossip: &Gossip, id: NodeId) -> Option<u64> {
    gossip.kv(id, KEY_SHORTFALL)?.parse().ok()
}

/// The gossiped estimate. It is withdrawn when the stage ends.
struct Estimate<'a>(&'a Base);

impl Estimate<'_> {
    fn set(&self, bytes: Option<u64>) {
        let value = bytes.map(|bytes| bytes.to_string()).unwrap_or_default();
        // The value is short, so this cannot fail.
        let gossip = self.0.cluster.gossip();
        let _ = gossip.with(|gossip| gossip.set_kv(KEY_SHORTFALL, value));
    }
}

impl Drop for Estimate<'_> {
    fn drop(&mut self) {
        self.set(None);
    }
}

impl ChangeExecutor {
    pub(super) fn is_disk_full(&self) -> bool {
        self.with_gossip(|gossip| reports(gossip, self.base.me, Kind::DiskFull))
    }

    pub(super) async fn stream_to_full_disk(
        &self,
        ring_state: &RingState,
        change: ChangeId,
    ) -> Result<(), Error> {
        let is_relieved = gains::is_relieved(&self.base.cluster.view(), self.base.me);
        let copied = async {
            if !is_relieved {
                return self.copy_all(ring_state, change).await;
            }

            self.defer_gains(change).await?;
            tokio::select! {
                biased;
                copied = self.copy_all(ring_state, change) => copied,
                failed = self.lend_reserve(ring_state) => failed.map(|never| never),
            }
        };

        tokio::select! {
            biased;
            copied = copied => copied,
            never = self.tell_shortfall(ring_state, is_relieved) => never,
        }
    }

    /// Does all that `Streamed` asks for, except for the partitions that this node gains.
    async fn defer_gains(&self, change: ChangeId) -> Result<(), Error> {
        self.catch_up_with_catalog().await;
        registers::catch_up::with_kept_partitions(&self.registers).await;

        // Sealing a stage refuses the senders that are behind it. This node does not reach
        // `Streamed`, but must refuse the same senders as there: those that do not write to both
        // rings yet.
        let stage = Stage::Double;
        self.base.cluster.seal(StageMark { change, stage });
        if !planted::is("full-receiver-awaited") {
            self.with_gossip(Gossip::defer_gains)?;
            self.base.cluster.gossip().gossip_now();
        }
        Ok(())
    }

    /// Lets the gained partitions use the reserve, once the others have had time to go on.
    async fn lend_reserve(&self, ring_state: &RingState) -> Result<!, Error> {
        let base = &self.base;
        sleep(base.config.gossip_interval() * GRACE_INTERVALS).await;

        let view = base.cluster.view();
        let gained = gains::partitions(base, ring_state)?.into_iter();
        let lend = |id| base.store.lend_reserve(view.current.range_of(id));
        let _loans = Vec::from_iter(gained.map(lend));
        pending().await
    }

    /// Keeps gossiping by how many bytes the disk must grow.
    async fn tell_shortfall(&self, ring_state: &RingState, is_relieved: bool) -> ! {
        let base = &self.base;
        if is_relieved {
            // Until the reserve has been tried too, the operator may have nothing to do.
            sleep(base.config.gossip_interval() * GRACE_INTERVALS * 2).await;
        }

        let estimate = Estimate(base);
        let mut peak = None;
        loop {
            let lacking = base
                .blocking
                .run(async { self.lacking_bytes(ring_state) })
                .await;
            let space = base.store.engine().disk_space();
            let bytes = space.zip(lacking.ok());
            let bytes = bytes.map(|(space, lacking)| space.shortfall(lacking));

            // The free space swings as the engine compacts, and the disk must hold the worst of it.
            peak = bytes
                .filter(|bytes| *bytes > 0)
                .map(|bytes| bytes.max(peak.unwrap_or(0)));
            estimate.set(peak);
            sleep(base.config.gossip_interval() * ESTIMATE_INTERVALS).await;
        }
    }

    /// Estimates the size of the partitions that this node gains and has not copied whole.
    fn lacking_bytes(&self, ring_state: &RingState) -> Result<u64, Error> {
        let base = &self.base;
        let ring = &base.cluster.view().current;
        let gained = gains::partitions(base, ring_state)?.len();

        let shown = self.streaming.shown.borrow().clone();
        let transfer = shown.filter(|shown| Some(shown.change) == ring_state.open_id());
        let progress = transfer
            .map(|transfer| transfer.progress)
            .unwrap_or_default();

        // A node that joins has nothing to sample, and goes by what it has copied.
        let density = Density::sample(&base.store, ring.as_ref(), base.me)?;
        let on_disk = |keys: u64, bytes: u64| bytes + keys * KEY_BYTES;
        let sampled = on_disk(
            density.keys(1, ring.partitions()),
            density.bytes(1, ring.partitions()),
        );
        let copied = on_disk(progress.items, progress.bytes) / progress.complete.max(1) as u64;
        let each = if sampled > 0 { sampled } else { copied };

        // Linearizable keys are copied after the transfer, so a complete transfer still leaves
        // those of all partitions to come.
        let left = match gained.saturating_sub(progress.complete) {
            0 => gained,
            left => left,
        };
        let bytes = each * left as u64;
        Ok(bytes + bytes / MARGIN_SHARE)
    }
}
