//! Keeps the copy up to date: fetches what other members have, makes a learner a voter, and completes
//! interrupted orders.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dynamokv_coordinator::{Membership, ReplicaError};
use dynamokv_gossip::Gossip;
use dynamokv_ring::NodeId;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::message::{Question, Response, Standing};
use super::quorum::{Answers, Members};
use super::{Ballot, Catalog, Proposer, reachable, standing};
use crate::base::Base;
use crate::base::workers::{Ended, Worker};

/// Gossip key of the digest of a node's records.
const KEY_DIGEST: &str = "catalog";
/// Longest wait for a page.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Age of an open ballot from which its order counts as interrupted.
const INTERRUPTED_AFTER: Duration = Duration::from_secs(2);
/// Entries are forgotten at whole hours, so that the members rarely differ by them.
const FORGET_EVERY_S: u64 = 3_600;

/// Runs for as long as the node does.
pub(crate) async fn run(base: &Base, catalog: &Catalog, worker: &Worker) -> Ended {
    let mut changes = base.cluster.changes();
    // Digests of copies that have nothing beyond this one.
    let mut included = BTreeSet::new();
    let mut proposals = BTreeMap::new();
    loop {
        if catalog.is_on() {
            if let Some(now_ms) = base.clock.confirmed_ms() {
                catalog.forget(now_ms / 1_000 / FORGET_EVERY_S * FORGET_EVERY_S);
            }
            if !catalog.state.lock().is_voter {
                catch_up(base, catalog).await;
            }
            fetch_differences(base, catalog, &mut included, worker).await;
            catalog.sync().await?;
            let digest = format!("{:016x}", catalog.state.lock().table.digest());
            base.cluster
                .gossip()
                .with(|gossip| gossip.set_kv(KEY_DIGEST, digest))?;
            complete_interrupted(base, catalog, &mut proposals, worker).await;
        }
        worker
            .rest_until(changes.changed(), base.config.gossip_interval())
            .await;
    }
}

/// Fetches from all nodes that can be reached. Returns whether this node now has all that was
/// confirmed or accepted by a majority; it is a voter then.
pub(crate) async fn catch_up(base: &Base, catalog: &Catalog) -> bool {
    let cluster = &base.cluster;
    let members = Members::new(&cluster.view(), cluster.given_up());
    let (own, losses) = {
        let state = catalog.state.lock();
        (
            standing(base, cluster.fence(), (state.is_voter, state.has_copy)),
            state.losses,
        )
    };
    let others = reachable(base).into_iter().filter(|node| *node != base.me);
    let fetches =
        others.map(|node| async move { Some((node, fetch(base, catalog, node).await.ok()?.0)) });
    let mut answers: Answers = join_all(fetches).await.into_iter().flatten().collect();
    // A member that knows of this start has voided all earlier votes of this node.
    let start = |standing: &Standing| standing.generations.get(&base.me.0).copied();
    answers.retain(|_, theirs| start(theirs) == start(&own));
    answers.insert(base.me, own);
    let is_complete = members.meets_every_quorum(&answers);
    if is_complete {
        catalog.promote(Some(losses));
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
            Ok((_, digest)) => drop(included.insert(digest)),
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

/// Merges all that a node had when it was first asked. Returns its standing and its digest then.
async fn fetch(
    base: &Base,
    catalog: &Catalog,
    from: NodeId,
) -> Result<(Standing, u64), ReplicaError> {
    let mut next = 0;
    let mut first = None;
    loop {
        let question = Question::Fetch(catalog.state.lock().table.fetch(next));
        let page: Response = question.ask(base, from, TIMEOUT).await?;
        catalog.merge(page.records);
        let (standing, digest) = first.take().unwrap_or((page.standing.clone(), page.digest));
        let start = |standing: &Standing| standing.generations.get(&from.0).copied();
        if start(&standing) != start(&page.standing) {
            return Err(ReplicaError::Failed(format!("{from} has started again")));
        }
        let Some(further) = page.next.filter(|further| *further > next) else {
            if standing.has_copy {
                catalog.promote(None);
            }
            return Ok((standing, digest));
        };
        next = further;
        first = Some((standing, digest));
    }
}

/// Completes or voids the orders whose ballots have been open for a while. Otherwise one that ended as
/// unknown could take effect much later, when the only member that has its proposal returns.
async fn complete_interrupted(
    base: &Base,
    catalog: &Catalog,
    seen: &mut BTreeMap<String, (Ballot, Instant)>,
    worker: &Worker,
) {
    let open = catalog.state.lock().table.open.clone();
    seen.retain(|name, (ballot, _)| {
        open.contains(name) && catalog.record(name).promised == *ballot
    });
    for name in open {
        let promised = catalog.record(&name).promised;
        let (_, since) = seen
            .entry(name.clone())
            .or_insert((promised, Instant::now()));
        if since.elapsed() < INTERRUPTED_AFTER
            || !base.cluster.gossip().with(|gossip| gossip.is_proposer())
        {
            continue;
        }
        let mut order = Proposer::new(base, catalog, TIMEOUT);
        let completed = async {
            order.decide(&name, |_| Ok(None)).await?;
            order.confirm(&name, |_, _| true).await
        };
        if let Err(error) = completed.await {
            return worker.note(error);
        }
    }
}
