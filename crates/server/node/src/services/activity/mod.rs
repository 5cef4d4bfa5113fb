//! What this node has seen lately, for the console, `dynamokv top` and `dynamokv events`.
//!
//! Requests only count, in [`metrics`](crate::local::metrics). Once a second [`run`] compares the
//! node with its last observation: [`changes`] turns the differences into events, which the
//! [`journal`] keeps, and [`history`] turns the counts into rates. The journal also gets the admin
//! commands of other nodes, from [`admin_commands`]. The [`scan`] counts the data while an operator
//! asks for it.

pub(crate) mod admin_commands;
mod changes;
mod history;
mod journal;
pub(crate) mod scan;

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_coordinator::Membership;
use dynamokv_handoff::repair::Hints;
use dynamokv_ring::NodeId;
use dynamokv_rpc::pb;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::changes::Look;
use self::history::History;
use self::journal::Journal;
use self::scan::Scan;
use crate::base::Base;
use crate::base::workers::{Ended, Worker};
use crate::cluster::catalog::Catalog;
use crate::local::metrics::Requests;
use crate::membership::decision::ledger::Ledger;

const EVERY: Duration = Duration::from_secs(1);
/// Work that grows with the data is followed by a pause of this many times its duration.
const REST_FACTOR: u32 = 300;

#[derive(Default)]
pub(crate) struct Activity {
    pub(crate) journal: Journal,
    pub(crate) history: Mutex<History>,
    pub(crate) scan: Scan,
    /// The number of hints for each target, as last counted.
    pub(crate) hints: Mutex<BTreeMap<NodeId, u64>>,
    /// The last observation. It is kept here, so that a worker that restarts repeats no event.
    look: Mutex<Option<Look>>,
}

/// Runs for as long as the node does.
pub(crate) async fn run(
    base: &Base,
    catalog: &Catalog,
    activity: &Activity,
    requests: &Requests,
    hints: &Hints,
    worker: &Worker,
) -> Ended {
    let mut changes = base.cluster.changes();
    let mut count_at = Instant::now();
    let mut heard = admin_commands::Heard::default();

    loop {
        let now = Instant::now();
        let now_ms = base.clock.now_ms();
        if now >= count_at {
            // If the disk cannot be read, the problems say so.
            let held = |target| Some((target, hints.held(target).ok()?.hints));
            let counted = hints.targets().into_iter().filter_map(held).collect();
            *activity.hints.lock() = counted;
            // Counting takes longer with more hints, so it is then repeated less often.
            count_at = now + now.elapsed() * REST_FACTOR;
        }
        let kept = activity.hints.lock().values().sum();
        activity.history.lock().tick(requests, kept, now, now_ms);

        // Record this node's events, then the commands that other nodes have taken.
        for event in events(base, catalog, activity, now_ms) {
            activity.journal.add(event);
        }
        if let Err(error) = activity.journal.save(&base.store).await {
            worker.note(error);
        }
        for command in base.cluster.gossip().with(|gossip| heard.news(gossip)) {
            activity.journal.add_unless_known(command);
        }

        let woken = async {
            tokio::select! {
                biased;
                () = changes.changed() => {}
                () = activity.journal.added() => {}
            }
        };
        worker.rest_until(woken, EVERY).await;
    }
}

/// Observes the node, and returns the events since the last observation.
fn events(
    base: &Base,
    catalog: &Catalog,
    activity: &Activity,
    now_ms: u64,
) -> Vec<pb::ClusterEvent> {
    let view = base.cluster.view();
    let look = Look {
        me: base.me,
        now_ms,
        members: view.current.members().iter().map(|of| of.id).collect(),
        live: view.live.iter().copied().collect(),
        problems: base.problems.all(),
        ring: view.fence.number,
        decisions: Ledger::of(catalog).decisions,
    };
    let mut last = activity.look.lock();
    let mut events = match &*last {
        Some(last) => look.since(last),
        // The first start of a store follows no crash.
        None => look.at_start(base.store.opened_clean() || base.store.generation() <= 1),
    };
    *last = Some(look);
    for event in &mut events {
        event.text = base.cluster.with_names(&event.text);
    }
    events
}
