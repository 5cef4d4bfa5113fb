//! Removes several dead nodes and sets the number of copies (N) in one change.
//!
//! With the old N, the remaining nodes may have to store far more, and a removal cannot be taken
//! back. N cannot be lowered first either, since that waits for the dead nodes.
//!
//! The request travels under the gossiped key [`KEY_JOINT_REMOVAL`]. Each node that sees it
//! *repeats* it in its own state. It sets that key before it repeats the removals, and gossip
//! delivers keys in that order. By repeating a removal, a node *fences* the dead one: it accepts no
//! membership change in progress from that node any more. See `removal`.
//!
//! Invariant: a node that knows of such a removal plans no change without its N.

use std::collections::BTreeSet;
use std::fmt;

use dynamokv_ring::NodeId;

use super::Gossip;
use crate::{KEY_REMOVE, Result, format_ids, parse_ids};

/// Key of the joint removal that a node has repeated: N, a space, and the ids. Save it together
/// with [`KEY_REMOVE`]. It sorts before that, and so comes first after a restart too.
pub const KEY_JOINT_REMOVAL: &str = "joint-removal";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct JointRemoval {
    pub(super) replicas: usize,
    pub(super) nodes: BTreeSet<NodeId>,
}

impl JointRemoval {
    fn of(value: Option<&str>) -> Option<Self> {
        let (replicas, nodes) = value?.split_once(' ')?;
        Some(Self {
            replicas: replicas.parse().ok()?,
            nodes: parse_ids(nodes).ok()?,
        })
    }

    /// A later request includes the nodes of the earlier one, and wins. Of two concurrent ones of
    /// the same size, that with more copies does.
    fn rank(&self) -> (usize, usize, &BTreeSet<NodeId>) {
        (self.nodes.len(), self.replicas, &self.nodes)
    }
}

impl fmt::Display for JointRemoval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.replicas, format_ids(&self.nodes))
    }
}

#[doc(hidden)]
impl Gossip {
    /// Requests the removal of nodes of the rings, and a new number of copies with it. The program
    /// must then [set](Self::replicas_to_set) that number.
    ///
    /// # Errors
    /// As for [`request_removal`](Self::request_removal). Nothing is requested then.
    pub fn request_joint_removal(
        &mut self,
        nodes: &BTreeSet<NodeId>,
        replicas: usize,
        without_majority: bool,
    ) -> Result<()> {
        let removals = self.removals_with(nodes, without_majority)?;
        let unfinished = self.joint_removal().map(|joint| joint.nodes);
        let nodes = nodes | &unfinished.unwrap_or_default();
        let joint = JointRemoval { replicas, nodes };

        // The second key is checked first, so that a failure leaves neither of them set.
        crate::node::check_item(KEY_REMOVE, &removals)?;
        self.set_kv(KEY_JOINT_REMOVAL, joint.to_string())?;
        self.set_kv(KEY_REMOVE, removals)?;
        Ok(())
    }

    /// Returns the number of copies that a joint removal brings, until that has finished.
    pub fn replicas_of_removal(&self) -> Option<usize> {
        Some(self.joint_removal()?.replicas)
    }

    /// Returns the number that [`RingRules`](crate::RingRules) must demand before a joint removal
    /// is planned. Otherwise the next change would restore the old N. The value is due once all
    /// other nodes have fenced the dead ones, so that no vote waits for those.
    pub fn replicas_to_set(&self) -> Option<usize> {
        let joint = self.joint_removal()?;
        // The dead nodes that all others have fenced, or that the open change removes.
        let given_up = self.given_up();
        let is_fenced = |id: &NodeId| given_up.contains(id) || !self.in_a_ring(*id);

        let is_due = self.open_change().is_none() && joint.nodes.iter().all(is_fenced);
        (is_due && !self.has_replicas_set(joint.replicas)).then_some(joint.replicas)
    }
}

impl Gossip {
    pub(super) fn joint_removal(&self) -> Option<JointRemoval> {
        let joint = JointRemoval::of(self.local.value(KEY_JOINT_REMOVAL));
        joint.filter(|joint| self.is_unfinished(joint))
    }

    /// Returns whether the program's rules demand this N, and that demand is not cancelled.
    pub(super) fn has_replicas_set(&self, replicas: usize) -> bool {
        (self.rules.replicas)(self) == Some(replicas) && !self.held.replicas
    }

    /// Repeats the joint removal of the other nodes, or drops one that has finished.
    pub(super) fn relay_joint_removal(&mut self) {
        let known = self.members().map(|state| state.value(KEY_JOINT_REMOVAL));
        let known = known.filter_map(JointRemoval::of);
        let unfinished = known.filter(|joint| self.is_unfinished(joint));
        let joint = unfinished.max_by(|one, other| one.rank().cmp(&other.rank()));

        let value = joint.map(|joint| joint.to_string()).unwrap_or_default();
        // A list that is too long is refused where it was requested.
        let _ = self.local.set(KEY_JOINT_REMOVAL.to_owned(), value);
    }

    fn is_unfinished(&self, joint: &JointRemoval) -> bool {
        !joint.nodes.contains(&self.local.id) && joint.nodes.iter().any(|id| self.in_a_ring(*id))
    }
}
