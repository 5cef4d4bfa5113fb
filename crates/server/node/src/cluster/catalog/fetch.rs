//! Keeps this node's copy of the catalog up to date. Once a gossip interval, the worker:
//!
//! 1. Deletes the entries that have expired.
//! 2. Catches up, if this node is a learner (a member that may lack votes): it fetches the records
//!    of all other nodes. Once these nodes intersect every majority, it becomes a voter.
//! 3. Runs anti-entropy: each node gossips a digest of its records. For each unknown digest, this
//!    node fetches the buckets that differ.
//! 4. Finishes the Paxos attempts that their proposer has abandoned.
//!
//! Invariant: a learner becomes a voter only with every promise and proposal that a majority has
//! granted, as far as any member still has them.
//!
//! A *bucket* is a group of records, chosen by the hash of their names (see `table`). A node's
//! *generation* counts its starts. A *fence* tells how far the sender of a request is with
//! membership changes, and has a *lag* until that sender reads from the next ring.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dynamokv_coordinator::{Membership, ReplicaError};
use dynamokv_gossip::Gossip;
use dynamokv_ring::NodeId;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::message::{FetchCatalog, VoterState};
use super::quorum::{Answers, Members};
use super::{Ballot, Catalog, Proposer, reachable, voter_state};
use crate::base::Base;
use crate::base::peer_request::PeerRequest;
use crate::base::workers::{Ended, Worker};

/// Gossip key of the digest of a node's records.
const KEY_DIGEST: &str = "catalog";
/// Longest wait for a page.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which an undecided ballot counts as abandoned by its proposer.
const INTERRUPTED_AFTER: Duration = Duration::from_secs(2);
/// Entries are forgotten at whole hours, so that the members rarely differ by them.
const FORGET_EVERY_S: u64 = 3_600;

/// A ballot that was promised, but has led to no confirmed entry yet.
struct OpenBallot {
    ballot: Ballot,
    /// When this node first saw it.
    since: Instant,
}

/// The state of a node when it sent the first page of a fetch.
struct Source {
    voter_state: VoterState,
    /// The digest of all its records.
    digest: u64,
}

/// Runs for as long as the node does.
pub(crate) async fn run(base: &Base, catalog: &Catalog, worker: &Worker) -> Ended {
    let mut changes = base.cluster.changes();
    // Digests of the copies that are merged into this one, and need not be fetched again.
    let mut included = BTreeSet::new();
    let mut open_ballots = BTreeMap::new();

    loop {
        if catalog.exists() {
            // Entries expire only by a time that most clocks of the cluster confirm.
            if let Some(now_ms) = base.clock.confirmed_ms() {
                catalog.forget(now_ms / 1_000 / FORGET_EVERY_S * FORGET_EVERY_S);
            }

            if !catalog.state.lock().is_voter {
                catch_up(base, catalog).await;
            }
            fetch_differences(base, catalog, &mut included, worker).await;

            // Gossip the digest, so that the other members fetch what only this node has.
            catalog.sync().await?;
            let digest = format!("{:016x}", catalog.state.lock().table.digest());
            base.cluster
                .gossip()
                .with(|gossip| gossip.set_kv(KEY_DIGEST, digest))?;

            complete_interrupted(base, catalog, &mut open_ballots, worker).await;
        }

        worker
            .rest_until(changes.changed(), base.config.gossip_interval())
            .await;
    }
}

/// Fetches from all nodes that can be reached. Returns whether this node now has, durably, all that
/// a majority has accepted or confirmed. It is then a voter, unless it was demoted meanwhile.
pub(crate) async fn catch_up(base: &Base, catalog: &Catalog) -> bool {
    if !catalog.exists() {
        return false;
    }

    let cluster = &base.cluster;
    let view = cluster.view();
    // Members that are being removed (`given_up`) are not waited for.
    let members = Members::of_catch_up(&view, cluster.given_up());
    let (own, demotions) = {
        let state = catalog.state.lock();
        (
            voter_state(base, cluster.fence(), state.flags()),
            state.demotions,
        )
    };

    let others = reachable(base).into_iter().filter(|node| *node != base.me);
    let fetches = others.map(|node| async move {
        let source = fetch(base, catalog, node).await.ok()?;
        Some((node, source.voter_state))
    });
    let mut answers: Answers = join_all(fetches).await.into_iter().flatten().collect();

    // Only members that know this node's present generation count. Their later answers reveal it to
    // proposers, which then discard the votes that this node cast before its restart. Otherwise a
    // vote that this node has lost could still complete a majority.
    let generation = |voter_state: &VoterState| voter_state.generations.get(&base.me.0).copied();
    answers.retain(|_, theirs| generation(theirs) == generation(&own));
    answers.insert(base.me, own);

    // If this node lagged, `members` has only the current ring, which suffices only while its
    // members admit a lagging node. If this node has moved on meanwhile, its requests may have
    // passed members that no longer do.
    let is_valid = view.fence.lag() == 0 || cluster.fence() == view.fence;
    let is_complete = is_valid && members.meets_every_quorum(&answers);
    if is_complete {
        catalog.promote(Some(demotions));
    }
    is_complete && catalog.sync().await.is_ok()
}

/// Fetches once for each digest in gossip whose copy may have more than this one.
async fn fetch_differences(
    base: &Base,
    catalog: &Catalog,
    included: &mut BTreeSet<u64>,
    worker: &Worker,
) {
    let gossiped = base.cluster.gossip().with(|gossip| digests(gossip));
    included.retain(|digest| gossiped.values().any(|gossiped| gossiped == digest));

    for (node, digest) in gossiped {
        included.insert(catalog.state.lock().table.digest());
        if node == base.me || included.contains(&digest) {
            continue;
        }
        match fetch(base, catalog, node).await {
            Ok(source) => drop(included.insert(source.digest)),
            Err(error) => worker.note(error),
        }
    }
}

fn digests(gossip: &Gossip) -> BTreeMap<NodeId, u64> {
    let live = gossip.members().filter(|state| gossip.is_live(state.id));
    let digest = |text| u64::from_str_radix(text, 16).ok();
    live.filter_map(|state| Some((state.id, digest(state.value(KEY_DIGEST)?)?)))
        .collect()
}

/// Merges, page by page, at least the records that a node had when it sent the first page.
async fn fetch(base: &Base, catalog: &Catalog, from: NodeId) -> Result<Source, ReplicaError> {
    let mut next = 0;
    let mut first = None;
    loop {
        let peer_request = FetchCatalog(catalog.state.lock().table.fetch(next));
        let page = peer_request.ask(base, from, TIMEOUT).await?;
        catalog.merge(page.records);

        // A node that restarts between two pages may have lost records of the later ones.
        let source = first.take().unwrap_or(Source {
            voter_state: page.voter_state.clone(),
            digest: page.digest,
        });
        let generation = |voter_state: &VoterState| voter_state.generations.get(&from.0).copied();
        if generation(&source.voter_state) != generation(&page.voter_state) {
            return Err(ReplicaError::Failed(format!("{from} has started again")));
        }

        let Some(further) = page.next.filter(|further| *further > next) else {
            // All of a complete copy is merged now, so this node's is complete too.
            if source.voter_state.has_copy {
                catalog.promote(None);
            }
            return Ok(source);
        };

        next = further;
        first = Some(source);
    }
}

/// Completes or voids the Paxos attempts that have been undecided for a while. Otherwise a command
/// that ended as unknown could take effect much later, when the only member that has its proposal
/// returns.
async fn complete_interrupted(
    base: &Base,
    catalog: &Catalog,
    seen: &mut BTreeMap<String, OpenBallot>,
    worker: &Worker,
) {
    let open = catalog.state.lock().table.open.clone();
    // A new ballot shows that a proposer is at work, so its time begins anew.
    seen.retain(|name, seen| open.contains(name) && catalog.record(name).promised == seen.ballot);

    for name in open {
        let promised = catalog.record(&name).promised;
        let OpenBallot { since, .. } = seen.entry(name.clone()).or_insert(OpenBallot {
            ballot: promised,
            since: Instant::now(),
        });

        // Only the live member with the lowest id acts. Several would outbid each other.
        if since.elapsed() < INTERRUPTED_AFTER
            || !base.cluster.gossip().with(|gossip| gossip.is_proposer())
        {
            continue;
        }

        // An attempt that changes nothing completes the proposal that it finds, and voids the rest.
        let mut proposer = Proposer::new(base, catalog, TIMEOUT);
        let completed = async {
            proposer.decide(&name, |_| Ok(None)).await?;
            proposer.confirm(&name, |_, _| true).await
        };
        if let Err(error) = completed.await {
            return worker.note(error);
        }
    }
}
