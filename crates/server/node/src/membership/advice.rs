//! Words the messages that tell why a membership request (a join, leave or removal) is refused or
//! waits. They add the command or method that overrides it, which the gossip crate does not know.

use std::collections::BTreeSet;

use dynamokv_api::command;
use dynamokv_gossip::{Error, Gossip, WaitReason};
use dynamokv_ring::NodeId;

use crate::local::audience::Audience;

/// Returns how a member is removed, to follow "or" in a sentence.
pub(crate) fn to_remove(member: NodeId, audience: Audience) -> String {
    match audience {
        Audience::Operator => format!("run `{}`", command!("dynamokv remove {}", member)),
        Audience::Host => format!("call `Node::remove` for {member}"),
    }
}

/// Returns the message for a leave after which too few members would stay.
pub(crate) fn on_stranding_leave(needed: usize) -> String {
    format!(
        "reads and writes need {needed} members, and fewer would stay: let another node join \
         first, or stop this one without leaving"
    )
}

/// Returns the message for a refused removal.
pub(crate) fn on_refusal(error: &Error, audience: Audience) -> String {
    let forced = match audience {
        Audience::Operator => "`dynamokv remove --without-majority`",
        Audience::Host => FORCING_METHOD,
    };

    match error {
        Error::NoMajority { .. } if audience == Audience::Operator => {
            format!("{error}: in that case, run the command again with `--without-majority`")
        }
        Error::NoMajority { .. } => format!("{error}: in that case, call {forced}"),
        Error::OwnersLost { id } => format!(
            "without {id} some linearizable keys lose a majority of their replicas, counting \
             those that are removed or have not caught up, and may lose their latest writes: \
             bring one of the nodes back, or accept the loss with {forced}"
        ),
        _ => error.to_string(),
    }
}

/// Returns the message for a membership request that waits.
pub(crate) fn on_wait(gossip: &Gossip, wait: WaitReason, audience: Audience) -> String {
    let (removed, why) = match wait {
        WaitReason::Replacement(dead) => {
            return format!(
                "{wait}: it stays removed, and would only stop again; start a new node in its \
                 place, or {} to go on without",
                to_remove(dead, audience)
            );
        }
        WaitReason::FormerSelf(_) => return format!("{wait}, and an empty data directory"),
        WaitReason::Silent => {
            return format!("{wait}: if that lasts, check its firewall and `advertise`");
        }
        WaitReason::Majority { removed, .. } => (removed, wait.to_string()),
        WaitReason::Owners { removed } => (removed, OWNERS.to_owned()),
        WaitReason::Proposal(_) => return on_minority(gossip).unwrap_or_else(|| wait.to_string()),
        _ => return wait.to_string(),
    };

    match audience {
        Audience::Operator => {
            let forced = command!("dynamokv remove {} --without-majority", removed);
            format!("{why}: `{forced}` removes it anyway")
        }
        Audience::Host => format!("{why}: {FORCING_METHOD} removes {removed} anyway"),
    }
}

/// Returns why no change can be chosen, if too many members are down.
pub(crate) fn on_minority(gossip: &Gossip) -> Option<String> {
    let members = &gossip.ring_state()?.current;
    let down: BTreeSet<_> = members.ids().filter(|id| !gossip.is_live(*id)).collect();
    let awaited: Vec<String> = (&down - &gossip.removals())
        .iter()
        .map(ToString::to_string)
        .collect();

    let is_blocked = !members.keeps_majority_without(&down) && !awaited.is_empty();
    is_blocked.then(|| {
        format!(
            "a change needs a majority of the members; start or reconnect {}, and remove only \
             those that are permanently lost",
            awaited.join(", ")
        )
    })
}

const FORCING_METHOD: &str = "`Node::remove_without_majority`";
const OWNERS: &str = "linearizable keys would lose most of their replicas, counting other removed \
    nodes and replicas that have not caught up";
