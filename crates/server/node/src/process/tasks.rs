//! Lists and starts the background workers of a node, each with its rules and the parts that it
//! uses.

use std::sync::Arc;

use dynamokv_gossip::Event;
use dynamokv_handoff::repair::node as repair;
use dynamokv_storage::ObjectKey;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::broadcast::Receiver;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::Error;
use crate::base::Base;
use crate::base::saved_state::SavedMembership;
use crate::base::workers::{Ended, Rules, Worker};
use crate::cluster::{catalog, migration, probes, quotas, settings};
use crate::local::blocking::Duty;
use crate::membership::change_executor::ChangeExecutor;
use crate::membership::rebalance::{self, StreamInStatus, Streaming};
use crate::membership::{gossip_events, keyspace_creation, keyspace_drops};
use crate::recovery::incomplete_keys;
use crate::recovery::quarantine::{self, LastStop};
use crate::registers::{catch_up, sweep};
use crate::repair::host::{ANTI_ENTROPY, CLEANUP, HASH_TREES, HINT_DELIVERY};
use crate::repair::refill::RefillProgress;
use crate::repair::{expiry, tombstone_gc};
use crate::requests::{crdt, keys};
use crate::services::grpc::Services;
use crate::services::{activity, health};

/// Why the node stops. The first reason counts.
#[derive(Clone)]
pub(super) struct StopReason(watch::Sender<Option<Arc<Error>>>);

impl StopReason {
    pub(super) fn new() -> Self {
        Self(watch::Sender::new(None))
    }

    pub(super) fn set(&self, reason: Error) {
        self.0.send_if_modified(|known| {
            let first = known.is_none();
            known.get_or_insert_with(|| Arc::new(reason));
            first
        });
    }

    /// Completes when there is a reason.
    pub(super) async fn wait(&self) -> Arc<Error> {
        let mut reason = self.0.subscribe();
        let reason = match reason.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone(),
            Err(_) => None,
        };
        reason.unwrap_or_else(|| Arc::new(Error::Stopped))
    }
}

/// Wraps each task, so that a simulator can suspend them all.
type Hold<'a> = &'a dyn Fn(BoxFuture<'static, ()>) -> BoxFuture<'static, ()>;

/// Starts the loop of a worker.
type Start = Box<dyn FnMut(Arc<Services>, Arc<Worker>) -> BoxFuture<'static, Ended> + Send>;

/// Starts all workers. `events` must be subscribed to before the first gossip message can arrive.
pub(super) fn spawn(
    hold: Hold<'_>,
    service: &Arc<Services>,
    saved: SavedMembership,
    last_stop: LastStop,
    streaming: watch::Sender<Option<StreamInStatus>>,
    events: Receiver<Event>,
    stop_reason: &StopReason,
) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    let core = &service.core;
    let streaming = Streaming {
        repair: Arc::clone(&service.repair),
        shown: streaming,
    };

    let mut spawn = |name, rules, mut start: Start| {
        let cluster = Arc::clone(&core.cluster);
        let problems = Arc::clone(&core.problems);
        let worker = Arc::new(Worker::new(name, rules, cluster, problems));
        service.workers.lock().push(Arc::clone(&worker));
        let node = Arc::clone(service);
        let stop_reason = stop_reason.clone();
        let task = async move {
            let start = || start(Arc::clone(&node), Arc::clone(&worker));
            stop_reason.set(worker.run(&node.core.blocking, start).await);
        };
        tasks.spawn(hold(task.boxed()));
    };

    macro_rules! workers {
        (|$node:ident, $worker:ident| $($name:expr, $rules:ident $(with $($own:ident),+)?: $work:expr;)*) => {$(
            $($(let mut $own = Some($own);)+)?
            spawn($name, $rules, Box::new(move |$node, #[allow(unused_variables)] $worker| {
                // Only critical workers own something, and they are started once.
                $($(let $own = $own.take();)+)?
                Box::pin(async move {
                    $($(let $own = $own.ok_or(Error::Stopped)?;)+)?
                    $work.await
                })
            }));
        )*};
    }

    // Each entry is `name, rules: future;`, where `n` is the node's services and `w` the worker.
    // `with` moves values into the future. The rules are defined below: the end of a *critical*
    // worker stops the node, and a *member* worker is suspended in quarantine, while the others
    // check this node's start. The *duty* is the class of threads on which it may block.
    workers! { |n, w|
        "gossip events", CRITICAL_WATCHDOG with events:
            gossip_events::run(&n.core, &n.health.quarantine, &n.health.bootstrap, events, &w);
        "quarantine", CRITICAL with last_stop: quarantine::run(&n.health.quarantine, last_stop, &w);
        "wall clock", TIMER: publish_clock(&n.core, &w);
        "gossip", TIMER: endless(dynamokv_gossip::run(
            n.core.cluster.gossip().clone(), Arc::clone(&n.core.transport)), &w);
        HASH_TREES, LOCAL: maintain_trees(&n);
        "pause detector", TIMER: endless(n.core.pauses.run(), &w);
        "store probe", WATCHDOG: n.health.probe.run(&n.core.store, &w);
        "peer probes", TIMER: follow_peers(&n, &w);
        "health checks", WATCHDOG: health::run(&n.health, &w);
        "cluster settings", LOCAL:
            settings::run(&n.core, &n.core.metadata, &w);
        "catalog", LOCAL: catalog::fetch::run(&n.core, &n.core.metadata.catalog, &w);
        // Critical, since a count that is abandoned would leave its partition counted as empty.
        "quota counting", CRITICAL: quotas::count(&n.core, &n.core.metadata.quotas, &w);
        "quota reports", LOCAL: quotas::reports::run(&n.core, &n.core.metadata.quotas, &w);
        "membership changes", CRITICAL_MEMBER with saved, streaming: ChangeExecutor::new(
            Arc::clone(&n.core.base), Arc::clone(&n.health.bootstrap), Arc::clone(&n.core.metadata),
            Arc::clone(&n.core.registers), saved, streaming, w).run();
        HINT_DELIVERY, SCHEDULER: repair::deliver_hints(&n.repair).map(Ok);
        CLEANUP, MEMBER: rebalance::clean_up(&n.repair, &n.hints, &n.core.registers, &w);
        ANTI_ENTROPY, MEMBER: compare_replicas(&n);
        "incomplete keys", MEMBER:
            incomplete_keys::run(
                &n.core, &n.repair, &n.core.replica, &n.core.registers.acceptor, &w);
        "key index", LOCAL: keys::index::run(&n.core, &w);
        "keyspace drops", MEMBER:
            keyspace_drops::run(&n.core, &n.core.metadata, &n.core.registers, &w);
        "expiry", MEMBER:
            expiry::deletion::run(&n.core, &n.expired, &w);
        "key expiry", MEMBER: crdt::sweep::run(&n.core, &n.tombstone_gc, &n.expired, &w);
        "tombstone collection", MEMBER: tombstone_gc::run(&n.tombstone_gc, &w);
        "keyspace creation", MEMBER:
            keyspace_creation::run(&n.core, &n.core.metadata, &n.core.registers, &w);
        "keyspace adoption", MEMBER: migration::keyspaces::run(&n.core, &n.core.metadata, &w);
        "register catch-up", MEMBER: catch_up::run(&n.core.registers, &w);
        "register sweep", MEMBER: sweep::run(&n.core.registers, &w);
        "activity", LOCAL: activity::run(
            &n.core, &n.core.metadata.catalog, &n.activity, &n.gate.requests, &n.hints, &w);
        "survey", LOCAL:
            activity::scan::run(&n.core, &n.activity.scan, &n.core.metadata.quotas, &w);
        "seeds", TIMER: n.health.seeds.run(&n.core, &w);
        "automatic removal", MEMBER:
            n.health.auto_removal.run(&n.core.registers, &n.health.seeds, &w);
    }

    tasks
}

const LOCAL: Rules = Rules {
    is_critical: false,
    is_member: false,
    duty: Some(Duty::Background),
};
const MEMBER: Rules = Rules {
    is_member: true,
    ..LOCAL
};
const CRITICAL: Rules = Rules {
    is_critical: true,
    ..LOCAL
};
const CRITICAL_MEMBER: Rules = Rules {
    is_member: true,
    ..CRITICAL
};
const WATCHDOG: Rules = Rules {
    duty: Some(Duty::Watchdog),
    ..LOCAL
};
const CRITICAL_WATCHDOG: Rules = Rules {
    is_critical: true,
    ..WATCHDOG
};
/// For a worker that writes of clients wake. Only the jobs that it starts leave the runtime.
const SCHEDULER: Rules = Rules {
    duty: None,
    ..MEMBER
};
/// For workers that measure time, and never touch the disk.
const TIMER: Rules = Rules {
    duty: None,
    ..CRITICAL
};

/// Probes peers, and keeps the subscriptions of watches with them. Neither sends anything while all
/// peers are healthy and no key is watched.
async fn follow_peers(node: &Services, worker: &Worker) -> Ended {
    tokio::select! {
        biased;
        ended = probes::run(&node.core, worker) => ended,
        never = node.gate.watches.subscriptions.run() => never,
    }
}

async fn maintain_trees(node: &Services) -> Ended {
    let acceptor = &node.core.registers.acceptor;
    let on_damage = |partition, key: Option<&ObjectKey>| acceptor.report_damage(partition, key);
    repair::maintain_trees(&node.repair, &on_damage).await
}

async fn compare_replicas(node: &Services) -> Ended {
    let refill = Box::new(RefillProgress::new(Arc::clone(&node.core.base)));
    let stopped = repair::anti_entropy(&node.repair, Some(refill)).await;
    Err(stopped.into())
}

async fn publish_clock(base: &Base, worker: &Worker) -> Ended {
    loop {
        base.clock.publish();
        worker.rest(base.config.gossip_interval()).await;
    }
}

/// Runs a loop of another crate, which keeps its own pace.
async fn endless(work: impl Future<Output = ()>, worker: &Worker) -> Ended {
    work.await;
    Err(worker.ended())
}
