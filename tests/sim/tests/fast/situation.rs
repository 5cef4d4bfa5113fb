//! Runs seeds until one reaches a situation.
//!
//! Each change of the nodes shifts every run, so a fixed seed soon misses what it was chosen for.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Debug;

use dynamokv_sim::Plan;
use tracing::field::Field;
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use crate::{count, run_checked};

/// Even a situation that one seed in ten reaches is missed less than once in 500 changes.
pub(crate) const SEEDS_MAX: u64 = 60;

/// Runs the plans of the seeds from `first` on, up to the first run that reaches the situation: a
/// count of the report, or a message that a node logs. All runs must keep all promises.
pub(crate) fn reach(situation: &str, first: u64, plan: impl Fn(u64) -> Plan) {
    // This fails only if another test has installed the same subscriber.
    let _ = tracing::subscriber::set_global_default(tracing_subscriber::registry().with(Recorder));

    for seed in first..first + SEEDS_MAX {
        LOGGED.take();
        let report = run_checked(plan(seed));
        if count(&report, situation) > 0 || LOGGED.take().contains(situation) {
            println!("seed {seed} reaches {situation:?}");
            return;
        }
    }
    panic!("none of {SEEDS_MAX} seeds reaches {situation:?}: choose other faults, or script it");
}

thread_local! {
    /// The messages of the run in this thread.
    static LOGGED: RefCell<BTreeSet<String>> = RefCell::default();
}

struct Recorder;

impl<S: Subscriber> Layer<S> for Recorder {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "message" {
                LOGGED.with_borrow_mut(|logged| logged.insert(format!("{value:?}")));
            }
        });
    }
}
