//! Lets the catalog choose each membership change, and remember the last ones.
//!
//! The change to ring `n` has the entry `change/<n mod 64>`. Its value is the cluster facts with that
//! change open. A proposer keeps a value that begins at its own ring, and replaces any other. That
//! is an old one: a majority refuses a proposer whose ring is outdated.
//!
//! Invariant: one change is chosen for each ring.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dynamokv_gossip::ClusterFacts;
use dynamokv_rpc::{AdminError, decode_facts, encode_facts};
use dynamokv_storage::planted::{self, Bug};

use crate::base::Base;
use crate::cluster::catalog::{Catalog, Entry, Next, Proposer};
use crate::cluster::settings::COMMAND_WAIT;
use crate::cluster::settings::names::Name;

/// Number of changes that the catalog remembers.
const SLOTS: u64 = 64;

/// Returns `facts` with the change that was chosen for their current ring, if this node knows it.
pub(super) fn chosen(catalog: &Catalog, facts: &ClusterFacts) -> Option<ClusterFacts> {
    chosen_in(&catalog.entry(&name(facts)), facts)
}

/// Opens the change that was chosen for this node's ring, if there is one.
pub(super) fn follow(base: &Base, catalog: &Catalog) {
    let gossip = base.cluster.gossip();
    let facts = gossip.with(|gossip| gossip.facts().cloned());
    if let Some(chosen) = facts.and_then(|facts| chosen(catalog, &facts)) {
        gossip.with(|gossip| gossip.set_chosen(&chosen));
    }
}

/// Puts the open change of `proposed` to the vote. Returns whether this vote has chosen it.
///
/// # Errors
/// [`AdminError::Unknown`] if no majority has answered. The change may still be chosen.
pub(super) async fn vote(
    base: &Base,
    catalog: &Catalog,
    proposed: &ClusterFacts,
) -> Result<bool, AdminError> {
    if planted::is(Bug::ChangeNotVotedOn) {
        base.cluster
            .gossip()
            .with(|gossip| gossip.set_chosen(proposed));
        return Ok(true);
    }

    let unless_chosen = |entry: &Entry| {
        Ok(chosen_in(entry, proposed).is_none().then(|| Next {
            rank: 0,
            value: Some(STANDARD.encode(encode_facts(proposed))),
        }))
    };
    let name = name(proposed);
    let mut proposer = Proposer::new(base, catalog, COMMAND_WAIT);
    let before = proposer.decide(&name, unless_chosen).await?;

    // The choice stands even if this fails: the others then fetch it.
    let _ = proposer.confirm(&name, |_, _| true).await;
    Ok(chosen_in(&before, proposed).is_none())
}

fn name(facts: &ClusterFacts) -> String {
    Name::Change((facts.current.number + 1) % SLOTS).to_string()
}

fn chosen_in(entry: &Entry, facts: &ClusterFacts) -> Option<ClusterFacts> {
    let chosen = decode_facts(&STANDARD.decode(entry.value.as_ref()?).ok()?).ok()?;
    (chosen.cluster_id == facts.cluster_id && chosen.current == facts.current).then_some(chosen)
}
