//! Creates keyspaces that must be empty at first: linearizable ones, those with a maximum TTL, and
//! last-writer-wins ones under a name that clients can use already.
//!
//! 1. The catalog has the keyspace as pending, so each member that knows it refuses requests.
//! 2. Each member searches its store at once, so that a keyspace in use is not blocked for long.
//!    It then reports the keyspace as *refused*.
//! 3. When all members have, each searches again, and reports the keyspace as *empty*.
//! 4. When all members have, the one with the lowest id opens the keyspace.
//!
//! A member that finds a key withdraws the creation. [`Participants`] says which members are
//! skipped because they are away. What only they have becomes the *late keys* of the keyspace,
//! which are set aside: clients cannot see them.
//!
//! A keyspace is *pending* while it is being created. An *incarnation* is one numbered life of a
//! keyspace, whose data is apart from that of the others.
//!
//! Invariant: a keyspace opens without keys. The second search begins after all members refuse
//! writes; if a member is skipped, the keyspace opens in an incarnation that has never had a write.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::pin::pin;
use std::time::Duration;

use dynamokv_api::KeyspaceSettings;
use dynamokv_coordinator::Membership;
use dynamokv_handoff::Backoff;
use dynamokv_ring::NodeId;
use dynamokv_storage::{Keyspace, visible_values};
use futures_util::future::join_all;

use crate::Error;
use crate::base::keyspaces::Defined;
use crate::base::peer_request::{PeerRequest, peer_request};
use crate::base::workers::{Ended, Worker};
use crate::base::{Base, own_records};
use crate::cluster::catalog::{Entry, Next, Proposer, reachable};
use crate::cluster::settings::keyspace_entry::KeyspaceEntry;
use crate::cluster::settings::participants::{Missing, Participants};
use crate::cluster::settings::{COMMAND_WAIT, CreationProgress, Creations, Metadata};
use crate::local::ticks;
use crate::registers::{Registers, catch_up, founding};

/// The first pause between two looks at the other members. It doubles up to the gossip interval.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// The number of looks after which a creation counts as slow: about a second.
const LOOKS_BEFORE_PROBES: u32 = 9;

/// Takes part in creations for as long as the node runs.
pub(crate) async fn run(
    base: &Base,
    metadata: &Metadata,
    registers: &Registers,
    worker: &Worker,
) -> Ended {
    let pauses = Backoff {
        min: PAUSE_MIN,
        max: base.config.gossip_interval(),
    };
    let mut looks = 1;

    loop {
        if !base.keyspaces.has_pending() {
            *metadata.creations.lock() = Default::default();
            // With nothing to create, the pause is the longest one.
            looks = u32::MAX;
        } else if metadata.catalog.exists() {
            step(base, metadata, registers, worker).await?;

            // A member that answers, but cannot take its steps, is skipped only if it fails a
            // probe. Suspecting the members makes this node probe them.
            if looks >= LOOKS_BEFORE_PROBES {
                for node in reachable(base) {
                    base.cluster.suspect(node);
                }
            }
        }

        let _idle = worker.resting();
        let due = ticks::due(pauses.after(looks));
        looks = match tokio::time::timeout_at(due, metadata.create_now.notified()).await {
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

    let mut members = ask_others(base, &Participants::now(base)).await;
    members.insert(base.me, own.clone());

    // The second search.
    let participants = Participants::now(base);
    let mut due = Vec::new();
    for &defined in &pending {
        let unaware = missing(&participants, &members, defined, Report::Refused);
        if unaware.awaited.is_empty() && !Report::Empty.is_in(&own, defined) {
            due.push(defined);
            if unaware.skips_any {
                own.skipping
                    .insert(defined.keyspace.to_string(), defined.version);
            }
        }
    }

    let is_linearizable = |defined: &&Defined| defined.settings.is_some_and(|it| it.linearizable);
    if due.iter().any(is_linearizable)
        && !prepare_votes(registers, &participants, &members, worker).await
    {
        due.retain(|defined| !is_linearizable(defined));
    }
    own.empty.extend(search(base, metadata, due, worker).await?);
    metadata.creations.lock().own = own.clone();
    members.insert(base.me, own.clone());

    // Open the keyspaces that wait for no member.
    let mut waits_for = BTreeMap::new();
    for defined in pending {
        let mut absent = missing(&participants, &members, defined, Report::Refused);
        if absent.awaited.is_empty() {
            absent = missing(&participants, &members, defined, Report::Empty);
        }

        if absent.awaited.is_empty() && leads(base, &participants) {
            // A member that has returned meanwhile may have handed keys to one that has searched.
            let has_skipped = |theirs| Report::Skipping.is_in(theirs, defined);
            let outcome = Outcome::Opened {
                in_next_incarnation: absent.skips_any || members.values().any(has_skipped),
            };
            finish(base, metadata, defined, outcome, worker).await;
        }
        waits_for.insert(defined.keyspace.to_string(), absent.awaited);
    }

    *metadata.creations.lock() = CreationProgress { own, waits_for };
    Ok(())
}

/// Returns whether this node votes on all linearizable keys on which it can. Otherwise the new
/// keyspace might not survive the loss of one node in its first moments.
async fn prepare_votes(
    registers: &Registers,
    participants: &Participants,
    reports: &BTreeMap<NodeId, Creations>,
    worker: &Worker,
) -> bool {
    if participants.is_full() {
        return catch_up::unusable(registers, &registers.cluster.view()).is_empty();
    }

    // The usual catch-up may need the member that is away, so it is not awaited. For the first
    // linearizable keyspace, `founding` makes this node a voter with those that have answered.
    let founded = founding::run(registers, reports.keys().copied().collect()).await;
    founded.inspect_err(|error| worker.note(error)).is_ok()
}

/// Returns whether it is for this node to open keyspaces. If two do, the catalog takes the first.
fn leads(base: &Base, participants: &Participants) -> bool {
    let view = base.cluster.view();
    let removals = base.cluster.gossip().with(|gossip| gossip.removals());
    let mut staying = participants.present.difference(&removals);
    staying.find(|node| view.current.contains(**node)) == Some(&base.me)
}

/// What a member reports of a pending keyspace after its first and its second search.
#[derive(Clone, Copy)]
enum Report {
    Refused,
    Empty,
    /// Its second search has not waited for all members.
    Skipping,
}

impl Report {
    /// Returns whether a member has made this report. One on an earlier entry of the keyspace does
    /// not count, since keys may have been written in between.
    fn is_in(self, creations: &Creations, defined: &Defined) -> bool {
        let versions = match self {
            Self::Refused => &creations.refused,
            Self::Empty => &creations.empty,
            Self::Skipping => &creations.skipping,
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

/// Returns the members that have not made a report.
fn missing(
    participants: &Participants,
    reports: &BTreeMap<NodeId, Creations>,
    defined: &Defined,
    report: Report,
) -> Missing {
    participants.missing(|node| {
        reports
            .get(&node)
            .is_some_and(|theirs| report.is_in(theirs, defined))
    })
}

peer_request! {
    /// Asks how far a member is with the new keyspaces.
    3: ReportCreations(() as message) -> Creations
}

/// Returns the reports of the other members that answer. One that is skipped is not asked, since each
/// step would wait for its timeout.
async fn ask_others(base: &Base, participants: &Participants) -> BTreeMap<NodeId, Creations> {
    let others = reachable(base)
        .into_iter()
        .filter(|node| *node != base.me && !participants.skips(*node));
    let slow = Duration::from_millis(base.config.slow_ms);

    let ask = |node| async move {
        let mut asked = pin!(ReportCreations(()).ask(base, node, COMMAND_WAIT / 2));
        let prompt = tokio::time::timeout(slow, &mut asked).await;
        if !matches!(prompt, Ok(Ok(_))) {
            // Gossip needs seconds to notice a frozen member, and never notices one that only gossips.
            base.cluster.suspect(node);
        }

        let answer = match prompt {
            Ok(answer) => answer,
            Err(_) => asked.await,
        };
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
            // A name that has data is then created as an ordinary keyspace, if it is unknown.
            base.keyspaces.note_data(&defined.keyspace);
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

                // A keyspace that has replaced another is in an incarnation without writes already.
                let in_next_incarnation = in_next_incarnation && !defined.keeps_late_keys;
                let incarnation = entry.rank + u64::from(in_next_incarnation);
                let keeps_late_keys = defined.keeps_late_keys || in_next_incarnation;
                let opened = KeyspaceEntry {
                    settings,
                    has_local_writes: defined.has_local_writes,
                    keeps_late_keys,
                };
                Next {
                    rank: incarnation,
                    value: Some(opened.to_string()),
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
/// ended. Unless the keyspace is linearizable, a tombstone counts too: it may cover a value that
/// does not fit the new settings.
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

    own_records::walk(base, |record| {
        let keyspace = record.key.keyspace();
        if keyspaces.contains(keyspace)
            && (!base.keyspaces.get(keyspace).linearizable
                || !visible_values(&record.state).is_empty())
        {
            found.insert(keyspace.clone());
        }

        match found == keyspaces {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    })
    .await?;
    Ok(found)
}
