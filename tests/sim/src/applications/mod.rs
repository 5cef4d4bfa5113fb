//! Applications that make the default calls of the Rust client, and plain requests as curl does.
//! Their calls must be [available], and their writes [in order](in_order).
//!
//! Each key gets a few calls and is then left alone, so that no later write hides what a late
//! attempt has done to it.

mod call;
mod line;
mod removals;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::{ErrorKind, Failure, Get, QuorumMode, Request};
use dynamokv::ring::NodeId;
use dynamokv::storage::ObjectKey;
use dynamokv_client::{Client, Node, Topology};
use futures_util::future::join_all;
use tokio::time::sleep;

use self::call::{Call, Route};
use self::line::Line;
use self::removals::Removals;
use crate::admin::create;
use crate::conditions::Period;
use crate::dice::Dice;
use crate::history::Moment;
use crate::host::Host;
use crate::invariants::in_order::{self, Writes};
use crate::invariants::{available, no_acknowledged_write_lost};
use crate::limits::Limit;
use crate::network::Place;
use crate::plan::Fault;
use crate::run::FURTHER_KEYS;
use crate::world::World;

/// The number of applications, each with one call at a time.
pub(crate) const APPLICATIONS: u32 = 3;
const FIRST_CLIENT: u32 = 940;
/// The last-writer keyspace. The other keys are in `default`.
const SESSIONS: &str = "sessions";
const KEY_PREFIX: &str = "user-";
/// Limits the data of a long run.
const KEYS_MAX: usize = 60;
/// Clocks order writes by whole milliseconds.
const THINK_MIN: Duration = Duration::from_millis(5);
const THINK_MAX: Duration = Duration::from_millis(300);

/// All applications of a run.
#[derive(Default)]
pub(crate) struct Applications {
    all: Vec<Application>,
    removals: Option<Removals>,
}

struct Application {
    world: Arc<World>,
    number: u32,
    dice: Dice,
    line: Line,
    /// The client that knows the ring.
    routing: Client<Line>,
    /// For each place, a client that knows only its node.
    pinned: Vec<Client<Line>>,
    keys: Vec<(ObjectKey, Writes)>,
}

/// Returns whether a key is that of an application.
pub(crate) fn uses(key: &ObjectKey) -> bool {
    key.key().starts_with(KEY_PREFIX.as_bytes())
}

impl Applications {
    /// Creates the keyspace and connects, if the plan has applications.
    pub(crate) async fn new(world: &Arc<World>) -> Self {
        if !world.plan().has(Fault::Applications) {
            return Self::default();
        }
        if !create(world, SESSIONS, "last-writer").await {
            world.violate(available::NAME, format!("{SESSIONS} is not created"));
        }

        Self::connect(world).await.unwrap_or_else(|error| {
            world.violate(available::NAME, error.to_string());
            Self::default()
        })
    }

    async fn connect(world: &Arc<World>) -> dynamokv_client::Result<Self> {
        let mut all = Vec::new();
        for number in FIRST_CLIENT..FIRST_CLIENT + APPLICATIONS {
            all.push(Application::connect(world, number).await?);
        }

        let removals = Some(Removals::connect(world).await?);
        Ok(Self { all, removals })
    }

    /// Works for as long as the others do.
    pub(crate) async fn work(&mut self) {
        tokio::join!(
            biased;
            join_all(self.all.iter_mut().map(Application::work)),
            join_all(self.removals.iter_mut().map(Removals::work)),
        );
        std::future::pending().await
    }

    /// Checks all keys after the end of all faults, and closes the clients.
    pub(crate) async fn end(&mut self) {
        if let Some((removals, first)) = self.removals.take().zip(self.all.first()) {
            removals.end(&first.pinned[first.world.occupied()[0]]).await;
        }

        for application in self.all.drain(..) {
            let places = application.world.occupied().into_iter().cycle();
            for ((key, writes), place) in application.keys.iter().zip(places) {
                application.check_end(key, writes, place).await;
            }
        }
    }
}

impl Application {
    async fn connect(world: &Arc<World>, number: u32) -> dynamokv_client::Result<Self> {
        let line = Line::new(world, number);
        let mut pinned = Vec::new();
        for place in 0..world.places() {
            pinned.push(line.pinned_to(place).connect().await?);
        }

        Ok(Self {
            world: Arc::clone(world),
            number,
            dice: Dice::new(world.plan().seed, &format!("application {number}")),
            routing: line.clone().connect().await?,
            line,
            pinned,
            keys: Vec::new(),
        })
    }

    async fn work(&mut self) {
        for at in 0..KEYS_MAX {
            let keyspace = if self.dice.chance(600) {
                SESSIONS
            } else {
                "default"
            };
            let name = format!("{KEY_PREFIX}{}-{at}", self.number);
            let Ok(key) = ObjectKey::new(keyspace, Bytes::from(name)) else {
                return;
            };
            self.keys.push((key, Writes::default()));
            self.world.count(FURTHER_KEYS, 1);

            for nth in 0..self.dice.within(2, 4) {
                sleep(self.dice.duration(THINK_MIN, THINK_MAX)).await;
                let route = Route::draw(&mut self.dice, &self.world.occupied());
                let call = Call::draw(&mut self.dice, route, nth);
                self.make(at, route, &call).await;
            }
        }
    }

    /// Makes a call for the key at an index, and notes its outcome.
    async fn make(&mut self, at: usize, route: Route, call: &Call) {
        let (key, writes) = &mut self.keys[at];
        let client = Place::Client(self.number);
        let began = self.world.now();
        let topology = self.routing.topology();
        self.world
            .note(client, format_args!("{call:?} {key} by {route:?}"));

        // The run may end during the call.
        let unknown_before = writes.unknown.len();
        writes.unknown.extend(call.written());
        let outcome = match route {
            Route::Ring => call.by_client(&self.routing, key).await,
            Route::Node(place) => call.by_client(&self.pinned[place], key).await,
            Route::Plain(place) => call.by_request(&self.line, place, key).await,
        };
        self.world
            .note(client, format_args!("{key} ends: {outcome:?}"));

        let is_unknown =
            |failure: &Failure| matches!(failure.kind, ErrorKind::Unknown | ErrorKind::Internal);
        if !outcome.as_ref().is_err_and(is_unknown) {
            writes.unknown.truncate(unknown_before);
        }
        if outcome == Ok(true) {
            writes.acknowledged.extend(call.written());
        }

        let needs = call.needs(key.keyspace().as_str() == SESSIONS);
        let excuse = |period: &Period| match route {
            Route::Ring => {
                let known = known_nodes(&self.world, &topology);
                available::excuse_anywhere(period, &known, key.token(), needs)
            }
            Route::Node(place) | Route::Plain(place) => {
                match self.world.host(place, |host| host.id) {
                    Some(node) => available::excuse_at(period, node, key.token(), needs),
                    None => Some(Limit::TooFewNodes),
                }
            }
        };
        if let Err(failure) = judge(&self.world, began, outcome, excuse) {
            let story = format!("{call:?} of {key} by {route:?}, begun at {began:?}: {failure}");
            self.world.violate(available::NAME, story);
        }
    }

    async fn check_end(&self, key: &ObjectKey, writes: &Writes, place: usize) {
        let world = &self.world;
        let mut request = Request::new(key.keyspace().as_str(), key.key().clone(), Get::default());
        request.mode = QuorumMode::Strict;
        let values: Vec<Bytes> = match self.line.send(place, request).await {
            Ok(read) => read.values.into_iter().map(|value| value.bytes).collect(),
            Err(failure) => {
                let story = format!("{key} cannot be read after all faults: {failure}");
                return world.violate(available::NAME, story);
            }
        };
        let story = format!("{key} ends as {values:?} after {writes:?}");

        if key.keyspace().as_str() != SESSIONS {
            let last = writes.acknowledged.last().and_then(Option::as_ref);
            if writes.unknown.is_empty() && last.is_some_and(|last| !values.contains(last)) {
                world.violate(no_acknowledged_write_lost::NAME, story);
            }
        } else if world.judges(
            in_order::NAME,
            Limit::OrderByClocks.when(!world.plan().has_right_clocks()),
        ) {
            let followers = writes.acknowledged.len().saturating_sub(1);
            world.count("writes judged for order", followers as u64);
            if !writes.may_end_as(&values) {
                world.violate(in_order::NAME, story);
            }
        }
    }
}

/// Returns the failure of a call that has just ended, if it had to succeed.
fn judge(
    world: &World,
    began: Moment,
    outcome: Result<bool, Failure>,
    excuse: impl Fn(&Period) -> Option<Limit>,
) -> Result<(), Failure> {
    world.observe();
    let call = world.period_since(began);
    let with_lead = world.period_since(began.saturating_sub(available::HEALTHY_FOR));
    let excuse = excuse(&with_lead).map(|_| excuse(&call).unwrap_or(Limit::FaultJustEnded));

    if call.has_change() {
        world.judges("available during a change", excuse);
    }
    if call.has_faults() {
        world.judges("available during a fault", excuse);
    }
    if !world.judges(available::NAME, excuse) {
        return Ok(());
    }
    outcome.map(drop)
}

/// Returns the nodes that a client knew, each with whether it had the present address.
fn known_nodes(world: &World, topology: &Topology) -> BTreeMap<NodeId, bool> {
    let has_address = |node: &Node| {
        let is_there = |host: &mut Host| host.id == Some(node.id) && host.address() == node.address;
        (0..world.places()).any(|place| world.host(place, is_there))
    };
    topology
        .nodes()
        .iter()
        .map(|node| (node.id, has_address(node)))
        .collect()
}
