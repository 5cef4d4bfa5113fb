//! Decides whether a silent member may be removed without an operator.
//!
//! Silence cannot tell a dead member from one that is cut off. The *platform's word* can: its name
//! for all nodes no longer lists the member, or another node runs at the member's address.
//!
//! A member is *silent* if it is down, and has no new heartbeat. `planted::is` enables a deliberate
//! bug, in tests only.

use std::collections::BTreeSet;

use dynamokv_ring::NodeId;
use dynamokv_storage::planted;

/// What this node knows at one check, of which there is one in each gossip interval.
pub(super) struct Situation {
    /// The members that are or may be silent, and whose removal was not requested yet.
    pub(super) silent: BTreeSet<NodeId>,
    /// Number of members that are silent, being removed or being refilled.
    pub(super) impaired: usize,
    /// The fewest copies that an acknowledged write has.
    pub(super) write_quorum: usize,
    /// The silent members that the platform has given up.
    pub(super) gone: BTreeSet<NodeId>,
    /// What the removal of all silent members would cost.
    pub(super) loss: Option<Loss>,
    /// The setting `remove-without-majority`.
    pub(super) accepts_loss: bool,
    /// Whether the seeds are a name that can give the platform's word.
    pub(super) has_name: bool,
}

/// A majority that removals would take away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    Members,
    LinearizableReplicas,
}

/// How a member may be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Permission {
    Plain,
    WithoutMajority,
}

/// Why a member stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// Silence does not suffice, and the platform has not confirmed that the member is gone.
    NoWord,
    Loss(Loss),
}

impl Situation {
    /// Returns how `member` may be removed, or why it must stay.
    pub(super) fn judge(&self, member: NodeId) -> Result<Permission, Obstacle> {
        let is_ignored = match self.loss {
            Some(Loss::Members) => planted::is("minority-removes"),
            Some(Loss::LinearizableReplicas) => planted::is("replicas-given-up"),
            None => false,
        };

        match self.loss {
            Some(_) if is_ignored => Ok(Permission::WithoutMajority),
            Some(loss) if !self.accepts_loss => Err(Obstacle::Loss(loss)),
            // A majority is given up only if the platform confirms the loss of every silent member.
            Some(_) if self.silent.is_subset(&self.gone) => Ok(Permission::WithoutMajority),
            None if self.gone.contains(&member) || self.silence_suffices() => Ok(Permission::Plain),
            _ => Err(Obstacle::NoWord),
        }
    }

    fn silence_suffices(&self) -> bool {
        // With fewer impaired members than W, each write is also on one that stays and needs no
        // refill.
        let is_covered = self.impaired < self.write_quorum || planted::is("silence-suffices");

        // A member that is cut off may have the platform's word against this side, and act on it
        // without a majority. The two sides must not remove each other.
        let may_be_mutual =
            self.accepts_loss && self.has_name && !planted::is("sides-remove-each-other");
        is_covered && !may_be_mutual
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: NodeId = NodeId(1);

    fn silent(silent: &[u64], gone: &[u64]) -> Situation {
        Situation {
            silent: silent.iter().copied().map(NodeId).collect(),
            impaired: silent.len(),
            write_quorum: 2,
            gone: gone.iter().copied().map(NodeId).collect(),
            loss: None,
            accepts_loss: false,
            has_name: true,
        }
    }

    #[test]
    fn from_w_impaired_members_on_a_removal_takes_the_word_of_the_platform() {
        assert_eq!(silent(&[1], &[]).judge(MEMBER), Ok(Permission::Plain));
        assert_eq!(silent(&[1, 2], &[2]).judge(MEMBER), Err(Obstacle::NoWord));
        assert_eq!(silent(&[1, 2], &[1]).judge(MEMBER), Ok(Permission::Plain));

        let beside_a_refill = Situation {
            impaired: 2,
            ..silent(&[1], &[])
        };
        assert_eq!(beside_a_refill.judge(MEMBER), Err(Obstacle::NoWord));
    }

    #[test]
    fn a_majority_is_given_up_only_by_the_setting_and_the_word_on_all_silent_members() {
        for loss in [Loss::Members, Loss::LinearizableReplicas] {
            let judge = |gone, accepts_loss| {
                let situation = Situation {
                    loss: Some(loss),
                    accepts_loss,
                    ..silent(&[1, 2], gone)
                };
                situation.judge(MEMBER)
            };
            assert_eq!(judge(&[1, 2], false), Err(Obstacle::Loss(loss)));
            assert_eq!(judge(&[1], true), Err(Obstacle::NoWord));
            assert_eq!(judge(&[1, 2], true), Ok(Permission::WithoutMajority));
        }
    }
}
