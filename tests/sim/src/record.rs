//! The record of a run: what was decided, what happened, what clients were told, and what was
//! counted.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dynamokv::gossip::Snapshot;
use dynamokv::ring::NodeId;
use dynamokv::storage::{ObjectKey, State};
use parking_lot::Mutex;

use crate::history::{History, Key, WriteId};
use crate::horizons::{Horizon, Horizons};
use crate::invariants::acknowledged_copies_stay_durable::{Disks, at_acknowledgement, ever_after};
use crate::invariants::laggards::LastViews;
use crate::invariants::leases_last::Leaps;
use crate::invariants::outcomes_hold::Outcomes;
use crate::invariants::stages_stay_in_step::{GivenUp, Step};
use crate::invariants::{Farewells, Ledger, Violation};
use crate::limits::Limit;
use crate::network::Place;
use crate::plan::{Fault, Plan};
use crate::tally::Tally;
use crate::trace::Trace;

/// The notes of all parts of a run. One thread uses them, so no lock is ever waited for.
pub struct Record {
    plan: Plan,
    clock: Box<dyn Fn() -> Duration + Send + Sync>,
    trace: Mutex<Trace>,
    history: Mutex<History>,
    ledger: Mutex<Ledger>,
    farewells: Mutex<Farewells>,
    given_up: Mutex<GivenUp>,
    pub(crate) last_views: Mutex<LastViews>,
    pub(crate) horizons: Mutex<Horizons>,
    pub(crate) outcomes: Mutex<Outcomes>,
    pub(crate) tally: Mutex<Tally>,
    leaps: Mutex<Leaps>,
    broken: Mutex<Option<Violation>>,
    counts: Mutex<BTreeMap<String, u64>>,
    disks: OnceLock<LookAtDisks>,
}

/// Gives what each disk has of some keys after the worst crash that may come.
type LookAtDisks = Box<dyn Fn(&[Key]) -> Disks + Send + Sync>;

impl Record {
    /// An empty record; `clock` tells the virtual time since the run began.
    pub fn new(
        plan: Plan,
        keep_trace: bool,
        clock: impl Fn() -> Duration + Send + Sync + 'static,
    ) -> Arc<Self> {
        let mut history = History::remembering(plan.grace);
        history.replicas = plan.replicas;
        history.splits_requests = plan.has(Fault::ClockJump);
        Arc::new(Self {
            plan,
            clock: Box::new(clock),
            trace: Mutex::new(Trace::new(keep_trace)),
            history: Mutex::new(history),
            ledger: Mutex::default(),
            farewells: Mutex::default(),
            given_up: Mutex::default(),
            last_views: Mutex::default(),
            horizons: Mutex::default(),
            outcomes: Mutex::default(),
            tally: Mutex::default(),
            leaps: Mutex::default(),
            broken: Mutex::default(),
            counts: Mutex::default(),
            disks: OnceLock::new(),
        })
    }

    /// What was decided beforehand.
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Virtual time since the run began.
    pub fn now(&self) -> Duration {
        (self.clock)()
    }

    /// How many places there are.
    pub fn places(&self) -> usize {
        self.plan.places()
    }

    /// Notes an event.
    pub fn note(&self, who: Place, what: fmt::Arguments<'_>) {
        self.trace.lock().note(self.now(), who, what);
    }

    /// Looks at the trace.
    pub fn trace<R>(&self, look: impl FnOnce(&Trace) -> R) -> R {
        look(&self.trace.lock())
    }

    /// Works on the history.
    pub fn history<R>(&self, work: impl FnOnce(&mut History) -> R) -> R {
        work(&mut self.history.lock())
    }

    /// Works on the times at which clocks leapt and nodes started.
    pub(crate) fn leaps<R>(&self, work: impl FnOnce(&mut Leaps) -> R) -> R {
        work(&mut self.leaps.lock())
    }

    /// Returns up to when the node at a place can know of each place.
    pub(crate) fn horizon(&self, place: usize) -> Horizon {
        let horizon = self.horizons.lock().of(place, self.now());
        horizon.unwrap_or_else(|| vec![self.now(); self.places()])
    }

    /// Checks every dot that passes by: none may stand for two values.
    pub fn see(&self, key: &ObjectKey, state: &State) {
        let Some(key) = Key::of(key) else { return };
        let mut ledger = self.ledger.lock();
        for (dot, value) in state.values() {
            self.keep(ledger.see(key, *dot, value));
            self.history(|history| history.see(key, *dot, value.body.as_ref(), self.now()));
        }
    }

    /// Checks that no node that has left is a member again in the observer's view.
    pub fn see_view(&self, observer: NodeId, seen: &Snapshot) {
        self.keep(self.farewells.lock().see(observer, seen));
    }

    /// Checks that no node runs ahead in a membership change.
    pub fn see_steps(&self, steps: &BTreeMap<NodeId, Step>) {
        self.keep(self.given_up.lock().see(steps));
    }

    /// Says how the disks are looked at; the first one counts.
    pub fn show_disks(&self, look: impl Fn(&[Key]) -> Disks + Send + Sync + 'static) {
        self.disks.get_or_init(|| Box::new(look));
    }

    /// Checks that the write which was just acknowledged is on W disks.
    pub fn look_at_disks_for(&self, id: WriteId) {
        let key = self.history(|history| history.write(id).map(|write| write.key));
        let Some(look) = self.disks.get() else { return };
        let disks = look(key.as_slice());
        let now = self.now();
        self.keep(self.history(|history| at_acknowledgement(history, id, now, &disks)));
    }

    /// Checks that every acknowledged write is on W disks still.
    pub fn look_at_disks(&self) {
        let keys: Vec<Key> = self.history(|history| history.keys().collect());
        let Some(look) = self.disks.get() else { return };
        let disks = look(&keys);
        let now = self.now();
        self.keep(self.history(|history| ever_after(history, now, &disks)));
    }

    /// Notes a promise that was broken, if it was.
    pub fn keep(&self, promise: Result<(), Violation>) {
        if let Err(violation) = promise {
            self.break_promise(violation);
        }
    }

    /// Notes a broken promise; the first one counts.
    pub fn break_promise(&self, violation: Violation) {
        self.note(Place::Everybody, format_args!("BROKEN {violation}"));
        self.broken.lock().get_or_insert(violation);
    }

    /// Notes a broken promise that concerns no key of the history.
    pub(crate) fn violate(&self, invariant: &'static str, story: String) {
        self.break_promise(Violation::of_cluster(invariant, story));
    }

    /// The first promise that was seen broken during the run.
    pub fn broken(&self) -> Option<Violation> {
        self.broken.lock().clone()
    }

    /// Returns whether the rest of the run would add nothing to its report but counts.
    pub(crate) fn is_decided(&self) -> bool {
        self.broken.lock().is_some() && self.trace(|trace| trace.lines().is_empty())
    }

    /// Counts a request that concerns a checker. Returns whether it is judged.
    pub(crate) fn judges(&self, checker: &'static str, excuse: Option<Limit>) -> bool {
        self.tally.lock().add(checker, excuse);
        excuse.is_none()
    }

    /// Counts a check or fault that is left out if a limit applies. Returns `applies`.
    pub(crate) fn excuses(&self, limit: Limit, applies: bool) -> bool {
        if applies {
            self.count(&format!("limit {limit:?}"), 1);
        }
        applies
    }

    /// Returns whether no disk has been lost, or not yet made up for, from that time until now.
    pub(crate) fn has_all_disks_since(&self, from: Duration) -> bool {
        self.history(|history| history.stable(from, self.now()))
    }

    /// Counts something.
    pub fn count(&self, what: &str, by: u64) {
        self.combine(what, by, |count, by| count + by);
    }

    /// Keeps the greatest of what was seen.
    pub fn count_max(&self, what: &str, seen: u64) {
        self.combine(what, seen, u64::max);
    }

    fn combine(&self, what: &str, value: u64, merge: impl FnOnce(u64, u64) -> u64) {
        let mut counts = self.counts.lock();
        match counts.get_mut(what) {
            Some(count) => *count = merge(*count, value),
            None => {
                counts.insert(what.to_owned(), value);
            }
        }
    }

    /// What was counted.
    pub fn counts(&self) -> BTreeMap<String, u64> {
        self.counts.lock().clone()
    }
}
