//! Former names, for programs that still use them.

use crate::GossipHandle;

#[allow(deprecated)]
pub use dynamokv_gossip_core::{
    Beat, Beats, BucketRoster, Illegal, Pending, Probe, Reads, Target, Vouch, Wait, Wish, Wishes,
    Writes,
};

#[allow(missing_docs)]
impl GossipHandle {
    #[deprecated(since = "0.1.0", note = "renamed to `gossip_now`")]
    pub fn kick(&self) {
        self.gossip_now();
    }
}
