//! Creates keyspaces that must be empty at first: linearizable ones, and those with a longest ttl.
//!
//! While one is pending, each member refuses requests for it and looks for its keys. A member that
//! finds one withdraws the creation. The keyspace opens when all members have found none.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use dynamokv_coordinator::Membership;
use dynamokv_gossip::{ClusterFacts, KeyspaceSettings, Status};
use dynamokv_handoff::Backoff;
use dynamokv_ring::{NodeId, TokenRange};
use dynamokv_storage::{Keyspace, visible_values};
use futures_util::future::join_all;

use crate::Error;
use crate::base::Base;
use crate::base::keyspaces::Defined;
use crate::base::workers::{Ended, Worker};
use crate::cluster::catalog::{Creations, Entry, Proposer, Question, reachable};
use crate::cluster::settings::{Metadata, ORDER_WAIT};
use crate::registers::{Registers, catch_up};

/// Records read in one step.
const STEP_RECORDS: usize = 512;
/// The first pause between two looks at the other members. It doubles up to the gossip interval.
const PAUSE_MIN: Duration = Duration::from_millis(5);

/// Takes part in creations for as long as the node runs.
pub(crate) async fn run(
    base: &Base,
    metadata: &Metadata,
    registers: &Registers,
    worker: &Worker,
) -> Ended {
    let mut searched = None;
    let pauses = Backoff {
        min: PAUSE_MIN,
        max: base.config.gossip_interval(),
    };
    let mut looks = 1;

    loop {
        if !base.keyspaces.has_pending() {
            *metadata.creations.lock() = Default::default();
            looks = u32::MAX;
        } else if metadata.catalog.is_on() {
            step(base, metadata, registers, worker).await?;
        } else {
            super::gossiped_creation::step(base, metadata, registers, &mut searched).await?;
        }

        let _idle = worker.resting();
        let pause = pauses.after(looks);
        looks = match tokio::time::timeout(pause, metadata.create_now.notified()).await {
            Ok(()) => 1,
            Err(_) => looks.saturating_add(1),
        };
    }
}

/// The store is searched at once, so that a keyspace in use is not blocked for long, and again when
/// all members refuse writes to it.
async fn step(
    base: &Base,
    metadata: &Metadata,
    registers: &Registers,
    worker: &Worker,
) -> Result<(), Error> {
    let table = base.keyspaces.table();
    let defined = table.by_name.values().map(AsRef::as_ref);
    let mut pending: Vec<&Defined> = defined
        .filter(|defined| defined.settings.is_some_and(|settings| settings.pending))
        .collect();
    pending.sort_by_key(|defined| &defined.keyspace);
    let has = |list: &BTreeMap<String, u64>, defined: &Defined| {
        list.get(defined.keyspace.as_str()) == Some(&defined.version)
    };
    let mut own = metadata.creations.lock().0.clone();

    let new = pending
        .iter()
        .copied()
        .filter(|defined| !has(&own.refused, defined));
    let refused = search(base, metadata, new.collect(), worker).await?;
    own.refused.extend(refused);
    metadata.creations.lock().0 = own.clone();

    let mut members = ask_others(base).await;
    let waits_for = |members: &BTreeMap<NodeId, Creations>,
                     defined: &Defined,
                     list: fn(&Creations) -> &BTreeMap<String, u64>| {
        missing(base, defined, |node| {
            members
                .get(&node)
                .is_some_and(|theirs| has(list(theirs), defined))
        })
    };
    members.insert(base.me, own.clone());
    // Voters come first, so that the new keyspace survives the loss of a node from its first moment.
    if catch_up::unusable(registers, &base.cluster.view()).is_empty() {
        let due = pending.iter().copied().filter(|defined| {
            !has(&own.empty, defined)
                && waits_for(&members, defined, |theirs| &theirs.refused)
                    .awaited
                    .is_empty()
        });
        let empty = search(base, metadata, due.collect(), worker).await?;
        own.empty.extend(empty);
        members.insert(base.me, own.clone());
    }

    let mut waiting = BTreeMap::new();
    let leads = base.cluster.gossip().with(|gossip| gossip.is_proposer());
    for defined in pending {
        let mut missing = waits_for(&members, defined, |theirs| &theirs.refused);
        if missing.awaited.is_empty() {
            missing = waits_for(&members, defined, |theirs| &theirs.empty);
        }
        if leads && missing.awaited.is_empty() {
            let mut opened = defined.settings.unwrap_or_default();
            opened.pending = false;
            finish(
                base,
                metadata,
                defined,
                Some((opened, missing.skips_any)),
                worker,
            )
            .await;
        }
        waiting.insert(defined.keyspace.to_string(), missing.awaited);
    }
    *metadata.creations.lock() = (own, waiting);
    Ok(())
}

/// The members that have not taken a step of a creation.
struct Missing {
    awaited: Vec<NodeId>,
    /// Whether there are others. The keyspace then opens in its next incarnation, so that what only
    /// they have is discarded.
    skips_any: bool,
}

/// A name that was dropped or cleared must be usable while a member is down. Fewer than W can have no
/// usual write alone, so they are not waited for.
fn missing(base: &Base, defined: &Defined, is_done: impl Fn(NodeId) -> bool) -> Missing {
    let live = reachable(base);
    let mut missing = base.cluster.gossip().with(|gossip| {
        let mut members = gossip.facts().map(ClusterFacts::needed).unwrap_or_default();
        // These may still deliver data.
        let leaving = gossip
            .members()
            .filter(|state| state.profile.status == Status::Leaving);
        members.extend(leaving.map(|state| state.id).filter(|id| live.contains(id)));
        members
    });
    missing.retain(|node| !is_done(*node));
    let down = missing.difference(&live).count();
    let skips_any =
        defined.keyspace.incarnation() > 0 && (1..base.write_quorum().get()).contains(&down);
    missing.retain(|node| !skips_any || live.contains(node));
    let awaited = missing.into_iter().collect();
    Missing { awaited, skips_any }
}

async fn ask_others(base: &Base) -> BTreeMap<NodeId, Creations> {
    let others = reachable(base).into_iter().filter(|node| *node != base.me);
    let ask = |node| async move {
        Some((
            node,
            Question::Creations(())
                .ask(base, node, ORDER_WAIT / 2)
                .await
                .ok()?,
        ))
    };
    join_all(others.map(ask))
        .await
        .into_iter()
        .flatten()
        .collect()
}

/// Withdraws the creations of which this node has keys, and returns the others with their versions.
async fn search(
    base: &Base,
    metadata: &Metadata,
    pending: Vec<&Defined>,
    worker: &Worker,
) -> Result<Vec<(String, u64)>, Error> {
    let keyspaces = pending
        .iter()
        .map(|defined| defined.keyspace.clone())
        .collect();
    let used = in_use(base, &keyspaces).await?;
    let mut empty = Vec::new();
    for defined in pending {
        if used.contains(&defined.keyspace) {
            tracing::warn!(keyspace = %defined.keyspace, "keyspace not created: it has keys");
            finish(base, metadata, defined, None, worker).await;
        } else {
            empty.push((defined.keyspace.to_string(), defined.version));
        }
    }
    Ok(empty)
}

/// Withdraws a creation, or opens the keyspace with its settings and perhaps in its next incarnation.
/// Does nothing if another order has come in between.
async fn finish(
    base: &Base,
    metadata: &Metadata,
    defined: &Defined,
    opened: Option<(KeyspaceSettings, bool)>,
    worker: &Worker,
) {
    let name = KeyspaceSettings::name_of(defined.keyspace.as_str());
    let next = |entry: &Entry| {
        let next = opened.map_or((entry.rank, None), |(settings, is_next)| {
            (entry.rank + u64::from(is_next), Some(settings.to_string()))
        });
        Ok((entry.version == defined.version).then_some(next))
    };
    let mut order = Proposer::new(base, &metadata.catalog, ORDER_WAIT);
    let finished = async {
        order.decide(&name, next).await?;
        order.confirm(&name, |_, _| true).await
    };
    if let Err(error) = finished.await {
        worker.note(error);
    }
}

/// Returns those of the keyspaces of which this node has a value, once earlier operations have ended.
/// With a longest ttl a tombstone counts too: it may cover a value that never expires. O(data).
pub(super) async fn in_use(
    base: &Base,
    keyspaces: &BTreeSet<Keyspace>,
) -> Result<BTreeSet<Keyspace>, Error> {
    let mut found = BTreeSet::new();
    if keyspaces.is_empty() {
        return Ok(found);
    }
    base.coordinator
        .drain()
        .ended_before(base.cluster.refresh())
        .await;
    let mut rest = Some(TokenRange::ALL);
    while let Some(range) = rest.take().filter(|_| found != *keyspaces) {
        let mut read = 0;
        base.store.snapshot().walk(range, |record| {
            let first = record.key.token();
            let keyspace = record.key.keyspace();
            read += 1;
            if read > STEP_RECORDS && first > range.first {
                rest = Some(TokenRange { first, ..range });
                return ControlFlow::Break(());
            }
            if keyspaces.contains(keyspace)
                && (!base.keyspaces.get(keyspace).linearizable
                    || !visible_values(&record.state).is_empty())
            {
                found.insert(keyspace.clone());
            }
            ControlFlow::Continue(())
        })?;
        tokio::task::yield_now().await;
    }
    Ok(found)
}
