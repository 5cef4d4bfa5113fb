//! `FixedMembership`: the members of a cluster as a fixed list of names, for programs that use this
//! crate without gossip. A *leaver* is a former member that still runs to hand over its data.

use std::sync::Arc;

use dynamokv_ring::{NamedMember, NamedRing};

use crate::{Fence, Membership, NodeId, SetupError, View};

/// Enough for even shares among some dozens of members.
const PARTITIONS: u32 = 1024;

/// A [`Membership`] from a list of names, which must be the same on all nodes. A node with another
/// list is refused.
///
/// It detects no failures: each request tries all its replicas, and turns to a fallback after an
/// error or [`Config::slow_after`](crate::Config::slow_after).
#[derive(Clone)]
pub struct FixedMembership {
    ring: Arc<NamedRing>,
    view: Arc<View>,
    pub(crate) leavers: Arc<[String]>,
}

impl FixedMembership {
    /// Creates the membership of the node `me`. Each key has `copies` replicas (N), or all members
    /// if these are fewer. A member can have a weight and a zone: see [`NamedMember`].
    ///
    /// # Errors
    /// [`SetupError::Members`] or [`SetupError::NotListed`].
    pub fn new(
        me: &str,
        members: impl IntoIterator<Item = impl Into<NamedMember>>,
        copies: usize,
    ) -> Result<Self, SetupError> {
        Self::with_leavers(me, members, &[], copies)
    }

    /// As [`new`](Self::new), while former members leave. They take no requests, but
    /// [give the members](crate::Coordinator::rebalance) their values and hints. `me` may be one of
    /// them.
    ///
    /// # Errors
    /// As those of [`new`](Self::new).
    pub fn with_leavers(
        me: &str,
        members: impl IntoIterator<Item = impl Into<NamedMember>>,
        leavers: &[&str],
        copies: usize,
    ) -> Result<Self, SetupError> {
        let members: Vec<NamedMember> = members.into_iter().map(Into::into).collect();
        if members.iter().all(|member| member.name != me) && !leavers.contains(&me) {
            return Err(SetupError::NotListed(me.to_owned()));
        }

        let ring = NamedRing::new(PARTITIONS, copies.min(members.len()), members)?;
        let mut view = View::fixed(NodeId::from_name(me), Arc::new(ring.placement().clone()));
        // No gossip would ever reconcile two different lists, so they count as two clusters, whose
        // nodes refuse each other.
        view.fence.cluster = view.fence.fingerprint;

        Ok(Self {
            ring: Arc::new(ring),
            view: Arc::new(view),
            leavers: leavers.iter().copied().map(str::to_owned).collect(),
        })
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        let members = self.view.current.members().iter();
        members.filter_map(|member| self.ring.name(member.id))
    }
}

impl Membership for FixedMembership {
    fn view(&self) -> Arc<View> {
        Arc::clone(&self.view)
    }

    fn name(&self, member: NodeId) -> Option<&str> {
        self.ring.name(member)
    }

    fn report(&self, _: NodeId, _: bool) {}

    async fn catch_up(&self, _: NodeId, _: Fence) {
        // The view never changes, so there is nothing to catch up with.
        std::future::pending().await
    }
}
