//! Keeps a node that has lost its data directory from joining beside its *former self*: the member
//! whose address and name it has.
//!
//! 1. No proposer admits a node while its [former self](Gossip::former_self_of) is in a ring.
//! 2. Each member gossips the former self of each waiting node, which may never have met it. The
//!    member adds its *consent* if it takes the former self to be down, and is refilled itself.
//! 3. With `replace = "former-self"`, the node asks to replace its former self for as long as it
//!    has the consent of all other replicas of the former self's partitions.
//!
//! Invariant: a consent names the new id, so it proves that its replica still had all its data
//! after the loss. A replica that has lost its disk at the same time gives none, however long it
//! seems to be live.

use std::collections::BTreeSet;

use dynamokv_coordinator::{Membership, View};
use dynamokv_gossip::{Gossip, KEY_REPLACES, NodeState};
use dynamokv_ring::NodeId;

use super::{inheritance, place};
use crate::base::Base;
use crate::{Error, NodeConfig};

/// Gossip key for the opinions of a member: words `NODE:FORMER_SELF:OPINION`.
const KEY_FORMER_SELVES: &str = "twins";
/// Keeps the value within the limit of gossip.
const OPINIONS_MAX: usize = 128;
/// The opinion that a member has the node's address, but is not certainly its former self.
const ADDRESS: &str = "address";
/// The opinion that a member is the node's former self, without a consent to replace it.
const FORMER_SELF: &str = "former-self";
/// The opinion that the node may replace its former self.
const CONSENT: &str = "consent";

/// Why this node is not admitted.
pub(crate) struct Waiting {
    pub(crate) former_self: NodeId,
    /// What keeps it from replacing the former self; `None` if it asks for that, and empty if its
    /// settings do not tell it to.
    pub(crate) obstacle: Option<String>,
}

/// Gossips the opinion of this node on each node that waits.
pub(crate) fn give_opinions(gossip: &mut Gossip, is_refilled: bool) {
    let opinion = |state: &NodeState| {
        let former_self = gossip.former_self_of(state.id)?;
        let opinion = match former_self.is_former_self {
            false => ADDRESS,
            true if is_refilled && !gossip.is_live(former_self.member) => CONSENT,
            true => FORMER_SELF,
        };
        Some(format!("{}:{}:{opinion}", state.id, former_self.member))
    };

    let is_member = is_member(gossip, gossip.local().id);
    let waiting = gossip
        .members()
        .filter(|state| is_member && is_outside(gossip, state) && gossip.is_live(state.id));
    let opinions = Vec::from_iter(waiting.filter_map(opinion).take(OPINIONS_MAX));
    // The value is short, so this cannot fail.
    let _ = gossip.set_kv(KEY_FORMER_SELVES, opinions.join(" "));
}

/// Returns the former self for which this node waits, as the members report it.
pub(crate) fn waiting(gossip: &Gossip, view: &View, config: &NodeConfig) -> Option<Waiting> {
    let local = gossip.local();
    if !is_outside(gossip, local) {
        return None;
    }

    let members = view.current.members().iter().map(|member| member.id);
    let mut opinions = members.filter_map(|member| opinion_of(gossip, member));
    let (former_self, opinion) = opinions.find(|(former_self, _)| view.has_member(*former_self))?;

    // A node whose setting `replace` names a member does not wait here. It names itself until it
    // has learnt that member's zone and weight.
    let is_named = |dead| dead == local.id || view.has_member(dead);
    let obstacle = if config.replaces_former_self() {
        let obstacle = obstacle(gossip, view, config, former_self, opinion);
        obstacle.map(|obstacle| format!("`former-self` waits: {obstacle}"))
    } else if local.replaces().is_some_and(is_named) {
        return None;
    } else {
        Some(String::new())
    };
    Some(Waiting {
        former_self,
        obstacle,
    })
}

/// Asks to replace the former self of this node, or takes that back.
pub(super) async fn follow(base: &Base) -> Result<(), Error> {
    let view = base.cluster.view();
    if !base.config.replaces_former_self() || view.has_member(base.me) {
        return Ok(());
    }

    let gossip = base.cluster.gossip();
    let waiting = gossip.with(|gossip| waiting(gossip, &view, &base.config));
    let due = waiting
        .filter(|it| it.obstacle.is_none())
        .map(|it| it.former_self);
    if due == gossip.with(|gossip| gossip.local().replaces()) {
        return Ok(());
    }

    match due {
        Some(former_self) => {
            tracing::warn!(member = %former_self, "replacing the former self");
            inheritance::replace(base, former_self).await?;
        }
        None => drop(gossip.with(|gossip| gossip.set_kv(KEY_REPLACES, ""))?),
    }
    Ok(())
}

/// Returns what keeps this node from replacing its former self by itself.
fn obstacle(
    gossip: &Gossip,
    view: &View,
    config: &NodeConfig,
    former_self: NodeId,
    opinion: &str,
) -> Option<String> {
    let members = &gossip.ring_state()?.current;
    let Some(member) = members.member(former_self).filter(|_| opinion != ADDRESS) else {
        return Some("that member has another name, or its join has not ended".to_owned());
    };
    if members.replicas.min(members.members.len()) == 1 {
        return Some("no other node has a copy of its keys".to_owned());
    }
    if !members.keeps_majority_without(&BTreeSet::from([former_self])) {
        return Some("no majority of the members would remain without it".to_owned());
    }

    let zone = config.in_place_of(member.clone()).zone;
    if !place::has_zone(members, &zone) {
        return Some(format!(
            "no member is in this node's zone {:?}",
            zone.as_str()
        ));
    }

    let ring = &view.current;
    let shared = ring
        .partition_ids()
        .filter(|id| ring.owns(former_self, *id));
    let replicas: BTreeSet<NodeId> = shared.flat_map(|id| ring.owners_of(id)).copied().collect();
    let is_awaited =
        |id: &NodeId| *id != former_self && opinion_of(gossip, *id) != Some((former_self, CONSENT));
    let awaited = Vec::from_iter(
        replicas
            .into_iter()
            .filter(is_awaited)
            .map(|id| id.to_string()),
    );
    (!awaited.is_empty()).then(|| {
        let awaited = awaited.join(", ");
        format!(
            "these replicas must be up and refilled, and must see that it is down: {awaited}. If \
             one has lost its data too, or cannot catch up without that member, as with \
             `require-catch-up`, set `replace = \"{former_self}\"`; writes that only those two had are lost"
        )
    })
}

/// Returns the former self that a live member reports for this node, and its opinion.
fn opinion_of(gossip: &Gossip, member: NodeId) -> Option<(NodeId, &str)> {
    let opinions = gossip
        .kv(member, KEY_FORMER_SELVES)
        .filter(|_| gossip.is_live(member))?;
    let prefix = format!("{}:", gossip.local().id);
    let word = opinions
        .split(' ')
        .find_map(|word| word.strip_prefix(&prefix))?;
    let (former_self, opinion) = word.split_once(':')?;
    Some((former_self.parse().ok()?, opinion))
}

fn is_member(gossip: &Gossip, id: NodeId) -> bool {
    gossip
        .ring_state()
        .is_some_and(|ring_state| ring_state.current.contains(id))
}

/// Returns whether a node wants to join, and is in no ring yet.
fn is_outside(gossip: &Gossip, state: &NodeState) -> bool {
    let ring_state = gossip.ring_state();
    state.profile.status.wants_in()
        && ring_state.is_some_and(|ring_state| !ring_state.in_a_ring(state.id))
}
