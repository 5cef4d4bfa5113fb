//! Chooses each membership change by a vote in the catalog, so that rival proposers agree on one.
//! The catalog also remembers the last changes, for nodes that have missed them.
//!
//! The change to ring `n` has the entry `change/<n mod 64>`. Its value is the ring state with that
//! change open. A proposer keeps a value that begins at its own ring, and replaces any other. That
//! is an old one: a majority refuses a proposer whose ring is outdated.
//!
//! A change that needs a [decision](super::decision) also has its [`Terms`] there, after a space.
//!
//! A *ring state* is the cluster's current ring with the change that is *open*, or in progress.
//! `planted::is` enables a deliberate bug, in tests only.
//!
//! Invariant: one change is chosen for each ring.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dynamokv_gossip::{RingMembers, RingState};
use dynamokv_handoff::store::{decode_ring_state, encode_ring_state};
use dynamokv_storage::planted;
use prost::Message;

use crate::base::Base;
use crate::cluster::catalog::{Catalog, Entry, Next, Proposer};
use crate::cluster::settings::COMMAND_WAIT;
use crate::cluster::settings::names::Name;
use crate::local::admin_error::AdminError;

/// Number of changes that the catalog remembers.
const SLOTS: u64 = 64;

/// What the proposer of a change knew, as far as the decision depends on it.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Terms {
    /// The serial number of the proposer's copy of the ledger, which lists the withdrawn requests.
    /// The change may grant requests that were withdrawn after that.
    #[prost(uint64, tag = "1")]
    pub(super) serial: u64,
    /// The members that joiners replace.
    #[prost(fixed64, repeated, tag = "2")]
    pub(super) replaced: Vec<u64>,
}

/// Returns the terms of the open change, if it has any and this node knows them.
pub(super) fn terms(catalog: &Catalog, ring_state: &RingState) -> Option<Terms> {
    let entry = catalog.entry(&name(ring_state.current.number));
    ring_state_in(&entry).filter(|chosen| chosen == ring_state)?;
    Terms::decode(part_of(&entry, 1)?.as_slice()).ok()
}

/// Returns the members of a ring up to that of `now`, if this node knows them. The target of a
/// change would not tell them, since it may have been aborted.
pub(super) fn ring(catalog: &Catalog, now: &RingState, number: u64) -> Option<RingMembers> {
    if number == now.current.number {
        return Some(now.current.clone());
    }
    let left = ring_state_in(&catalog.entry(&name(number)))?;
    (left.cluster_id == now.cluster_id && left.current.number == number).then_some(left.current)
}

/// Opens the change that was chosen for this node's ring, if there is one.
pub(super) fn follow(base: &Base, catalog: &Catalog) {
    let gossip = base.cluster.gossip();
    let ring_state = gossip.with(|gossip| gossip.ring_state().cloned());
    let chosen = |ring_state: RingState| {
        chosen_in(
            &catalog.entry(&name(ring_state.current.number)),
            &ring_state,
        )
    };
    if let Some(chosen) = ring_state.and_then(chosen) {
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
    proposed: &RingState,
    terms: Option<Terms>,
) -> Result<bool, AdminError> {
    if planted::is("change-not-voted-on") {
        base.cluster
            .gossip()
            .with(|gossip| gossip.set_chosen(proposed));
        return Ok(true);
    }

    let mut parts = vec![STANDARD.encode(encode_ring_state(proposed))];
    parts.extend(terms.map(|terms| STANDARD.encode(terms.encode_to_vec())));
    let unless_chosen = |entry: &Entry| {
        Ok(chosen_in(entry, proposed).is_none().then(|| Next {
            rank: 0,
            value: Some(parts.join(" ")),
        }))
    };
    let name = name(proposed.current.number);
    let mut proposer = Proposer::new(base, catalog, COMMAND_WAIT);
    let before = proposer.decide(&name, unless_chosen).await?;

    // The choice stands even if this fails: the others then fetch it.
    let _ = proposer.confirm(&name, |_, _| true).await;
    Ok(chosen_in(&before, proposed).is_none())
}

/// Returns the name of the entry with the change that begins at a ring.
fn name(ring: u64) -> String {
    Name::Change((ring + 1) % SLOTS).to_string()
}

/// Decodes one of the base64 words of an entry: 0 is the ring state, and 1 the terms.
fn part_of(entry: &Entry, index: usize) -> Option<Vec<u8>> {
    STANDARD
        .decode(entry.value.as_ref()?.split(' ').nth(index)?)
        .ok()
}

fn ring_state_in(entry: &Entry) -> Option<RingState> {
    decode_ring_state(&part_of(entry, 0)?).ok()
}

/// Returns `ring_state` with the change of an entry, if that begins at their current ring.
fn chosen_in(entry: &Entry, ring_state: &RingState) -> Option<RingState> {
    let chosen = ring_state_in(entry)?;
    (chosen.cluster_id == ring_state.cluster_id && chosen.current == ring_state.current)
        .then_some(chosen)
}
