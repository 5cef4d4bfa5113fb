//! Whether the cluster is at rest, and how it stands then.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use dynamokv::Parts;
use dynamokv::coordinator::View;
use dynamokv::gossip::WaitReason;
use dynamokv::ring::{NodeId, Token, TokenRange};
use dynamokv::storage::{ObjectKey, State, StateHash};
use tokio::runtime::Handle;

use crate::end::{End, NodeEnd};
use crate::history::Key;
use crate::record::Record;
use crate::run::COPIES;
use crate::world::World;
use crate::{dead_ends, last_writer};

impl World {
    /// As [`at_rest`], of the nodes of this world.
    ///
    /// # Errors
    /// As those of [`at_rest`].
    pub fn at_rest(&self) -> Result<(), Vec<String>> {
        self.with_nodes(|nodes| at_rest(&self.occupied(), nodes, |_| None))
    }

    /// As [`end_state`], of the nodes of this world.
    pub fn end_state(&self) -> End {
        self.with_nodes(|nodes| end_state(self, nodes))
    }

    fn with_nodes<R>(&self, look: impl FnOnce(&[(usize, &Parts)]) -> R) -> R {
        let running: Vec<(usize, Arc<Parts>)> = (0..self.places())
            .filter_map(|place| Some((place, self.parts(place)?)))
            .collect();
        let nodes: Vec<(usize, &Parts)> = running
            .iter()
            .map(|(place, parts)| (*place, parts.as_ref()))
            .collect();
        look(&nodes)
    }
}

/// Checks that the cluster is at rest: a node runs at each of these places, all agree on the ring,
/// and all copies are equal. No operation, hint or requested change is left.
///
/// `runtime_of` returns the runtime of a place, unless that is the caller's. Outside of its runtime
/// a node would read the real time, and take it for a leap of its clock.
///
/// # Errors
/// What is not at rest, one line each.
pub fn at_rest(
    places: &[usize],
    nodes: &[(usize, &Parts)],
    runtime_of: impl Fn(usize) -> Option<Handle>,
) -> Result<(), Vec<String>> {
    let mut restless: Vec<String> = places
        .iter()
        .filter(|place| nodes.iter().all(|(up, _)| up != *place))
        .map(|place| format!("n{place} is down"))
        .collect();
    let Some((_, first)) = nodes.first() else {
        return Err(restless);
    };
    let agreed = first.view();
    let known = known(first);

    for (place, parts) in nodes {
        let runtime = runtime_of(*place);
        let _entered = runtime.as_ref().map(Handle::enter);
        let view = parts.view();
        if self::known(parts) != known {
            restless.push(format!("n{place} knows other members, or less of them"));
        }
        if view.fence != agreed.fence || view.next.is_some() {
            restless.push(format!("n{place} sees another ring, or an open change"));
        }

        let pending = parts.gossip().with(|gossip| gossip.pending());
        // All existing nodes run, so a candidate that is down has lost its disk before it was
        // admitted.
        if let Some(pending) = pending
            .iter()
            .find(|pending| pending.waits_for != Some(WaitReason::Down))
        {
            restless.push(format!("n{place} sees {pending:?}"));
        }
        if parts
            .settled_catalog()
            .is_none_or(|own| Some(own) != first.settled_catalog())
        {
            restless.push(format!("n{place} has another catalog, or an unsettled one"));
        }

        if parts.store().engine().failure().is_some() {
            restless.push(format!("n{place} must open its storage engine again"));
        }
        if !parts.is_ready() {
            restless.push(format!("n{place} is no member, or not accepted yet"));
        }
        let refilled = |partition| !view.current.owns(parts.id(), partition);
        if !view.forgotten.iter().copied().all(refilled) {
            restless.push(format!("n{place} has not all of its data again"));
        }
        let damage = parts
            .store()
            .walk_registers([TokenRange::ALL], None, |_, _| ControlFlow::Continue(()));
        if parts.partitions_without_vote() > 0 || !matches!(damage, Ok(None)) {
            restless.push(format!("n{place} has not all of its registers again"));
        }

        let incomplete = parts.store().incomplete_keys().len();
        if incomplete > 0 {
            restless.push(format!("n{place} may lack writes to {incomplete} keys"));
        }
        if parts.operations() > 0 {
            restless.push(format!("n{place} coordinates {}", parts.operations()));
        }
        let hints = parts.hints().unwrap_or(u64::MAX);
        if hints > 0 {
            restless.push(format!("n{place} holds {hints} hints"));
        }

        let live = view.live.len();
        if live != places.len() {
            restless.push(format!("n{place} sees {live} live nodes"));
        }
    }

    if restless.is_empty() {
        restless.extend(differences(nodes, &agreed));
    }
    if restless.is_empty() {
        Ok(())
    } else {
        Err(restless)
    }
}

/// Returns the generation and version of each member, and the nodes that left.
fn known(parts: &Parts) -> (BTreeMap<NodeId, (u64, u64)>, Vec<NodeId>) {
    let seen = parts.gossip().with(|gossip| gossip.snapshot());
    let members = seen.members.into_iter();
    let states = members.map(|(id, seen)| (id, (seen.state.generation, seen.state.version)));
    (states.collect(), seen.left)
}

/// How the cluster of these nodes stands, as to the keys that were written.
pub fn end_state(record: &Record, nodes: &[(usize, &Parts)]) -> End {
    let keys: Vec<Key> = record.history(|history| history.keys().collect());
    let kept = nodes
        .iter()
        .map(|(_, parts)| parts.view().current.replication_factor());
    let most = record.counts().get(COPIES).copied().unwrap_or_default();
    let mut end = End {
        replicas: kept.max().unwrap_or(record.plan().replicas),
        replicas_max: most as usize,
        ..End::default()
    };

    for (_, parts) in nodes {
        let view = parts.view();
        let (copies, damaged) = copies(parts);
        for key in &keys {
            if let Ok(object) = key.object_key() {
                let owners = view.current.owners(object.token());
                end.owners
                    .insert(*key, owners.iter().copied().collect::<BTreeSet<_>>());
            }
        }
        let node = NodeEnd {
            copies: copies
                .into_iter()
                .filter_map(|(object, state)| Some((Key::of(&object)?, state)))
                .collect(),
            hints: parts.hints().unwrap_or(u64::MAX),
            operations: parts.operations(),
            damaged,
            seen: parts.gossip().with(|gossip| gossip.snapshot()),
        };
        end.nodes.insert(parts.id(), node);
    }
    end
}

/// Lists the keys whose owners differ, copies outside of the owners, and unreadable records.
fn differences(nodes: &[(usize, &Parts)], view: &View) -> Vec<String> {
    let mut found: BTreeMap<ObjectKey, Vec<(usize, bool, StateHash)>> = BTreeMap::new();
    let mut owned: BTreeMap<ObjectKey, usize> = BTreeMap::new();
    let mut unreadable = Vec::new();

    for (place, parts) in nodes {
        let (copies, damaged) = copies(parts);
        if damaged > 0 {
            unreadable.push(format!("n{place} has {damaged} damaged records"));
        }
        for (key, state) in copies {
            // Other keys expire or are dropped, at different moments on each owner.
            let is_compared = Key::of(&key).is_some()
                || key.sort().is_some()
                || key.keyspace().as_str() == last_writer::KEYSPACE
                || key.keyspace().as_str() == dead_ends::KEYSPACE;
            if !is_compared {
                continue;
            }
            let owners = view.current.owners(key.token());
            owned.insert(key.clone(), owners.len());
            let owns = owners.contains(&parts.id());
            let hash = StateHash::of(&key, &state);
            found.entry(key).or_default().push((*place, owns, hash));
        }
    }

    let different = found
        .into_iter()
        .filter(|(key, copies)| {
            let equal = copies.windows(2).all(|pair| pair[0].2 == pair[1].2);
            let all_own = copies.iter().all(|(_, owns, _)| *owns);
            !(equal && all_own && owned.get(key) == Some(&copies.len()))
        })
        .map(|(key, copies)| {
            let copies: Vec<String> = copies
                .iter()
                .map(|(place, owns, hash)| {
                    let stray = if *owns { "" } else { " (not its own)" };
                    format!("n{place}{stray} {hash}")
                })
                .collect();
            format!("{key} differs: {}", copies.join(", "))
        });
    unreadable.into_iter().chain(different).collect()
}

/// Returns the keys of all records of a node.
pub(crate) fn stored_keys(parts: &Parts) -> Vec<ObjectKey> {
    let (copies, _) = copies(parts);
    copies.into_iter().map(|(key, _)| key).collect()
}

/// All copies of a node, and how many records it could not read.
fn copies(parts: &Parts) -> (Vec<(ObjectKey, State)>, u64) {
    let everything = TokenRange {
        first: Token(0),
        last: Token(u64::MAX),
    };
    let mut copies = Vec::new();
    let mut damaged = 0;
    let mut after = None;
    loop {
        let page = parts
            .store()
            .scan(everything, after.as_ref(), PAGE_ITEMS, usize::MAX);
        let Ok(page) = page else {
            return (copies, damaged + 1);
        };
        damaged += page.damaged.len() as u64;
        copies.extend(page.entries);
        after = page.next;
        if after.is_none() {
            return (copies, damaged);
        }
    }
}

const PAGE_ITEMS: usize = 1_000;
