//! Creates keyspaces that must be empty at first: linearizable ones, and those with a longest ttl.
//!
//! 1. The catalog has the keyspace as pending, so each member that knows it refuses requests.
//! 2. Each member searches its store at once, so that a keyspace in use is not blocked for long.
//!    It then reports the keyspace as *refused*.
//! 3. When all members have, each searches again, and reports the keyspace as *empty*.
//! 4. When all members have, the one that proposes membership changes opens the keyspace.
//!
//! A member that finds a key withdraws the creation.
//!
//! Invariant: a keyspace opens without keys. The second search begins after all members refuse
//! writes; if a member is skipped, the keyspace opens in an incarnation that has never had a write.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use dynamokv_coordinator::{Membership, View};
use dynamokv_gossip::{ClusterFacts, KeyspaceSettings, Status};
use dynamokv_handoff::Backoff;
use dynamokv_ring::{NodeId, TokenRange};
use dynamokv_storage::{Keyspace, visible_values};
use futures_util::future::join_all;

use crate::Error;
use crate::base::Base;
use crate::base::keyspaces::Defined;
use crate::base::workers::{Ended, Worker};
use crate::cluster::catalog::{Creations, Entry, Next, Proposer, Question, reachable};
use crate::cluster::settings::{COMMAND_WAIT, CreationProgress, Metadata};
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
        } else {
            let gossiped = metadata.gossiped(base);
            let in_use = |keyspaces| in_use(base, keyspaces);
            let is_voter = |view: &View| catch_up::behind(registers, view).is_empty();
            if !gossiped
                .step_creations(&mut searched, in_use, is_voter)
                .await?
            {
                step(base, metadata, registers, worker).await?;
            }
        }

        let _idle = worker.resting();
        let pause = pauses.after(looks);
        looks = match tokio::time::timeout(pause, metadata.create_now.notified()).await {
            Ok(()) => 1,
            Err(_) => looks.saturating_add(1),
        };
    }
}

/// Takes the steps that are due for all pending keyspaces.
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

    // The first search.
    let mut own = metadata.creations.lock().own.clone();
    let mut new = pending.clone();
    new.retain(|defined| !Report::Refused.is_in(&own, defined));
    own.refused
        .extend(search(base, metadata, new, worker).await?);
    metadata.creations.lock().own = own.clone();

    let mut members = ask_others(base).await;
    members.insert(base.me, own.clone());

    // The second search waits until this node votes on all its linearizable keys. Otherwise the new
    // keyspace might not survive the loss of one node in its first moments.
    if catch_up::unusable(registers, &base.cluster.view()).is_empty() {
        let mut due = pending.clone();
        due.retain(|defined| {
            !Report::Empty.is_in(&own, defined)
                && missing(base, &members, defined, Report::Refused)
                    .awaited
                    .is_empty()
        });
        own.empty.extend(search(base, metadata, due, worker).await?);
        members.insert(base.me, own.clone());
    }

    // Open the keyspaces that wait for no member.
    let mut waits_for = BTreeMap::new();
    let leads = base.cluster.gossip().with(|gossip| gossip.is_proposer());
    for defined in pending {
        let mut absent = missing(base, &members, defined, Report::Refused);
        if absent.awaited.is_empty() {
            absent = missing(base, &members, defined, Report::Empty);
        }

        if leads && absent.awaited.is_empty() {
            let outcome = Outcome::Opened {
                in_next_incarnation: absent.skips_any,
            };
            finish(base, metadata, defined, outcome, worker).await;
        }
        waits_for.insert(defined.keyspace.to_string(), absent.awaited);
    }

    *metadata.creations.lock() = CreationProgress { own, waits_for };
    Ok(())
}

/// What a member reports of a pending keyspace after its first and its second search.
#[derive(Clone, Copy)]
enum Report {
    Refused,
    Empty,
}

impl Report {
    /// Returns whether a member has made this report. One on an earlier entry of the keyspace does
    /// not count, since keys may have been written in between.
    fn is_in(self, creations: &Creations, defined: &Defined) -> bool {
        let versions = match self {
            Self::Refused => &creations.refused,
            Self::Empty => &creations.empty,
        };
        versions.get(defined.keyspace.as_str()) == Some(&defined.version)
    }
}

/// How a creation ends.
#[derive(Clone, Copy)]
enum Outcome {
    Withdrawn,
    Opened { in_next_incarnation: bool },
}

/// The members that have not made a report.
struct Missing {
    awaited: Vec<NodeId>,
    /// Whether further members are missing, but not awaited. The keyspace then opens in its next
    /// incarnation, which discards the keys that only they have.
    skips_any: bool,
}

fn missing(
    base: &Base,
    reports: &BTreeMap<NodeId, Creations>,
    defined: &Defined,
    report: Report,
) -> Missing {
    let live = reachable(base);
    let mut missing = base.cluster.gossip().with(|gossip| {
        let mut members = gossip.facts().map(ClusterFacts::needed).unwrap_or_default();
        // A node that has left the ring may still deliver keys of the keyspace.
        let leaving = gossip
            .members()
            .filter(|state| state.profile.status == Status::Leaving);
        members.extend(leaving.map(|state| state.id).filter(|id| live.contains(id)));
        members
    });
    missing.retain(|node| {
        !reports
            .get(node)
            .is_some_and(|theirs| report.is_in(theirs, defined))
    });

    // A name that was dropped or cleared must be usable again while a member is down. Fewer than W
    // members can be skipped: a write with W copies has one on another member, which finds it.
    let down = missing.difference(&live).count();
    let skips_any =
        defined.keyspace.incarnation() > 0 && (1..base.write_quorum().get()).contains(&down);
    missing.retain(|node| !skips_any || live.contains(node));

    let awaited = missing.into_iter().collect();
    Missing { awaited, skips_any }
}

/// Returns the reports of the other members that answer.
async fn ask_others(base: &Base) -> BTreeMap<NodeId, Creations> {
    let others = reachable(base).into_iter().filter(|node| *node != base.me);
    let ask = |node| async move {
        let answer = Question::Creations(())
            .ask(base, node, COMMAND_WAIT / 2)
            .await;
        Some((node, answer.ok()?))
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
) -> Result<BTreeMap<String, u64>, Error> {
    let keyspaces = pending
        .iter()
        .map(|defined| defined.keyspace.clone())
        .collect();
    let used = in_use(base, keyspaces).await?;

    let mut empty = BTreeMap::new();
    for defined in pending {
        if used.contains(&defined.keyspace) {
            tracing::warn!(keyspace = %defined.keyspace, "keyspace not created: it has keys");
            finish(base, metadata, defined, Outcome::Withdrawn, worker).await;
        } else {
            empty.insert(defined.keyspace.to_string(), defined.version);
        }
    }
    Ok(empty)
}

/// Ends a creation, unless another command has changed the keyspace meanwhile.
async fn finish(
    base: &Base,
    metadata: &Metadata,
    defined: &Defined,
    outcome: Outcome,
    worker: &Worker,
) {
    let name = KeyspaceSettings::name_of(defined.keyspace.as_str());
    let next = |entry: &Entry| {
        let next = match outcome {
            Outcome::Withdrawn => Next {
                rank: entry.rank,
                value: None,
            },
            Outcome::Opened {
                in_next_incarnation,
            } => {
                let mut settings = defined.settings.unwrap_or_default();
                settings.pending = false;
                let incarnation = entry.rank + u64::from(in_next_incarnation);
                Next {
                    rank: incarnation,
                    value: Some(settings.to_string()),
                }
            }
        };
        Ok((entry.version == defined.version).then_some(next))
    };

    let mut proposer = Proposer::new(base, &metadata.catalog, COMMAND_WAIT);
    let finished = async {
        proposer.decide(&name, next).await?;
        proposer.confirm(&name, |_, _| true).await
    };
    if let Err(error) = finished.await {
        worker.note(error);
    }
}

/// Returns those of the keyspaces of which this node has a value, once earlier operations have
/// ended. With a longest ttl a tombstone counts too: it may cover a value that never expires.
/// O(data).
async fn in_use(base: &Base, keyspaces: BTreeSet<Keyspace>) -> Result<BTreeSet<Keyspace>, Error> {
    let mut found = BTreeSet::new();
    if keyspaces.is_empty() {
        return Ok(found);
    }

    // A write that was admitted before the keyspace became pending may still store its value.
    base.coordinator
        .drain()
        .ended_before(base.cluster.refresh())
        .await;

    // Walk in steps, which end between two tokens, so that other tasks run meanwhile.
    let mut rest = Some(TokenRange::ALL);
    while let Some(range) = rest.take().filter(|_| found != keyspaces) {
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
